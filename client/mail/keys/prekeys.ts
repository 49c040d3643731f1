// Keeps this device's mailbox at one edge supplied with our prekeys and our access key. There is
// one signed prekey, which we replace every week, and a batch of one-time prekeys.
//
// On each connection, the mailbox reports which prekeys it has. `publish` compares them with ours,
// and uploads whatever is missing or out of date.

import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../../protocol/core/base/units.ts'
import {
  deriveKeyPair,
  type Published as GeneratedPrekeys,
  isReplayListFull,
  type Prekeys,
  replenish,
  rotatePrekeys,
  type SignedPrekey,
} from '../../../protocol/mail/crypto/prekeys.ts'
import {
  MAIL_CLOCK_SKEW_MS,
  MAIL_ONE_TIME_PREKEYS_MAX,
  MAIL_PREKEY_ROTATION_MS,
} from '../../../protocol/mail/limits.ts'
import { MAILBOX_PREKEYS_LOW } from '../../../protocol/mail/mailbox/limits.ts'
import { nowMs } from '../../host/index.ts'
import type { MailState } from './state.ts'

/**
 * Minimum time between two batches of one-time prekeys, even if the mailbox reports that few are
 * left. A batch takes 0.2 s of CPU, and without this limit a dishonest mailbox could make the
 * client replace all its prekeys. An honest mailbox's rate limit keeps senders from using up a
 * batch faster than this.
 */
const BATCH_INTERVAL_MS = 120_000

/** The public halves of some prekeys, ready to be sent to the mailbox. */
interface Upload {
  readonly bytes: Uint8Array
  readonly signedPrekey: Uint8Array
  readonly oneTimeCount: number
}

/** The prekeys that the mailbox has. */
interface MailboxStock {
  /** Undefined if the mailbox is new, or has lost its contents. */
  signedPrekey: Uint8Array | undefined
  oneTimeLeft: number
}

/** The mailbox to which we publish. An upload rejects if it fails. */
export interface PrekeyTarget {
  uploadPrekeys(publication: Uint8Array): Promise<void>
  uploadAccessKey(key: Uint8Array): Promise<void>
  /** Called if the mailbox may have lost what this device had stored there. */
  restoreSettings(): Promise<void>
  /** Called if the mailbox is new or was emptied. */
  onEmptied(): void
}

export class PrekeyPublisher {
  readonly #state: MailState
  readonly #mailbox: PrekeyTarget
  readonly #queue = new SerialQueue()
  /** The run of `publish` that is waiting to start. Callers share it, which bounds the queue. */
  #waitingRun: Promise<void> | undefined
  /**
   * Each connection gets a new object. A run of `publish` updates only the one that it began with,
   * so it cannot overwrite what a later connection has reported.
   */
  #stock: MailboxStock = { signedPrekey: undefined, oneTimeLeft: 0 }
  /** The upload that is in progress, or has failed. */
  #unconfirmedUpload: Upload | undefined
  /** The earliest time for the next batch of one-time prekeys, on the monotonic clock. */
  #nextBatchAtMs = 0
  /** True at the start, because someone with stolen credentials may have replaced the key. */
  #isAccessKeyDue = true
  /** Keeps the retries of a failed upload from reporting the same empty mailbox again. */
  #isEmptyReported = false

  constructor(state: MailState, mailbox: PrekeyTarget) {
    this.#state = state
    this.#mailbox = mailbox
  }

  /** Asks for another upload of the access key. The key never changes, so one in flight counts. */
  markAccessKeyDue(): void {
    this.#isAccessKeyDue = true
  }

  /**
   * Forgets what the previous connection has reported. If the mailbox has a signed prekey, call
   * `recordSignedPrekey` right after this.
   */
  beginConnection(oneTimeLeft: number): void {
    this.#stock = { signedPrekey: undefined, oneTimeLeft }
  }

  recordSignedPrekey(publicKey: Uint8Array): void {
    this.#stock.signedPrekey = publicKey
  }

  recordOneTimeLeft(oneTimeLeft: number): void {
    this.#stock.oneTimeLeft = oneTimeLeft
  }

  /** Brings the mailbox up to date. Only one run is in progress at a time. */
  publish(): Promise<void> {
    this.#waitingRun ??= this.#queue.run(async () => {
      // This run has started, so a later caller needs a new one.
      this.#waitingRun = undefined

      await this.#update(this.#stock)
    })

    return this.#waitingRun
  }

  async #update(stock: MailboxStock): Promise<void> {
    // A mailbox that lacks our newest prekey may have lost our access key and settings too.
    const mayHaveLostData = !(await this.#isCurrentPrekey(stock.signedPrekey))
    this.#isAccessKeyDue ||= mayHaveLostData

    // The prekeys follow the settings, because afterwards nothing would show that those were lost.
    // The access key travels meanwhile. It stays due if it fails, and is due at every start.
    const restoring = mayHaveLostData ? this.#restore(stock) : Promise.resolve()
    const uploads = [
      this.#uploadAccessKeyIfDue(),
      restoring.then(() => this.#uploadIfNeeded(stock)),
    ]

    // If one upload fails, the next run must still wait for the other.
    await Promise.allSettled(uploads)
    await Promise.all(uploads)
  }

  async #uploadAccessKeyIfDue(): Promise<void> {
    if (this.#isAccessKeyDue) {
      await this.#mailbox.uploadAccessKey(this.#state.ownAccessKey)
      this.#isAccessKeyDue = false
    }
  }

  async #restore(stock: MailboxStock): Promise<void> {
    const isEmpty = stock.signedPrekey === undefined
    if (isEmpty && !this.#isEmptyReported) {
      this.#isEmptyReported = true
      this.#mailbox.onEmptied()
    }

    await this.#mailbox.restoreSettings()
  }

  async #uploadIfNeeded(stock: MailboxStock): Promise<void> {
    const upload = await this.#state.exclusively(() => this.#prepareUpload(stock))
    if (upload === undefined) {
      return
    }

    this.#unconfirmedUpload = upload
    await this.#mailbox.uploadPrekeys(upload.bytes)
    this.#unconfirmedUpload = undefined

    this.#isEmptyReported = false
    stock.signedPrekey = upload.signedPrekey
    stock.oneTimeLeft = upload.oneTimeCount
  }

  /** Returns what to upload, or undefined if the mailbox has enough fresh prekeys. */
  async #prepareUpload(stock: MailboxStock): Promise<Upload | undefined> {
    const { suite, me, prekeys, dateMs } = this.#state
    if (isRotationDue(prekeys, dateMs())) {
      const rotated = await rotatePrekeys(suite, me, dateMs(), prekeys)
      return this.#storeSecrets(rotated, MAIL_ONE_TIME_PREKEYS_MAX)
    }

    // We repeat a failed upload, because generating more prekeys would push older ones out.
    const failedUpload = this.#unconfirmedUpload
    if (failedUpload !== undefined && (await this.#isCurrentPrekey(failedUpload.signedPrekey))) {
      return failedUpload
    }

    const mayMakeBatch = nowMs() >= this.#nextBatchAtMs
    const needsSignedPrekey = !(await this.#isCurrentPrekey(stock.signedPrekey))
    const needsBatch = mayMakeBatch && stock.oneTimeLeft <= MAILBOX_PREKEYS_LOW
    if (!needsSignedPrekey && !needsBatch) {
      return undefined
    }

    // If it is too early for another batch, the mailbox gets only the signed prekey that we have.
    const oneTimeCount = mayMakeBatch ? MAIL_ONE_TIME_PREKEYS_MAX : 0
    const generated = await replenish(suite, me, dateMs(), prekeys, oneTimeCount)
    return this.#storeSecrets(generated, oneTimeCount)
  }

  /** The secrets must be on disk before their public halves are uploaded. */
  async #storeSecrets(generated: GeneratedPrekeys, oneTimeCount: number): Promise<Upload> {
    const { prekeys: secrets, publication: bytes } = generated
    await this.#state.commitPrekeys(secrets)

    if (oneTimeCount > 0) {
      this.#nextBatchAtMs = nowMs() + BATCH_INTERVAL_MS
    }

    const { publicKey } = await deriveKeyPair(this.#state.suite, secrets.signed[0] as SignedPrekey)
    return { bytes, signedPrekey: publicKey, oneTimeCount }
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

function isRotationDue(prekeys: Prekeys, dateMs: number): boolean {
  // The replay list has the sessions that began without a one-time prekey, so that nobody can
  // begin one of them again. Only a rotation makes room in it.
  const [newest] = prekeys.signed
  if (newest === undefined || isReplayListFull(prekeys)) {
    return true
  }

  // A prekey dated in the future was generated while the clock was wrong, and no sender would
  // accept it.
  const ageMs = dateMs - newest.madeHour * HOUR_MS
  return ageMs >= MAIL_PREKEY_ROTATION_MS || ageMs <= -MAIL_CLOCK_SKEW_MS
}
