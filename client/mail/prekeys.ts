// Publishes what other peers need to write to this client's mailbox at one edge. mailboxes.ts has
// one publisher for each edge. All keys are stored on this device before they are published.
//
// *Prekeys* are the public keys with which a sender starts an encrypted session while we are
// offline: a *signed* prekey, which is rotated, and a batch of *one-time* prekeys. The *access key*
// lets our contacts write to the mailbox without a proof of work.
//
// The mailbox reports its signed prekey on each connection, and we publish whenever that is not our
// newest one (`#isNewest`). So the cause does not matter: we may have rotated it at another edge,
// the edge's storage may have been restored, or the mailbox may be new or have been emptied.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import {
  deriveKeyPair,
  forgetOldPrekeys,
  makePrekeys,
  replenish,
  type SignedPrekey,
} from '../../protocol/mail/crypto/prekeys.ts'
import {
  MAIL_CLOCK_SKEW_MS,
  MAIL_ONE_TIME_MAX,
  MAIL_PREKEY_ROTATION_MS,
} from '../../protocol/mail/limits.ts'
import { MAILBOX_PREKEYS_LOW } from '../../protocol/mail/mailbox/limits.ts'
import { nowMs } from '../core/index.ts'
import type { MailboxApi } from './mailbox-api.ts'
import type { MailState } from './state.ts'
import type { Changes } from './storage.ts'

/**
 * Minimum time between two batches of one-time prekeys, even if the mailbox reports that few are
 * left. A batch takes 0.2 s of CPU, and without this limit a dishonest mailbox could make the
 * client replace all its prekeys. An honest mailbox's rate limit keeps senders from using up a
 * batch faster than this.
 */
const REPLENISH_INTERVAL_MS = 120_000

interface Publication {
  readonly bytes: Uint8Array
  readonly signedPrekey: Uint8Array
  readonly oneTimeCount: number
}

/** What we know about the prekeys in the mailbox. Each connection starts with a new record. */
interface PublishedPrekeys {
  signedPrekey: Uint8Array | undefined
  oneTimeLeft: number
}

interface PublisherListener {
  /** Called if the mailbox may have lost what this device had stored there. */
  restoreSettings(): Promise<void>
  /** Called if the mailbox is new or was emptied. By then, it has our access key again. */
  onEmptied(): void
}

export class PrekeyPublisher {
  readonly #state: MailState
  readonly #api: MailboxApi
  readonly #listener: PublisherListener
  readonly #queue = new SerialQueue()
  #published: PublishedPrekeys = { signedPrekey: undefined, oneTimeLeft: 0 }
  /**
   * The access key is published once per run of the client, because someone with a stolen pass may
   * have replaced it.
   */
  #isAccessKeyDue = true
  /** The attempt that has not started yet. All callers share it, which bounds the queue. */
  #nextAttempt: Promise<void> | undefined
  /** A publication that has been generated but not yet accepted by the edge. */
  #unconfirmed: Publication | undefined
  /** When this publisher last generated prekeys. */
  #generatedAtMs = Number.NEGATIVE_INFINITY
  /** Keeps the retries of a refused publication from reporting the same empty mailbox again. */
  #isEmptyReported = false

  constructor(state: MailState, api: MailboxApi, listener: PublisherListener) {
    this.#state = state
    this.#api = api
    this.#listener = listener
  }

  /** Forgets what the previous connection reported about the mailbox's prekeys. */
  beginConnection(oneTimeLeft: number): void {
    this.#published = { signedPrekey: undefined, oneTimeLeft }
  }

  recordSignedPrekey(publicKey: Uint8Array): void {
    this.#published.signedPrekey = publicKey
  }

  recordOneTimeLeft(oneTimeLeft: number): void {
    this.#published.oneTimeLeft = oneTimeLeft
  }

  /** Makes the next `publish` send the access key again. */
  markAccessKeyDue(): void {
    this.#isAccessKeyDue = true
  }

  /** Rotates the prekeys if that is due, and publishes whatever the mailbox is missing. */
  publish(): Promise<void> {
    this.#nextAttempt ??= this.#queue.run(() => {
      this.#nextAttempt = undefined

      // A reconnect replaces `#published`. The attempt keeps the record with which it began, so
      // that its result cannot overwrite what the new connection reports.
      const published = this.#published
      return this.#restoreMailbox(published).then(() => this.#publishPrekeys(published))
    })

    return this.#nextAttempt
  }

  /** Gives the mailbox our access key and our settings, if it may have lost them. */
  async #restoreMailbox(published: PublishedPrekeys): Promise<void> {
    const { address, accessKey } = this.#state
    const isOutdated = !(await this.#isNewest(published.signedPrekey))

    // A mailbox with other prekeys may have lost our access key and our settings as well.
    if (isOutdated || this.#isAccessKeyDue) {
      await this.#api.setAccessKey(address, accessKey)
      this.#isAccessKeyDue = false
    }

    if (published.signedPrekey === undefined && !this.#isEmptyReported) {
      this.#isEmptyReported = true
      this.#listener.onEmptied()
    }

    if (isOutdated) {
      await this.#listener.restoreSettings()
    }
  }

  async #publishPrekeys(published: PublishedPrekeys): Promise<void> {
    const { address } = this.#state
    const publication = await this.#state.exclusively(() => this.#prepare(published))
    if (publication === undefined) {
      return
    }

    this.#unconfirmed = publication
    await this.#api.publishPrekeys(address, publication.bytes)
    this.#unconfirmed = undefined
    this.#isEmptyReported = false
    published.signedPrekey = publication.signedPrekey
    published.oneTimeLeft = publication.oneTimeCount
  }

  async #isNewest(signedPrekey: Uint8Array | undefined): Promise<boolean> {
    const [newest] = this.#state.prekeys.signed
    if (newest === undefined || signedPrekey === undefined) {
      return false
    }

    const { publicKey } = await deriveKeyPair(this.#state.suite, newest)
    return equalBytes(publicKey, signedPrekey)
  }

  /** Returns what to publish, or undefined if the mailbox has enough fresh prekeys. */
  async #prepare(published: PublishedPrekeys): Promise<Publication | undefined> {
    if (isRotationDue(this.#state.prekeys.signed[0], this.#state.dateMs())) {
      return this.#generate(makePrekeys, MAIL_ONE_TIME_MAX)
    }

    // Retry a rejected publication instead of generating another one, because new prekeys would
    // push older ones out of storage.
    const canRetry = await this.#isNewest(this.#unconfirmed?.signedPrekey)
    if (canRetry) {
      return this.#unconfirmed
    }

    // A mailbox that lacks our newest signed prekey always gets it. New one-time prekeys are added
    // only if the last batch is at least `REPLENISH_INTERVAL_MS` old.
    const mayReplenish = nowMs() - this.#generatedAtMs >= REPLENISH_INTERVAL_MS
    const hasNewest = await this.#isNewest(published.signedPrekey)
    if (!hasNewest) {
      const oneTimeCount = mayReplenish ? MAIL_ONE_TIME_MAX : 0
      return this.#generate(replenish, oneTimeCount)
    }

    if (mayReplenish && published.oneTimeLeft <= MAILBOX_PREKEYS_LOW) {
      return this.#generate(replenish, MAIL_ONE_TIME_MAX)
    }

    return undefined
  }

  /** Makes prekeys with `make`, and stores their secrets before anything is published. */
  async #generate(make: typeof replenish, oneTimeCount: number): Promise<Publication> {
    const { suite, me, storage } = this.#state
    const dateMs = this.#state.dateMs()
    const retained = forgetOldPrekeys(this.#state.prekeys, dateMs)
    const { prekeys, publication } = await make(suite, me, dateMs, retained, oneTimeCount)

    const changes: Changes = new Map()
    this.#state.setPrekeys(prekeys, changes)

    try {
      await storage.commit(changes)
    } catch (problem) {
      // Restore the old prekeys in memory, so that we never publish keys that are not on disk.
      const neverCommitted: Changes = new Map()
      this.#state.setPrekeys(retained, neverCommitted)
      throw problem
    }

    this.#generatedAtMs = nowMs()

    const { publicKey } = await deriveKeyPair(suite, prekeys.signed[0] as SignedPrekey)
    return { bytes: publication, signedPrekey: publicKey, oneTimeCount }
  }
}

function isRotationDue(newest: SignedPrekey | undefined, dateMs: number): boolean {
  if (newest === undefined) {
    return true
  }

  // A prekey dated in the future was generated while the clock was wrong, and no sender would
  // accept it.
  const ageMs = dateMs - newest.madeHour * HOUR_MS
  return ageMs >= MAIL_PREKEY_ROTATION_MS || ageMs <= -MAIL_CLOCK_SKEW_MS
}
