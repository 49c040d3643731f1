// Keeps this device's mailbox at one edge supplied with the keys that others need to write to it.
//
// *Prekeys* are the public keys with which a sender starts an encrypted session while we are
// offline: one *signed* prekey, which we replace every week, and a batch of *one-time* prekeys. The
// *access key* lets our contacts write to the mailbox without a proof of work.
//
// On each connection, the mailbox reports which prekeys it has. `publish` compares them with ours,
// and uploads whatever is missing or out of date.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import {
  deriveKeyPair,
  makePrekeys,
  type Published,
  replenish,
  type SignedPrekey,
} from '../../protocol/mail/crypto/prekeys.ts'
import {
  MAIL_CLOCK_SKEW_MS,
  MAIL_ONE_TIME_PREKEYS_MAX,
  MAIL_PREKEY_ROTATION_MS,
} from '../../protocol/mail/limits.ts'
import { MAILBOX_PREKEYS_LOW } from '../../protocol/mail/mailbox/limits.ts'
import { nowMs } from '../core/index.ts'
import type { MailboxApi } from './mailbox-api.ts'
import type { MailState } from './state.ts'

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

/** The prekeys that the mailbox has. */
interface MailboxStock {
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
  /** The attempt that has not started yet. All callers share it, which bounds the queue. */
  #nextAttempt: Promise<void> | undefined
  /** Each connection has its own, so that an attempt which began earlier cannot overwrite it. */
  #stock: MailboxStock = { signedPrekey: undefined, oneTimeLeft: 0 }
  /** True at the start, because someone with a stolen pass may have replaced the access key. */
  #isAccessKeyDue = true
  /** Keeps the retries of a failed upload from reporting the same empty mailbox again. */
  #isEmptyReported = false
  /** The publication whose upload is in progress, or has failed. */
  #pendingUpload: Publication | undefined
  #nextReplenishAtMs = 0

  constructor(state: MailState, api: MailboxApi, listener: PublisherListener) {
    this.#state = state
    this.#api = api
    this.#listener = listener
  }

  beginConnection(oneTimeLeft: number): void {
    this.#stock = { signedPrekey: undefined, oneTimeLeft }
  }

  recordSignedPrekey(publicKey: Uint8Array): void {
    this.#stock.signedPrekey = publicKey
  }

  recordOneTimeLeft(oneTimeLeft: number): void {
    this.#stock.oneTimeLeft = oneTimeLeft
  }

  /** Makes the next `publish` send the access key again. */
  markAccessKeyDue(): void {
    this.#isAccessKeyDue = true
  }

  publish(): Promise<void> {
    this.#nextAttempt ??= this.#queue.run(async () => {
      this.#nextAttempt = undefined

      const stock = this.#stock
      await this.#restoreMailbox(stock)
      await this.#restockPrekeys(stock)
    })

    return this.#nextAttempt
  }

  /** A mailbox without our current prekey may have lost our access key and our settings as well. */
  async #restoreMailbox(stock: MailboxStock): Promise<void> {
    const { address, accessKey } = this.#state
    const isOutdated = !(await this.#isCurrentPrekey(stock.signedPrekey))

    if (isOutdated || this.#isAccessKeyDue) {
      await this.#api.setAccessKey(address, accessKey)
      this.#isAccessKeyDue = false
    }

    if (stock.signedPrekey === undefined && !this.#isEmptyReported) {
      this.#isEmptyReported = true
      this.#listener.onEmptied()
    }

    if (isOutdated) {
      await this.#listener.restoreSettings()
    }
  }

  async #restockPrekeys(stock: MailboxStock): Promise<void> {
    const publication = await this.#state.exclusively(() => this.#preparePublication(stock))
    if (publication === undefined) {
      return
    }

    this.#pendingUpload = publication
    await this.#api.publishPrekeys(this.#state.address, publication.bytes)
    this.#pendingUpload = undefined
    this.#isEmptyReported = false

    stock.signedPrekey = publication.signedPrekey
    stock.oneTimeLeft = publication.oneTimeCount
  }

  /** Returns what to upload, or undefined if the mailbox has enough fresh prekeys. */
  async #preparePublication(stock: MailboxStock): Promise<Publication | undefined> {
    const { suite, me, prekeys, dateMs } = this.#state
    if (isRotationDue(prekeys.signed[0], dateMs())) {
      return this.#store(await makePrekeys(suite, me, dateMs(), prekeys), MAIL_ONE_TIME_PREKEYS_MAX)
    }

    // We repeat a failed upload, because generating more prekeys would push older ones out.
    const failedUpload = this.#pendingUpload
    if (failedUpload !== undefined && (await this.#isCurrentPrekey(failedUpload.signedPrekey))) {
      return failedUpload
    }

    const mayReplenish = nowMs() >= this.#nextReplenishAtMs
    const needsSignedPrekey = !(await this.#isCurrentPrekey(stock.signedPrekey))
    const needsOneTimePrekeys = mayReplenish && stock.oneTimeLeft <= MAILBOX_PREKEYS_LOW
    if (!needsSignedPrekey && !needsOneTimePrekeys) {
      return undefined
    }

    // If it is too early for another batch, the mailbox gets the signed prekey alone.
    const oneTimeCount = mayReplenish ? MAIL_ONE_TIME_PREKEYS_MAX : 0
    return this.#store(await replenish(suite, me, dateMs(), prekeys, oneTimeCount), oneTimeCount)
  }

  /** Stores the secrets of new prekeys, which must happen before they are uploaded. */
  async #store({ prekeys, publication }: Published, oneTimeCount: number): Promise<Publication> {
    await this.#state.commitPrekeys(prekeys)
    this.#nextReplenishAtMs = nowMs() + REPLENISH_INTERVAL_MS

    const { publicKey } = await deriveKeyPair(this.#state.suite, prekeys.signed[0] as SignedPrekey)
    return { bytes: publication, signedPrekey: publicKey, oneTimeCount }
  }

  /** Returns true if this is the public key of our newest signed prekey. */
  async #isCurrentPrekey(publicKey: Uint8Array | undefined): Promise<boolean> {
    const [newest] = this.#state.prekeys.signed
    if (newest === undefined || publicKey === undefined) {
      return false
    }

    const pair = await deriveKeyPair(this.#state.suite, newest)
    return equalBytes(pair.publicKey, publicKey)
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
