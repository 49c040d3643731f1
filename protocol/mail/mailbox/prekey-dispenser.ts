// Hands out the prekeys of a mailbox's owner.
//
// Three limits keep one sender from using up the one-time prekeys. Each network address has an
// allowance. Once the free draws are gone, every draw needs a proof of work. An overall rate limit
// gives the owner time to publish more prekeys. A sender over a limit still gets the signed prekey.
// The draws since the last publication are stored, so an attacker cannot reset its allowance by
// waiting for the object to hibernate.

import { equalBytes } from '../../core/base/bytes.ts'
import { FULL_BUCKET, type Rate, take } from '../../core/base/token-bucket.ts'
import { readHead, type SplitPublication } from '../crypto/prekey-publication.ts'
import { MAILBOX_DRAWS_PER_ADDRESS_MAX, MAILBOX_FREE_DRAWS } from './limits.ts'
import type { OwnerStore, PrekeyDraw, PrekeyDrawResult } from './owner-store.ts'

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
    const { source: senderAddress, challenge } = request
    const head = this.#store.newestHead()
    const draws = this.#store.draws()
    const signedPrekeyOnly = { head }

    // The request has an address only if the edge limits each address.
    const drawsFromAddress =
      senderAddress === undefined ? [] : draws.filter((draw) => draw.source === senderAddress)
    if (drawsFromAddress.length >= MAILBOX_DRAWS_PER_ADDRESS_MAX) {
      return signedPrekeyOnly
    }

    // Once the free draws are gone, each needs a proof of work for a challenge not used before.
    const hasNewProof =
      challenge !== undefined && draws.every((draw) => draw.challenge !== challenge)
    if (!hasNewProof && draws.length >= MAILBOX_FREE_DRAWS) {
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
