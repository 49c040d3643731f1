// Publishes what other peers need to write to this client's mailbox at one edge: fresh prekeys, and
// the access key for its contacts. Both are stored on this device before they are published.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import * as t from '../../protocol/core/base/codec.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import {
  forgetOldPrekeys,
  keyPairOf,
  makePrekeys,
  replenish,
} from '../../protocol/mail/crypto/prekeys.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_PREKEY_ROTATION_MS } from '../../protocol/mail/limits.ts'
import { MAILBOX_PREKEYS_LOW } from '../../protocol/mail/mailbox/limits.ts'
import { nowMs, wallClockMs } from '../core/index.ts'
import type { MailboxApi } from './mailbox-api.ts'
import type { MailState } from './state.ts'
import type { Changes } from './storage.ts'

/**
 * Minimum time between two batches of one-time prekeys, even if the mailbox reports that few are
 * left. A batch takes 0.2 s of CPU, and without this limit a dishonest mailbox could make the
 * client replace all its prekeys. An honest mailbox's rate limit keeps senders from using up a
 * batch faster than this.
 */
const MAIL_REPLENISH_MS = 120_000

interface Publication {
  readonly bytes: Uint8Array
  /** When the publication's signed prekey was created, in hours since 1970. */
  readonly hour: number
}

export class PrekeyPublisher {
  /**
   * The signed prekey that the mailbox has reported. We may not have its secret, for example after
   * our storage was restored.
   */
  reported: Uint8Array | undefined
  readonly #state: MailState
  readonly #api: MailboxApi
  /**
   * The storage key that records which signed prekey this edge has. The prekey is identified by the
   * hour of its creation.
   */
  readonly #publishedKey: string | undefined
  #busy: Promise<void> = Promise.resolve()
  /**
   * The publishing attempt that is queued behind the current one, if any. All callers share it
   * until it starts.
   */
  #next: Promise<void> | undefined
  #prekeysLeft = 0
  /** A publication that has been generated but not yet accepted by the edge. */
  #pending: Publication | undefined
  /**
   * The access key is published once per run of the client, because someone with a stolen pass may
   * have replaced it.
   */
  #hasPublishedAccessKey = false
  #madeAtMs = Number.NEGATIVE_INFINITY

  /** `publishedKey` is undefined for the first edge, which always gets the newest prekeys. */
  constructor(state: MailState, api: MailboxApi, publishedKey: string | undefined) {
    this.#state = state
    this.#api = api
    this.#publishedKey = publishedKey
  }

  /**
   * Publishes whatever the edge is missing, and rejects on failure. `prekeysLeft` is the number of
   * one-time prekeys that the mailbox reports.
   */
  publish(prekeysLeft: number): Promise<void> {
    this.#prekeysLeft = prekeysLeft
    this.#next ??= this.#busy.then(async () => {
      this.#next = undefined
      const isForeign = await this.#isForeign()
      if (isForeign || !this.#hasPublishedAccessKey)
        await this.#api.setAccessKey(this.#state.address, this.#state.accessKey)
      this.#hasPublishedAccessKey = true
      await this.#publishPrekeys(isForeign ? 0 : this.#prekeysLeft, isForeign)
    })
    this.#busy = this.#next.catch(() => {}) // The caller gets the error.
    return this.#next
  }

  async #isForeign(): Promise<boolean> {
    const [newest] = this.#state.prekeys.signed
    const own = this.reported && newest && (await keyPairOf(this.#state.suite, newest)).publicKey
    return own !== undefined && !equalBytes(own, this.reported ?? own)
  }

  async #publishPrekeys(prekeysLeft: number, isForeign: boolean): Promise<void> {
    // Retry a rejected publication instead of generating another one, because new prekeys would
    // push older ones out of storage.
    this.#pending =
      (await this.#state.exclusively(() => this.#makePrekeys(prekeysLeft, isForeign))) ??
      this.#pending
    const pending = this.#pending
    if (pending === undefined) return
    await this.#api.publishPrekeys(this.#state.address, pending.bytes)
    this.#pending = undefined
    this.reported = undefined
    if (this.#publishedKey === undefined) return
    // If this commit fails, the prekeys are simply published again.
    await this.#state.storage
      .commit(new Map([[this.#publishedKey, t.encode(t.u32, pending.hour)]]))
      .catch(() => {})
  }

  /** Generates a publication, or returns undefined if the edge has enough fresh prekeys. */
  async #makePrekeys(prekeysLeft: number, isForeign: boolean): Promise<Publication | undefined> {
    const { suite, me, storage } = this.#state
    const dateMs = wallClockMs()
    const known = forgetOldPrekeys(this.#state.prekeys, dateMs)
    const newest = known.signed[0]
    const ageMs =
      newest === undefined ? Number.POSITIVE_INFINITY : dateMs - newest.madeHour * HOUR_MS
    // A prekey dated in the future was generated while the clock was wrong, and no sender would
    // accept it.
    const isFresh = ageMs < MAIL_PREKEY_ROTATION_MS && ageMs > -MAIL_CLOCK_SKEW_MS
    if (isFresh && this.#pending !== undefined) return undefined
    const published =
      this.#publishedKey === undefined ? undefined : await storage.get(this.#publishedKey)
    const isPublished =
      this.#publishedKey === undefined ||
      (published && t.tryDecode(t.u32, published)) === newest?.madeHour
    const areEnough =
      prekeysLeft > MAILBOX_PREKEYS_LOW || nowMs() - this.#madeAtMs < MAIL_REPLENISH_MS
    if (isFresh && isPublished && areEnough && !isForeign) return undefined
    const made = await (isFresh
      ? replenish(suite, me, dateMs, known, areEnough ? 0 : undefined)
      : makePrekeys(suite, me, dateMs, known))
    const changes: Changes = new Map()
    this.#state.setPrekeys(made.prekeys, changes)
    await storage.commit(changes).catch((problem: unknown) => {
      // Roll back, or the next attempt would find fresh keys in memory and publish nothing.
      this.#state.setPrekeys(known, new Map())
      throw problem
    })
    this.#madeAtMs = nowMs()
    return { bytes: made.publication, hour: made.prekeys.signed[0]?.madeHour ?? 0 }
  }
}
