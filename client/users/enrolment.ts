// *Enrols* this client in the user directory of each of its edges. That records the device, and
// which user its identity belongs to.
//
// The first `connect()` on a device waits for the enrolment, so that a device with the wrong
// identity fails before the application shows empty documents. Later ones resolve from storage, and
// the enrolment is confirmed in the background once the client is online.
//
// `connect({ replace: { identity: true } })` enrols our identity in place of the user's old one.
// With `replace: { note }`, it also leaves some bytes at the edge for the user's other devices.

import { type DeviceCredentials, deviceHeaders } from '../../protocol/core/access/device-key.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { EnrolRequest } from '../../protocol/users/directory.ts'
import { checkOptions, type EdgeAccess, type FeatureHost, oncePer } from '../core/index.ts'
import { getAccount, getEdges, hasFeature } from '../core/internals.ts'
import { type AttemptOptions, EdgeEnrolment } from './edge-enrolment.ts'
import { isOtherIdentityEnrolled } from './enrolment-errors.ts'
import { type FirstOutcome, waitForAcceptance } from './first-acceptance.ts'
import type { EnrolmentAnswer, OwnEntryStore } from './own-entry.ts'
import { requestDirectory } from './requests.ts'
import { encodeOwnKeyRecord } from './sealing-key.ts'

/**
 * How long the first `connect()` waits for the edge. After that it resolves, and a refusal closes
 * the client instead.
 */
const ENROL_WAIT_MS = 10_000

interface EnrollerOptions {
  readonly host: FeatureHost
  /** Keeps the directory's entry for our own user. */
  readonly ownEntryStore: OwnEntryStore
  deviceId(): Promise<PeerId>
  deviceCredentials(): Promise<DeviceCredentials>
  onBackgroundFailure(error: WaypostError): void
}

export class Enroller {
  readonly #options: EnrollerOptions
  readonly #host: FeatureHost
  readonly #ownEntryStore: OwnEntryStore
  /** The edges that have ever accepted us, even if a later attempt has failed. */
  readonly #enrolledEdges = new WeakSet<EdgeAccess>()
  /**
   * Each edge has one `EdgeEnrolment`. It keeps the attempt that is under way or has succeeded
   * (`hasAttempt`), and reuses it instead of asking the edge again. It forgets a failed attempt.
   */
  readonly #enrolmentAt = oncePer(
    (edge: EdgeAccess) =>
      new EdgeEnrolment({
        enrol: (options) => this.#enrol(edge, options),
        onBackgroundFailure: this.#options.onBackgroundFailure,
        signal: this.#host.signal,
      }),
  )

  constructor(options: EnrollerOptions) {
    this.#options = options
    this.#host = options.host
    this.#ownEntryStore = options.ownEntryStore
  }

  /**
   * `connect()` waits for this method, which in turn waits for an edge only on the device's first
   * connection, or when the identity is being replaced.
   */
  async start(): Promise<void> {
    const { replaceOption, hasToken } = getAccount(this.#host)
    checkOptions('connect: replace', replaceOption, ['identity', 'note'])

    const { hasEnrolledBefore } = await this.#ownEntryStore.load()
    this.#watchEdges()

    if (replaceOption !== undefined) {
      await this.#waitForReplacement()
    } else if (hasToken && !hasEnrolledBefore) {
      await this.#waitForFirstAnswer()
    }
  }

  /**
   * Enrols now unless the directory lists our user, and rejects with the edge's refusal. We use a
   * new token, because the application may have granted more since the last attempt.
   */
  async enrolUnlessListed(): Promise<void> {
    if (!this.#isListed) {
      const enrolment = this.#enrolmentAt(this.#host.edge)
      enrolment.discardAttempt()
      await enrolment.getOrStartAttempt({ withNewToken: true })
    }
  }

  /** True once we have the directory's entry for our user. */
  get #isListed(): boolean {
    return this.#ownEntryStore.entry !== undefined
  }

  get #enrolments(): EdgeEnrolment[] {
    return getEdges(this.#host).configured.map((edge) => this.#enrolmentAt(edge))
  }

  #watchEdges(): void {
    const edges = getEdges(this.#host)

    edges.on('online', (isOnline) => {
      if (isOnline) {
        this.#enrolAtRemainingEdges()
      }
    })

    // A client that uses mail learns from its mailbox when it has lost its access.
    if (!hasFeature(this.#host, 'mail')) {
      edges.on('accessInDoubt', () => this.#recheckAccess())
    }
  }

  /**
   * Rejects only with a refusal that must fail `connect()`. After a timeout or any other failure we
   * carry on, because the enrolment is retried once the client is online.
   */
  async #waitForFirstAnswer(): Promise<void> {
    const ignoreTimeout = () => {}
    await withDeadline(this.#enrolAtAnyEdge(), ENROL_WAIT_MS, ignoreTimeout)
    this.#retryAttemptsIfTheyFail()
  }

  /** A replacement must not seem to have succeeded when it has not, so an edge has to accept it. */
  async #waitForReplacement(): Promise<void> {
    const outcome = await this.#enrolAtAnyEdge()
    if (outcome.kind === 'allFailed') {
      throw outcome.firstError
    }

    if (!this.#isListed) {
      const message = '`replace` needs a closed edge, and a token with a `userId`'
      throw new WaypostError('not-allowed', message)
    }

    this.#retryAttemptsIfTheyFail()
  }

  #enrolAtAnyEdge(): Promise<FirstOutcome> {
    const attempts = this.#enrolments.map((each) => each.getOrStartAttempt({ withNewToken: false }))
    return waitForAcceptance(attempts)
  }

  /** Starts no new attempt. It adds retries to those that are still under way, should they fail. */
  #retryAttemptsIfTheyFail(): void {
    for (const enrolment of this.#enrolments.filter(({ hasAttempt }) => hasAttempt)) {
      enrolment.enrolInBackground()
    }
  }

  /** Starts an attempt at each edge where none is under way or has succeeded. */
  #enrolAtRemainingEdges(): void {
    for (const enrolment of this.#enrolments.filter(({ hasAttempt }) => !hasAttempt)) {
      enrolment.enrolInBackground()
    }
  }

  /** Enrols again, to find out whether this device has been removed or its identity replaced. */
  #recheckAccess(): void {
    if (!this.#isListed) {
      return
    }

    for (const enrolment of this.#enrolments) {
      enrolment.discardAttempt()
      enrolment.enrolInBackground()
    }
  }

  /** Makes one attempt at this edge. If the edge may have missed a replacement, it tries twice. */
  async #enrol(edge: EdgeAccess, options: AttemptOptions): Promise<void> {
    try {
      await this.#sendRequest(edge, options)
    } catch (error) {
      const others = getEdges(this.#host).configured.filter((other) => other !== edge)
      const mayHaveMissedReplacement =
        isOtherIdentityEnrolled(error as WaypostError) && others.length > 0
      if (!mayHaveMissedReplacement) {
        throw error
      }

      // This edge has another identity for our user, which may since have been replaced elsewhere.
      // Enrolling at the other edges tells us the user's earlier identities, which we then send.
      await Promise.allSettled(others.map((other) => this.#sendRequest(other)))
      await this.#sendRequest(edge)
    }
  }

  async #sendRequest(edge: EdgeAccess, { withNewToken = false } = {}): Promise<void> {
    const { replaceOption, hasToken } = getAccount(this.#host)

    // We replace the identity only once at each edge. Doing so again could undo a later replacement
    // by another device.
    const replacement = this.#enrolledEdges.has(edge) ? undefined : replaceOption

    // An edge that admits everyone has no directory.
    if (!hasToken && (await edge.info())?.checksAccess === false) {
      return
    }

    const body: EnrolRequest = {
      device: await this.#options.deviceId(),
      keys: await encodeOwnKeyRecord(this.#host),
      // `any` replaces whichever identity the user has. Otherwise we pass on the replacements that
      // we know of, in case this edge has missed one.
      replaces: replacement?.identity ? 'any' : (this.#ownEntryStore.entry?.previousIds ?? []),
      note: replacement?.note ? toBase64url(replacement.note) : this.#ownEntryStore.entry?.note,
    }

    const headers = deviceHeaders(await this.#options.deviceCredentials())
    const init = { method: 'PUT', headers, body: JSON.stringify(body), withNewToken }

    const { user } = await requestDirectory<EnrolmentAnswer>(edge, 'v1/users/me', init)
    if (user !== undefined) {
      this.#ownEntryStore.accept(user)
    }

    this.#enrolledEdges.add(edge)
    await this.#ownEntryStore.storeEnrolment()
  }
}
