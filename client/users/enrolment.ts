// Enrols this client in the user directory of each of its edges. That records the device, and which
// user its identity belongs to.
//
// The first `connect()` on a device waits for the enrolment, so that a device with the wrong
// identity fails before the application shows empty documents. Later ones resolve from storage, and
// the enrolment is confirmed in the background once the client is online.
//
// An *attempt* is one enrolment at one edge. Everyone who needs it shares the same attempt, which
// is forgotten if it fails, so that the next caller starts another.
//
// A *replacement* gives the user a new identity in place of the old one (`connect({ replace })`). A
// *closed* edge requires the application's permission, and an *open* one admits every peer.

import { type DeviceCredentials, deviceHeaders } from '../../protocol/core/access/device-key.ts'
import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import type { EnrolRequest, UserEntry } from '../../protocol/users/directory.ts'
import { checkOptions, type EdgeAccess, type FeatureHost } from '../core/index.ts'
import { DEVICE_REMOVED_KEY, getAccount, getEdges, hasFeature } from '../core/internals.ts'
import type { Pins } from './pins.ts'
import { request } from './requests.ts'
import { publishedKeys } from './sealing-key.ts'

/**
 * How long the first `connect()` waits for the edge. After that it resolves, and a refusal closes
 * the client instead.
 */
const ENROL_WAIT_MS = 10_000

const RETRY_MS = 1_000
const RETRY_MAX_MS = 60_000

/** What the directory has recorded about this client's own user. */
type OwnEntry = Omit<UserEntry, 'tokensFromMs'>

/**
 * The edge's answer to an enrolment. `user` is absent on an open edge, or if the token names no
 * user.
 */
interface Enrolment {
  readonly user?: OwnEntry
}

/** What enrolling needs from users.ts. */
interface UsersPort {
  /** The keys that this device has recorded for users, including its own. */
  readonly pins: Pins
  deviceId(): Promise<PeerId>
  deviceCredentials(): Promise<DeviceCredentials>
  closeIfFatal(error: unknown): void
}

export class Enroller {
  readonly #host: FeatureHost
  readonly #users: UsersPort
  #user: OwnEntry | undefined
  /** Each edge's attempt, if it is under way or has succeeded. A failed attempt is removed. */
  readonly #attempts = new Map<EdgeAccess, Promise<void>>()
  /** The edges that have ever accepted us, even if a later attempt has failed. */
  readonly #enrolledEdges = new WeakSet<EdgeAccess>()
  /** The timer for each edge's next attempt in the background. */
  readonly #retryTimers = new Map<EdgeAccess, ReturnType<typeof setTimeout>>()

  constructor(host: FeatureHost, users: UsersPort) {
    this.#host = host
    this.#users = users
  }

  /** This client's own entry in the directory, once it has one. */
  get user(): OwnEntry | undefined {
    return this.#user
  }

  cancelRetries(): void {
    this.#retryTimers.forEach(clearTimeout)
  }

  /**
   * Reads the stored enrolment. `connect()` waits for this method, which in turn waits for an edge
   * only on the device's first connection, or when the identity is being replaced.
   */
  async start(): Promise<void> {
    const account = getAccount(this.#host)
    const edges = getEdges(this.#host)
    checkOptions('connect: replace', account.replaceOption, ['identity', 'note'])

    const [isRemoved, stored] = await Promise.all([
      this.#read(DEVICE_REMOVED_KEY),
      this.#read<Enrolment>('enrolment'),
      this.#users.pins.open(),
    ])

    if (isRemoved && account.login === undefined) {
      throw identityError('device-removed', 'this device has been removed')
    }

    if (account.login !== undefined) {
      this.#users.pins.setOwnUser({ userId: account.login.userId, previousIds: [] })
    }

    this.#setOwnUser(stored?.user)

    edges.on('online', (isOnline) => {
      if (isOnline) {
        this.#enrolAtRemainingEdges()
      }
    })

    if (!hasFeature(this.#host, 'mail')) {
      edges.on('accessInDoubt', () => this.#recheckAccess())
    }

    const isFirstConnect = stored === undefined && account.hasToken
    if (isFirstConnect || account.replaceOption !== undefined) {
      await this.#waitForFirstAnswer()
    }
  }

  /** Enrols now if that has not succeeded yet, and rejects with the edge's refusal. */
  async requireEnrolment(): Promise<void> {
    if (this.#user === undefined) {
      const { edge } = this.#host
      this.#attempts.delete(edge)
      await this.#getOrStartAttempt(edge, { withNewToken: true })
    }
  }

  async #waitForFirstAnswer(): Promise<void> {
    const edges = getEdges(this.#host)
    const attempts = edges.configured.map((edge) =>
      this.#getOrStartAttempt(edge, { withNewToken: false }),
    )

    if (getAccount(this.#host).replaceOption) {
      await this.#requireReplacement(attempts)
    } else {
      // We can do without an answer, because the enrolment is retried once the client is online.
      await withDeadline(waitForAcceptance(attempts), ENROL_WAIT_MS, () => 'unanswered')
    }

    // Some attempts may still be under way, and must be retried if they fail.
    for (const edge of edges.configured) {
      if (this.#attempts.has(edge)) {
        this.#enrolInBackground(edge)
      }
    }
  }

  /** A replacement must not seem to have succeeded when it has not, so an edge has to accept it. */
  async #requireReplacement(attempts: readonly Promise<void>[]): Promise<void> {
    if ((await waitForAcceptance(attempts)) === 'unanswered') {
      await attempts[0] // This rejects with the failure at the preferred edge.
    }

    if (this.#user === undefined) {
      const message = '`replace` needs a closed edge, and a token with a `userId`'
      throw new WaypostError('not-allowed', message)
    }
  }

  #enrolAtRemainingEdges(): void {
    for (const edge of getEdges(this.#host).configured) {
      if (!this.#attempts.has(edge)) {
        this.#enrolInBackground(edge)
      }
    }
  }

  /**
   * Enrols again, to find out whether this device has been removed or its identity replaced. A
   * client that uses mail does not need this, because its mailbox is told.
   */
  #recheckAccess(): void {
    if (this.#user === undefined) {
      return
    }

    for (const edge of getEdges(this.#host).configured) {
      this.#attempts.delete(edge)
      this.#enrolInBackground(edge)
    }
  }

  /** Enrols in the background, and retries until that succeeds or is refused for good. */
  #enrolInBackground(edge: EdgeAccess, failures = 0): void {
    const { signal, report } = this.#host
    this.#getOrStartAttempt(edge, { withNewToken: failures > 0 }).catch((error) => {
      this.#users.closeIfFatal(error)
      report.failure('enrolling')(error)

      if (signal.aborted || error.code === 'not-allowed') {
        return
      }

      clearTimeout(this.#retryTimers.get(edge))

      const delayMs = backoffMs(failures, RETRY_MS, RETRY_MAX_MS)
      const timer = setTimeout(() => this.#enrolInBackground(edge, failures + 1), delayMs)
      this.#retryTimers.set(edge, timer)
    })
  }

  /** Starts an enrolment, unless one has succeeded or is under way at this edge. */
  #getOrStartAttempt(edge: EdgeAccess, options: { readonly withNewToken: boolean }): Promise<void> {
    const attempt =
      this.#attempts.get(edge) ??
      this.#sendRequest(edge, options).catch((error) => this.#retryAfterOtherEdges(edge, error))
    this.#attempts.set(edge, attempt)
    attempt.catch(() => this.#attempts.delete(edge))

    return attempt
  }

  /**
   * An edge that has missed a replacement reports a conflict with the user's old identity.
   * Enrolling at the other edges tells us the earlier identities, which our retry then names.
   */
  async #retryAfterOtherEdges(edge: EdgeAccess, error: WaypostError): Promise<void> {
    const others = getEdges(this.#host).configured.filter((other) => other !== edge)
    if (!hasEdgeCode(error, 'identity-conflict') || others.length === 0) {
      throw error
    }

    await Promise.allSettled(others.map((other) => this.#sendRequest(other)))
    await this.#sendRequest(edge)
  }

  async #sendRequest(edge: EdgeAccess, { withNewToken = false } = {}): Promise<void> {
    const account = getAccount(this.#host)

    // We replace the identity only once at each edge. Doing so again could undo a later replacement
    // by another device.
    const replace = this.#enrolledEdges.has(edge) ? undefined : account.replaceOption

    // An open edge has no directory.
    if (!account.hasToken) {
      const info = await edge.info()
      if (info?.checksAccess === false) {
        return
      }
    }

    const body: EnrolRequest = {
      device: await this.#users.deviceId(),
      keys: await publishedKeys(this.#host),
      replaces: replace?.identity ? 'any' : (this.#user?.previousIds ?? []),
      note: replace?.note ? toBase64url(replace.note) : this.#user?.note,
    }

    const headers = deviceHeaders(await this.#users.deviceCredentials())
    const init = { method: 'PUT', headers, body: JSON.stringify(body), withNewToken }

    const { user } = await request<Enrolment>(edge, 'v1/users/me', init)
    if (user !== undefined) {
      this.#acceptEntry(user)
    }

    this.#enrolledEdges.add(edge)
    await this.#write('enrolment', { user: this.#user })
  }

  /** Takes over the entry that an edge has returned for our user. */
  #acceptEntry(user: OwnEntry): void {
    this.#checkOwnUser(user.userId)

    // An edge that has missed a replacement knows fewer identities than we do.
    const knownReplacements = this.#user?.previousIds.length ?? 0
    if (user.previousIds.length >= knownReplacements) {
      this.#setOwnUser(user)
    }
  }

  /**
   * Checks the user id that the edge has given this identity. It must be the one that we already
   * know. If we know none yet, it must not belong to a user whose key this device has verified.
   * A malicious edge could otherwise get around the keys that this device has recorded for users.
   */
  #checkOwnUser(userId: string): void {
    const expectedUserId = this.#user?.userId ?? getAccount(this.#host).login?.userId
    const isVerifiedUser = this.#users.pins.table.get(userId)?.isVerified === true
    const isAcceptable = expectedUserId === undefined ? !isVerifiedUser : expectedUserId === userId
    if (!isAcceptable) {
      throw new WaypostError('identity-conflict', `this identity is not that of '${userId}'`, {
        hint: "Name the identity after the user's id, and give each user another secret.",
      })
    }
  }

  #setOwnUser(user: OwnEntry | undefined): void {
    this.#user = user
    getAccount(this.#host).setUserId(user?.userId)

    if (user !== undefined) {
      this.#users.pins.setOwnUser(user)
    }
  }

  /** Stores that this device has been removed, so that it does not start again. */
  storeRemoval(): Promise<void> {
    return this.#write(DEVICE_REMOVED_KEY, true)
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
 * True if the edge has refused with this code of its own, which `request` keeps as the `cause`. The
 * error's `code` is too coarse for that, because several of the edge's codes share one.
 */
function hasEdgeCode(error: WaypostError, edgeCode: string): boolean {
  return error.cause === edgeCode
}

/**
 * True for the refusals after which this client must not go on. An error's `reason`, if it has one,
 * is more exact than its `code`.
 */
export function isFatal(error: unknown): error is WaypostError {
  const fatalCodes = [
    'identity-conflict',
    'identity-replaced',
    'device-removed',
    'too-many-devices',
  ]
  return error instanceof WaypostError && fatalCodes.includes(error.reason ?? error.code)
}

/**
 * Waits until one edge has accepted us, so that an application can start while another is down.
 * Rejects if an edge first refuses us for good. The result is `unanswered` if every attempt has
 * failed for a reason that may pass.
 */
function waitForAcceptance(attempts: readonly Promise<void>[]): Promise<'accepted' | 'unanswered'> {
  return new Promise((resolve, reject) => {
    const rejectIfFinal = (error: WaypostError) => {
      if (hasEdgeCode(error, 'token-stale') || isFatal(error)) {
        reject(error)
      }
    }

    const outcomes = attempts.map((attempt) =>
      attempt.then(() => resolve('accepted'), rejectIfFinal),
    )
    void Promise.all(outcomes).then(() => resolve('unanswered'))
  })
}
