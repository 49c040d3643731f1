// Keeps this device's mailbox at one edge supplied with *prekeys*, the public keys with which a
// sender starts an encrypted session while we are offline. There is one *signed* prekey, which we
// replace every week, and a batch of *one-time* prekeys.
//
// On each connection, the mailbox reports which prekeys it has. `publish` compares them with ours,
// and uploads whatever is missing or out of date.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { HOUR_MS } from '../../protocol/core/base/units.ts'
import {
  deriveKeyPair,
  type Published as GeneratedPrekeys,
  replenish,
  rotatePrekeys,
} from '../../protocol/mail/crypto/prekeys.ts'
import { isReplayListFull } from '../../protocol/mail/crypto/replay-list.ts'
import type { Prekeys, SignedPrekey } from '../../protocol/mail/crypto/stored-prekeys.ts'
import {
  MAIL_CLOCK_SKEW_MS,
  MAIL_ONE_TIME_PREKEYS_MAX,
  MAIL_PREKEY_ROTATION_MS,
} from '../../protocol/mail/limits.ts'
import { MAILBOX_PREKEYS_LOW } from '../../protocol/mail/mailbox/limits.ts'
import { nowMs } from '../core/index.ts'
import type { MailboxCondition, MailboxRestorer } from './mailbox-restorer.ts'
import type { OwnMailboxApi } from './own-mailbox-api.ts'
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

export class PrekeyPublisher {
  readonly #state: MailState
  readonly #api: OwnMailboxApi
  readonly #restorer: MailboxRestorer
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

  constructor(state: MailState, api: OwnMailboxApi, restorer: MailboxRestorer) {
    this.#state = state
    this.#api = api
    this.#restorer = restorer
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

      // A mailbox that lacks our newest prekey may have lost our access key and settings too. In
      // that case, the restorer uploads them again.
      const stock = this.#stock
      const condition = await this.#assess(stock)
      await this.#restorer.restore(condition)

      await this.#uploadIfNeeded(stock)
    })

    return this.#waitingRun
  }

  async #assess(stock: MailboxStock): Promise<MailboxCondition> {
    if (await this.#isCurrentPrekey(stock.signedPrekey)) {
      return 'current'
    }

    return stock.signedPrekey === undefined ? 'empty' : 'outdated'
  }

  async #uploadIfNeeded(stock: MailboxStock): Promise<void> {
    const upload = await this.#state.exclusively(() => this.#prepareUpload(stock))
    if (upload === undefined) {
      return
    }

    this.#unconfirmedUpload = upload
    await this.#api.publishPrekeys(upload.bytes)
    this.#unconfirmedUpload = undefined

    this.#restorer.markRestocked()
    stock.signedPrekey = upload.signedPrekey
    stock.oneTimeLeft = upload.oneTimeCount
  }

  /** Returns what to upload, or undefined if the mailbox has enough fresh prekeys. */
  async #prepareUpload(stock: MailboxStock): Promise<Upload | undefined> {
    const { prekeys, dateMs } = this.#state
    if (isRotationDue(prekeys, dateMs())) {
      return this.#prepareRotation()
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

    return mayMakeBatch ? this.#prepareBatch() : this.#prepareSignedPrekeyAlone()
  }

  /** Generates a signed prekey and a full batch of one-time prekeys. */
  async #prepareRotation(): Promise<Upload> {
    const { suite, me, prekeys, dateMs } = this.#state
    const generated = await rotatePrekeys(suite, me, dateMs(), prekeys)

    return this.#storeSecrets(generated, MAIL_ONE_TIME_PREKEYS_MAX)
  }

  /** Generates a full batch of one-time prekeys, and adds the signed prekey that we have. */
  async #prepareBatch(): Promise<Upload> {
    const { suite, me, prekeys, dateMs } = this.#state
    const generated = await replenish(suite, me, dateMs(), prekeys, MAIL_ONE_TIME_PREKEYS_MAX)

    return this.#storeSecrets(generated, MAIL_ONE_TIME_PREKEYS_MAX)
  }

  /** For a mailbox that lacks our signed prekey when it is too early for another batch. */
  async #prepareSignedPrekeyAlone(): Promise<Upload> {
    const { suite, me, prekeys, dateMs } = this.#state
    const oneTimeCount = 0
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
  // The *replay list* has the sessions that began without a one-time prekey, so that nobody can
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
