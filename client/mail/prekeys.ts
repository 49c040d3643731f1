// Publishes what other peers need to write to this client's mailbox at one edge: fresh prekeys, and the
// access keys for its contacts. Both are stored on this device before they are published.

import { HOUR_MS } from '../../protocol/core/base/units.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { forgetOldPrekeys, makePrekeys, replenish } from '../../protocol/mail/crypto/prekeys.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_PREKEY_ROTATION_MS } from '../../protocol/mail/limits.ts'
import { MAILBOX_PREKEYS_LOW } from '../../protocol/mail/mailbox/limits.ts'
import { nowMs, wallClockMs } from '../core/index.ts'
import type { MailboxApi } from './mailbox-api.ts'
import type { MailState } from './state.ts'
import type { Changes } from './storage.ts'

/**
 * Minimum time between two batches of one-time prekeys, even if the mailbox reports that few are left. A
 * batch takes 0.2 s of CPU, and a lying mailbox could otherwise make the client cycle through all its
 * prekeys. Senders cannot legitimately use up 48 prekeys faster than this.
 */
const MAIL_REPLENISH_MS = 120_000

/** Remembers which signed prekey an edge was last given, identified by the hour of its creation. */
export interface PublishedPrekey {
  get(): Promise<number | undefined>
  set(hour: number): Promise<void>
}

interface Publication {
  readonly bytes: Uint8Array
  /** When the publication's signed prekey was created, in hours since 1970. */
  readonly hour: number
}

export class PrekeyPublisher {
  readonly #state: MailState
  readonly #api: MailboxApi
  readonly #published: PublishedPrekey | undefined
  #busy: Promise<void> = Promise.resolve()
  /** The queued run, if any. It is shared by all callers until it starts. */
  #next: Promise<void> | undefined
  #prekeysLeft = 0
  /** A publication that has been generated but not yet accepted by the edge. */
  #pending: Publication | undefined
  /** The access keys that the edge has, as far as this run of the client knows. */
  #accessKeys: readonly Uint8Array[] | undefined
  #madeAtMs = Number.NEGATIVE_INFINITY

  /** `published` is undefined for the first edge, which always gets the newest prekeys. */
  constructor(state: MailState, api: MailboxApi, published: PublishedPrekey | undefined) {
    this.#state = state
    this.#api = api
    this.#published = published
  }

  /** Generates the first access key, so that the first outgoing message can include it. */
  async makeAccessKey(): Promise<void> {
    await this.#state.exclusively(async () => {
      if (this.#state.access === undefined) await this.#saveAccess([this.#newKey()])
    })
  }

  /**
   * Publishes whatever the edge is missing, and rejects on failure. `prekeysLeft` is the number of one-time
   * prekeys that the mailbox reports.
   */
  publish(prekeysLeft: number): Promise<void> {
    this.#prekeysLeft = prekeysLeft
    this.#next ??= this.#busy.then(async () => {
      this.#next = undefined
      await this.#publishAccess()
      await this.#publishPrekeys(this.#prekeysLeft)
    })
    this.#busy = this.#next.catch(() => {}) // The caller gets the error.
    return this.#next
  }

  #newKey(): Uint8Array {
    return this.#state.suite.random(SIZES.hash)
  }

  async #saveAccess(keys: readonly Uint8Array[]): Promise<void> {
    const changes: Changes = new Map()
    this.#state.setAccess({ keys, madeAtMs: wallClockMs() }, changes)
    await this.#state.storage.commit(changes)
  }

  /**
   * The access keys are published once per run of the client, because someone with a stolen pass may have
   * replaced them.
   */
  async #publishAccess(): Promise<void> {
    const { access, address } = this.#state
    if (access === undefined || this.#accessKeys === access.keys) return
    const problem = await this.#api.setAccessKeys(address, access.keys)
    if (problem !== undefined) throw new Error(`could not publish the access keys: ${problem}`)
    this.#accessKeys = access.keys
  }

  async #publishPrekeys(prekeysLeft: number): Promise<void> {
    // Retry a rejected publication instead of generating another, which would push older prekeys out of
    // storage.
    this.#pending = (await this.#state.exclusively(() => this.#makePrekeys(prekeysLeft))) ?? this.#pending
    const pending = this.#pending
    if (pending === undefined) return
    const problem = await this.#api.publishPrekeys(this.#state.address, pending.bytes)
    if (problem !== undefined) throw new Error(`could not publish the prekeys: ${problem}`)
    this.#pending = undefined
    await this.#published?.set(pending.hour).catch(() => {}) // The next run publishes again.
  }

  /** Generates a publication, or returns undefined if the edge has enough fresh prekeys. */
  async #makePrekeys(prekeysLeft: number): Promise<Publication | undefined> {
    const { suite, me } = this.#state
    const dateMs = wallClockMs()
    const known = forgetOldPrekeys(this.#state.prekeys, dateMs)
    const newest = known.signed[0]
    const ageMs = newest === undefined ? Number.POSITIVE_INFINITY : dateMs - newest.madeHour * HOUR_MS
    // A prekey dated in the future was generated while the clock was wrong, and no sender would accept it.
    const isFresh = ageMs < MAIL_PREKEY_ROTATION_MS && ageMs > -MAIL_CLOCK_SKEW_MS
    if (isFresh && this.#pending !== undefined) return undefined
    const isPublished = this.#published === undefined || (await this.#published.get()) === newest?.madeHour
    const areEnough = prekeysLeft > MAILBOX_PREKEYS_LOW || nowMs() - this.#madeAtMs < MAIL_REPLENISH_MS
    if (isFresh && isPublished && areEnough) return undefined
    const made = await (isFresh
      ? replenish(suite, me, dateMs, known, areEnough ? 0 : undefined)
      : makePrekeys(suite, me, dateMs, known))
    const changes: Changes = new Map()
    this.#state.setPrekeys(made.prekeys, changes)
    await this.#state.storage.commit(changes).catch((problem: unknown) => {
      // Roll back, or the next attempt would find fresh keys in memory and publish nothing.
      this.#state.setPrekeys(known, new Map())
      throw problem
    })
    this.#madeAtMs = nowMs()
    return { bytes: made.publication, hour: made.prekeys.signed[0]?.madeHour ?? 0 }
  }
}
