// *Enrols* this client in the user directory of each of its edges. That records the device, and
// which user its identity belongs to.
//
// The first start on a device waits for the enrolment, so that a device with the wrong
// identity fails before the application shows empty documents. Later ones rely on storage, and
// the enrolment is confirmed in the background once the client is online.
//
// This file decides when to enrol, and what the start waits for. edge-enrolment.ts retries at one
// edge, and enrolment-requests.ts makes the requests.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { checkOptions, type EdgeAccess, type FeatureHost, oncePer } from '../core/index.ts'
import { getAccount, getEdges, hasFeature } from '../core/internals.ts'
import { EdgeEnrolment } from './edge-enrolment.ts'
import { type EnrolmentRequestOptions, EnrolmentRequests } from './enrolment-requests.ts'
import { type FirstOutcome, waitForAcceptance } from './first-acceptance.ts'
import type { OwnEntryStore } from './own-entry.ts'

/**
 * How long the first start waits for the edge. After that the client is ready, and a refusal
 * closes it later.
 */
const ENROL_WAIT_MS = 10_000

interface EnrollerOptions extends EnrolmentRequestOptions {
  onBackgroundFailure(error: WaypostError): void
}

export class Enroller {
  readonly #options: EnrollerOptions
  readonly #host: FeatureHost
  readonly #ownEntryStore: OwnEntryStore
  readonly #requests: EnrolmentRequests
  /**
   * Each edge has one `EdgeEnrolment`. It keeps the attempt that is under way or has succeeded
   * (`hasAttempt`), and reuses it instead of asking the edge again. It forgets a failed attempt.
   */
  readonly #enrolmentAt = oncePer(
    (edge: EdgeAccess) =>
      new EdgeEnrolment({
        enrol: (options) => this.#requests.enrol(edge, options),
        onBackgroundFailure: this.#options.onBackgroundFailure,
        signal: this.#host.signal,
      }),
  )

  constructor(options: EnrollerOptions) {
    this.#options = options
    this.#host = options.host
    this.#ownEntryStore = options.ownEntryStore
    this.#requests = new EnrolmentRequests(options)
  }

  /**
   * The client's start waits for this method, which in turn waits for an edge only on the device's
   * first connection, or when the identity is being replaced.
   */
  async start(): Promise<void> {
    const { replaceOption, hasToken } = getAccount(this.#host)
    checkOptions('createClient: replace', replaceOption, ['identity', 'note'])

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
    edges.on('accessInDoubt', () => {
      if (!hasFeature(this.#host, 'mail')) {
        this.#recheckAccess()
      }
    })
  }

  /**
   * Rejects only with a refusal that must fail the start. After a timeout or any other failure we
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
}
