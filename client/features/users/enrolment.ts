// Enrols this client in the user directory of each of its edges, and keeps what the directory has
// told it about itself: its user's entry, and whether this device has been removed. Both are
// stored, so that the client can start offline.
//
// The first start on a device waits for the enrolment, so that a device with the wrong identity
// fails before the application shows empty documents. Later ones rely on storage, and the enrolment
// is confirmed in the background once the client is online.

import { deviceHeaders } from '../../../protocol/core/access/device-key.ts'
import { backoffMs } from '../../../protocol/core/base/backoff.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import type { EnrolRequest, UserEntry } from '../../../protocol/features/users/directory.ts'
import {
  checkOptions,
  DEVICE_REMOVED_KEY,
  type EdgeAccess,
  type FeatureHost,
  getAccount,
  getClientEarly,
  getEdges,
  oncePer,
} from '../../host/index.ts'
import { requestDirectory } from './requests.ts'
import { encodeOwnKeyRecord } from './sealing-key.ts'
import type { Users } from './users.ts'

/**
 * How long the first start waits for the edge. After that the client is ready, and a refusal
 * closes it later.
 */
const ENROL_WAIT_MS = 10_000

const ENROLMENT_KEY = 'enrolment'

export type OwnEntry = Omit<UserEntry, 'tokensFromMs'>

/** The edge's answer when a device enters the directory. It lacks `user` for a guest. */
export interface EnrolmentAnswer {
  readonly user?: OwnEntry
}

export type FirstOutcome =
  | { readonly kind: 'accepted' }
  /** `firstError` is the failure at the preferred edge. */
  | { readonly kind: 'allFailed'; readonly firstError: unknown }

export class Enroller {
  readonly #host: FeatureHost
  readonly #users: Users
  readonly #enrolmentAt = oncePer(
    (edge: EdgeAccess) =>
      new EdgeEnrolment({
        enrol: (options) => this.#enrol(edge, options),
        onBackgroundFailure: (error) => {
          this.#users.closeIfFatal(error)
          this.#host.report.failure('enrolling')(error)
        },
        signal: this.#host.signal,
      }),
  )

  /** The edges that have ever accepted us, even if a later attempt has failed. */
  readonly #enrolledEdges = new WeakSet<EdgeAccess>()

  #entry: OwnEntry | undefined

  constructor(host: FeatureHost, users: Users) {
    this.#host = host
    this.#users = users
  }

  /**
   * The client's start waits for this method, which in turn waits for an edge only on the device's
   * first connection, or when the identity is being replaced.
   */
  async start(): Promise<void> {
    const { replaceOption, hasToken } = getAccount(this.#host)
    checkOptions('createClient: replace', replaceOption, ['identity', 'note'])

    const { hasEnrolledBefore } = await this.#load()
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
    return this.#entry !== undefined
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
      if (!getClientEarly(this.#host.waypost, 'users').enabledFeatures.has('mail')) {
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

  // ---- the requests -----------------------------------------------------------------------------

  /** Makes one attempt at this edge. If the edge may have missed a replacement, it tries twice. */
  async #enrol(edge: EdgeAccess, options: AttemptOptions): Promise<void> {
    try {
      await this.#sendRequest(edge, options)
    } catch (error) {
      const others = getEdges(this.#host).configured.filter((other) => other !== edge)
      const mayHaveMissedReplacement =
        hasEdgeCode(error as WaypostError, 'identity-conflict') && others.length > 0
      if (!mayHaveMissedReplacement) {
        throw error
      }

      // This edge has another identity for our user, which may since have been replaced elsewhere.
      // Enrolling at the other edges tells us the user's earlier identities, which we then send.
      await Promise.allSettled(others.map((other) => this.#sendRequest(other)))
      await this.#sendRequest(edge)
    }
  }

  /**
   * The option `replace: { identity: true }` enrols our identity in place of the user's old one.
   * With `replace: { note }`, it also leaves some bytes at the edge for the user's other devices.
   */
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
      device: await this.#users.deviceId(),
      keys: await encodeOwnKeyRecord(this.#host),
      // `any` replaces whichever identity the user has. Otherwise we pass on the replacements that
      // we know of, in case this edge has missed one.
      replaces: replacement?.identity ? 'any' : (this.#entry?.previousIds ?? []),
      note: replacement?.note ? toBase64url(replacement.note) : this.#entry?.note,
    }

    const headers = deviceHeaders(await this.#users.deviceCredentials())

    // Later visits enrol while their sockets open, and then share one request for a pass with them.
    const obtainsPass = hasToken && !this.#isListed
    const init = { method: 'PUT', headers, body: JSON.stringify(body), withNewToken, obtainsPass }

    const { user } = await requestDirectory<EnrolmentAnswer>(edge, 'v1/users/me', init)
    if (user !== undefined) {
      this.#acceptEntry(user)
    }

    this.#enrolledEdges.add(edge)
    await this.#write(ENROLMENT_KEY, { user: this.#entry })
  }

  // ---- our own entry ----------------------------------------------------------------------------

  get entry(): OwnEntry | undefined {
    return this.#entry
  }

  /** Reads the stored entry and the pins. Rejects if this device has been removed. */
  async #load(): Promise<{ readonly hasEnrolledBefore: boolean }> {
    const [isRemoved, stored] = await Promise.all([
      this.#read(DEVICE_REMOVED_KEY),
      this.#read<EnrolmentAnswer>(ENROLMENT_KEY),
      this.#users.pins.open(),
    ])

    // A removed device can be admitted again by logging in. So the stored removal stops only a
    // client that has no login.
    const { login } = getAccount(this.#host)
    if (login !== undefined) {
      this.#users.pins.setOwnUser({ userId: login.userId, previousIds: [] })
    } else if (isRemoved) {
      throw identityError('device-removed', 'this device has been removed')
    }

    this.#setEntry(stored?.user)
    return { hasEnrolledBefore: stored !== undefined }
  }

  /** Takes over the entry that an edge has returned. Throws if it names the wrong user. */
  #acceptEntry(entry: OwnEntry): void {
    this.#checkUserId(entry.userId)

    // `previousIds` lists the identities that the user has replaced. If an edge lists fewer than we
    // know of, its entry is outdated.
    const knownReplacements = this.#entry?.previousIds.length ?? 0
    if (entry.previousIds.length >= knownReplacements) {
      this.#setEntry(entry)
    }
  }

  /** Stores that this device has been removed, so that it does not open the user's data again. */
  storeRemoval(): Promise<void> {
    return this.#write(DEVICE_REMOVED_KEY, true)
  }

  /**
   * Throws if the edge names another user than the one that we know we are. If we do not know yet,
   * throws if it names a user whose key we have verified, because a malicious edge could get around
   * that user's pin by claiming that we are that user.
   */
  #checkUserId(userId: string): void {
    const expectedUserId = this.#entry?.userId ?? getAccount(this.#host).login?.userId
    const isVerifiedUser = this.#users.pins.table.get(userId)?.isVerified === true
    const isConflict = expectedUserId === undefined ? isVerifiedUser : userId !== expectedUserId
    if (isConflict) {
      throw new WaypostError('identity-conflict', `this identity is not that of '${userId}'`, {
        hint: "Name the identity after the user's id, and give each user another secret.",
      })
    }
  }

  #setEntry(entry: OwnEntry | undefined): void {
    this.#entry = entry
    getAccount(this.#host).setUserId(entry?.userId)

    if (entry !== undefined) {
      this.#users.pins.setOwnUser(entry)
    }
  }

  async #read<Value>(key: string): Promise<Value | undefined> {
    const bytes = await this.#host.storage.get(key)
    return bytes && JSON.parse(new TextDecoder().decode(bytes))
  }

  #write(key: string, value: unknown): Promise<void> {
    return this.#host.storage.commit(new Map([[key, utf8(JSON.stringify(value))]]))
  }
}

/**
 * Waits until one edge has accepted us, so that an application can start while another is down.
 * Rejects at once if an edge first gives a refusal that must fail the start.
 */
function waitForAcceptance(attempts: readonly Promise<void>[]): Promise<FirstOutcome> {
  const outcome = Promise.withResolvers<FirstOutcome>()

  const onAccepted = () => outcome.resolve({ kind: 'accepted' })
  const onFailed = (error: WaypostError) => {
    if (mustCloseClient(error) || hasEdgeCode(error, 'token-stale')) {
      outcome.reject(error)
    }

    return error
  }

  // Once all attempts have ended, the outcome is still open only if none was accepted. In that case
  // every result is an error. Otherwise, this second `resolve` does nothing.
  const results = Promise.all(attempts.map((attempt) => attempt.then(onAccepted, onFailed)))
  void results.then(([firstError]) => outcome.resolve({ kind: 'allFailed', firstError }))

  return outcome.promise
}

// ---- the attempts at one edge -------------------------------------------------------------------

const RETRY_MS = 1_000
const RETRY_MAX_MS = 60_000

export interface AttemptOptions {
  /** Asks the application for a new token, because the edge accepts only a recent one. */
  readonly withNewToken: boolean
}

interface EdgeEnrolmentOptions {
  /** Makes one attempt. */
  enrol(options: AttemptOptions): Promise<void>
  onBackgroundFailure(error: WaypostError): void
  /** Aborts when the client closes. */
  readonly signal: AbortSignal
}

/** All callers share the same attempt, unless it has failed or someone has discarded it. */
export class EdgeEnrolment {
  readonly #options: EdgeEnrolmentOptions
  /** The attempt that is under way or has succeeded. */
  #attempt: Promise<void> | undefined
  #retryTimer: ReturnType<typeof setTimeout> | undefined

  constructor(options: EdgeEnrolmentOptions) {
    this.#options = options
    options.signal.addEventListener('abort', () => clearTimeout(this.#retryTimer))
  }

  /** True if an attempt is under way or has succeeded. */
  get hasAttempt(): boolean {
    return this.#attempt !== undefined
  }

  /** Makes the next caller ask the edge again. */
  discardAttempt(): void {
    this.#attempt = undefined
  }

  getOrStartAttempt(options: AttemptOptions): Promise<void> {
    if (this.#attempt !== undefined) {
      return this.#attempt
    }

    const attempt = this.#options.enrol(options)
    this.#attempt = attempt

    // The callers handle the error. If this attempt was discarded, its successor must stay.
    attempt.catch(() => {
      if (this.#attempt === attempt) {
        this.discardAttempt()
      }
    })

    return attempt
  }

  /** Follows the current attempt or starts one, and retries with backoff while that can help. */
  enrolInBackground(failures = 0): void {
    const { signal, onBackgroundFailure } = this.#options

    this.getOrStartAttempt({ withNewToken: failures > 0 }).catch((error) => {
      onBackgroundFailure(error)

      // If the token is at fault, waiting cannot help. The next connection tries again.
      if (!signal.aborted && error.code !== 'not-allowed') {
        const delayMs = backoffMs(failures, RETRY_MS, RETRY_MAX_MS)
        clearTimeout(this.#retryTimer)
        this.#retryTimer = setTimeout(() => this.enrolInBackground(failures + 1), delayMs)
      }
    })
  }
}

// ---- what a failure means -----------------------------------------------------------------------

const FATAL_REASONS = [
  'identity-conflict',
  'identity-replaced',
  'device-removed',
  'too-many-devices',
]

/**
 * True if the edge will not admit this identity or device, so that the client must close. An
 * error's `reason`, if it has one, is more exact than its `code`.
 */
export function mustCloseClient(error: unknown): error is WaypostError {
  return error instanceof WaypostError && FATAL_REASONS.includes(error.reason ?? error.code)
}

/** Several of the edge's codes share one `code`, so requests.ts keeps the original as `cause`. */
function hasEdgeCode(error: WaypostError, edgeCode: string): boolean {
  return error.cause === edgeCode
}
