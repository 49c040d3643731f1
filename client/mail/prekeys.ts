// Publishes what others need to write to this client's mailbox at one edge: fresh prekeys, and the access keys of its contacts. Both
// are stored on this device first.

import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { forgetOldPrekeys, makePrekeys, replenish } from '../../protocol/mail/crypto/prekeys.ts'
import { MAIL_REPLENISH_MS } from '../../protocol/mail/device-limits.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_PREKEY_ROTATION_MS } from '../../protocol/mail/limits.ts'
import { MAILBOX_PREKEYS_LOW } from '../../protocol/mail/mailbox/limits.ts'
import { nowMs, wallClockMs } from '../core/index.ts'
import type { MailboxApi } from './mailbox-api.ts'
import type { MailState } from './state.ts'
import type { Changes } from './storage.ts'

const HOUR_MS = 3_600_000

/** Remembers the hour in which the signed prekey was made that an edge was last given. */
export interface PublishedPrekey {
  get(): Promise<number | undefined>
  set(hour: number): Promise<void>
}

interface Publication {
  readonly bytes: Uint8Array
  /** When its signed prekey was made, in hours since 1970. */
  readonly hour: number
}

export class PrekeyPublisher {
  readonly #state: MailState
  readonly #api: MailboxApi
  readonly #published: PublishedPrekey | undefined
  #busy: Promise<void> = Promise.resolve()
  /** The next run, if one waits. It serves all callers until it begins. */
  #next: Promise<void> | undefined
  #prekeysLeft = 0
  /** Made, and not yet accepted by the edge. */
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

  /** Makes the first access key, so that the first outgoing message can include it. */
  async makeAccessKey(): Promise<void> {
    await this.#state.inTurn(async () => {
      if (this.#state.access === undefined) await this.#saveAccess([this.#newKey()])
    })
  }

  /** Publishes what the edge lacks, or rejects. `prekeysLeft` is how many one-time prekeys the mailbox says it has. */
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

  /** Each run of the client publishes them once, because a thief of a pass may have replaced them. */
  async #publishAccess(): Promise<void> {
    const { access, address } = this.#state
    if (access === undefined || this.#accessKeys === access.keys) return
    const problem = await this.#api.setAccessKeys(address, access.keys)
    if (problem !== undefined) throw new Error(`the access keys are not published: ${problem}`)
    this.#accessKeys = access.keys
  }

  async #publishPrekeys(prekeysLeft: number): Promise<void> {
    // Prekeys that the edge did not accept are offered again. New ones would replace those that are stored here.
    this.#pending = (await this.#state.inTurn(() => this.#makePrekeys(prekeysLeft))) ?? this.#pending
    const pending = this.#pending
    if (pending === undefined) return
    const problem = await this.#api.publishPrekeys(this.#state.address, pending.bytes)
    if (problem !== undefined) throw new Error(`the prekeys are not published: ${problem}`)
    this.#pending = undefined
    await this.#published?.set(pending.hour).catch(() => {}) // The status shows it, and the next run publishes again.
  }

  /** Returns undefined if the edge has fresh prekeys, and enough of them. */
  async #makePrekeys(prekeysLeft: number): Promise<Publication | undefined> {
    const { suite, me } = this.#state
    const dateMs = wallClockMs()
    const known = forgetOldPrekeys(this.#state.prekeys, dateMs)
    const newest = known.signed[0]
    const ageMs = newest === undefined ? Number.POSITIVE_INFINITY : dateMs - newest.madeHour * HOUR_MS
    // A prekey from the future was made while the clock was wrong, and nobody accepts it.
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
      // Otherwise the next attempt would find fresh keys in memory, and publish nothing.
      this.#state.setPrekeys(known, new Map())
      throw problem
    })
    this.#madeAtMs = nowMs()
    return { bytes: made.publication, hour: made.prekeys.signed[0]?.madeHour ?? 0 }
  }
}
