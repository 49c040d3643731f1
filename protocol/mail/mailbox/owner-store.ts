// What an owner keeps in its mailbox, which is its prekeys and the rules for who may write, and how
// the mailbox hands out those prekeys.

import { equalBytes } from '../../core/base/formats/bytes.ts'
import { FULL_BUCKET, type Rate, take } from '../../core/base/token-bucket.ts'
import { readHead, type SplitPublication } from '../crypto/prekey-publication.ts'
import { MAILBOX_DRAWS_PER_ADDRESS_MAX, MAILBOX_FREE_DRAWS } from './limits.ts'

/**
 * Stores an owner's access rules and prekeys. Every method either succeeds completely, or throws
 * and changes nothing.
 */
export interface OwnerStore {
  /** True if the owner has ever opened the mailbox. Reading this writes nothing. */
  readonly opened: boolean
  open(): void
  access(): AccessRules
  setAccess(rules: AccessRules): void
  /**
   * Returns the signed part of the newest publication, or undefined if nothing has been published.
   */
  newestHead(): Uint8Array | undefined
  /**
   * Stores a publication and clears the recorded draws. Earlier publications are deleted, but the
   * most recent of them is retained if `keepsPrevious` is set.
   */
  publish(head: Uint8Array, oneTimePrekeys: readonly Uint8Array[], keepsPrevious: boolean): void
  /** Returns the requests that have received a one-time prekey since the last publication. */
  draws(): readonly PrekeyDraw[]
  /**
   * Removes the oldest one-time prekey, records the draw, and returns the prekey with the signed
   * part of its publication. Returns undefined if none are left.
   */
  drawOneTime(
    draw: PrekeyDraw,
  ): { readonly head: Uint8Array; readonly oneTime: Uint8Array } | undefined
  /** How many one-time prekeys can still be drawn. */
  readonly oneTimeLeft: number
}

export interface AccessRules {
  /** The access keys that identify contacts. Each is `ACCESS_KEY_BYTES` long. */
  readonly keys: readonly Uint8Array[]
  /** Whether senders without an access key may write, with a login or a proof of work. */
  readonly strangers: boolean
}

/** A sender's request for a one-time prekey. */
export interface PrekeyDraw {
  /** Stands for the sender's user, or else for its address if the edge limits each address. */
  readonly source: number | undefined
  /** The challenge for which the request has a valid proof of work, if any. */
  readonly challenge: string | undefined
  /** A logged-in user needs no proof of work. */
  readonly isLoggedIn?: boolean
}

export interface PrekeyDrawResult {
  /** The signed part of the publication. It is missing if the owner has published nothing. */
  readonly head?: Uint8Array | undefined
  readonly oneTime?: Uint8Array | undefined
  /** True if repeating the request with a proof of work may yield a one-time prekey. */
  readonly proofOfWorkNeeded?: boolean
}

// ---- handing out prekeys ------------------------------------------------------------------------
//
// Three limits keep one sender from using up the one-time prekeys. Each user or network address has
// an allowance. Once the free draws are gone, every draw needs a login or a proof of work. An
// overall rate limit gives the owner time to publish more prekeys. A sender over a limit still gets
// the signed prekey. The draws since the last publication are stored, so an attacker cannot reset
// its allowance by waiting for the object to hibernate.

const DRAW_RATE: Rate = { perSecond: 1 / 10, burst: 32 }

export class PrekeyDispenser {
  readonly #store: OwnerStore
  /**
   * The token bucket for `DRAW_RATE`, represented by the time at which it is full again. It is not
   * persisted, so hibernation refills it.
   */
  #drawBucket = FULL_BUCKET

  constructor(store: OwnerStore) {
    this.#store = store
  }

  isNewest({ head }: SplitPublication): boolean {
    const newest = this.#store.newestHead()
    return newest !== undefined && equalBytes(newest, head)
  }

  /**
   * Stores a publication that has already been verified, unless it is already stored as the newest
   * one. Throws if the store fails.
   */
  publish(publication: SplitPublication): void {
    if (this.isNewest(publication)) {
      return
    }

    const { head, oneTime } = publication
    const previousHead = this.#store.newestHead()
    const previousKey = previousHead && readHead(previousHead)?.publicKey
    const newKey = readHead(head)?.publicKey

    // A different signed prekey may come from another device, which does not have the secrets of
    // the existing one-time prekeys.
    const keepsPrevious =
      previousKey !== undefined && newKey !== undefined && equalBytes(previousKey, newKey)
    this.#store.publish(head, oneTime, keepsPrevious)
  }

  /** The result has no `head` if the owner has not published prekeys. Throws if the store fails. */
  draw(request: PrekeyDraw, nowMs: number): PrekeyDrawResult {
    const { source, challenge, isLoggedIn } = request
    const head = this.#store.newestHead()
    const draws = this.#store.draws()
    const signedPrekeyOnly = { head }

    const ownDraws = source === undefined ? [] : draws.filter((draw) => draw.source === source)
    if (ownDraws.length >= MAILBOX_DRAWS_PER_ADDRESS_MAX) {
      return signedPrekeyOnly
    }

    // Once the free draws are gone, each needs a proof of work for a challenge not used before.
    const hasNewProof =
      challenge !== undefined && draws.every((draw) => draw.challenge !== challenge)
    if (!isLoggedIn && !hasNewProof && draws.length >= MAILBOX_FREE_DRAWS) {
      return { head, proofOfWorkNeeded: this.#store.oneTimeLeft > 0 }
    }

    const token = take(this.#drawBucket, DRAW_RATE, 1, nowMs)
    if (!token.ok) {
      return signedPrekeyOnly
    }

    // The token is only spent if there was a prekey to hand out.
    const drawn = this.#store.drawOneTime(request)
    if (drawn !== undefined) {
      this.#drawBucket = token.paidUntilMs
    }

    return drawn ?? signedPrekeyOnly
  }
}
