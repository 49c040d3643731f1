// Enrols this client in the user directory of each of its edges, and looks up other users.
//
// The first `connect()` on a device waits for the enrolment, so that a device with the wrong
// identity fails before the application shows empty documents. Later ones resolve from storage, and
// the enrolment is confirmed in the background once the client is online.

import { type DeviceCredentials, deviceHeaders } from '../../protocol/core/access/device-key.ts'
import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { PEER_ID_BYTES, type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import type { EnrolRequest, UserEntry, UserRecord } from '../../protocol/users/directory.ts'
import type { Pin } from '../../protocol/users/pins.ts'
import {
  checkOptions,
  type EdgeAccess,
  type FeatureHost,
  Listeners,
  type To,
  withLock,
} from '../core/index.ts'
import { extendCore, getAccount, getEdges, hasFeature } from '../core/internals.ts'
import { Lookups, type Sender } from './lookups.ts'
import { keyChangedError, Pins } from './pins.ts'
import { request } from './requests.ts'
import { publishedKeys } from './sealing-key.ts'

/**
 * How long the first `connect()` waits for the edge. After that it resolves, and a refusal closes
 * the client instead.
 */
const ENROL_WAIT_MS = 10_000
const RETRY_MS = 1_000
const RETRY_MAX_MS = 60_000

/**
 * The edge's answer to an enrolment. `user` is absent on an open edge, or if the token names no
 * user.
 */
interface Enrolment {
  readonly user?: Omit<UserEntry, 'tokensFromMs'>
}

/** A device has taken over the mailbox of another, as reported by `onDeviceReplaced()`. */
export interface DeviceReplacement {
  /** The device that gets no more mail until it connects again. */
  readonly device: { readonly id: string; readonly name: string }
  /** The device that has taken its place. */
  readonly by: { readonly id: string; readonly name: string }
  readonly at: Date
}

interface UsersEvents {
  deviceReplaced(replacement: DeviceReplacement): void
}

export class Users {
  readonly events = new Listeners<UsersEvents>('users', ['deviceReplaced'])
  /** Resolves when `connect()` may, and rejects if it must. */
  readonly ready: Promise<void>
  readonly pins: Pins
  readonly #host: FeatureHost
  readonly #lookups: Lookups
  #user: Enrolment['user']
  /** The edges at which the enrolment has succeeded, or is under way. */
  readonly #enrolments = new Map<EdgeAccess, Promise<void>>()
  readonly #enrolledAt = new WeakSet<EdgeAccess>()
  readonly #retries = new Map<EdgeAccess, ReturnType<typeof setTimeout>>()
  #isRemovingSelf = false

  constructor(host: FeatureHost) {
    this.#host = host
    this.pins = new Pins(host)
    this.#lookups = new Lookups(host, this.pins)
    this.ready = host.self.isPersistent ? this.#start() : Promise.resolve()
    this.ready.catch(() => {}) // `connect()` reports the error.

    extendCore(host, {
      ready: this.ready,
      hasPredecessor: () => Boolean(this.#user?.previousIds.length),
      isImpostor: (userId, id) => {
        this.#lookups.noticeKey(userId, id)
        return this.pins.table.contradicts(userId, id)
      },
      checkKey: (to) => to && this.checkKey(to),
      userOfKey: (id) => this.pins.table.userOf(id),
      leave: async () => this.#user && this.removeDevice(await this.deviceId()),
    })

    host.signal.addEventListener('abort', () => this.#retries.forEach(clearTimeout))
  }

  get userId(): string | undefined {
    return this.#user?.userId
  }

  /** Resolves to this client's own entry, or to undefined if it has none yet. */
  async enrolment() {
    await this.ready
    const user = this.#user
    if (user === undefined) {
      return undefined
    }

    const note = user.note === undefined ? undefined : fromBase64url(user.note)
    return { ...user, note }
  }

  /** Enrols now if that has not succeeded yet, and rejects with the edge's refusal. */
  async requireEnrolment(): Promise<void> {
    await this.ready

    if (this.#user === undefined) {
      const { edge } = this.#host
      this.#enrolments.delete(edge)
      await this.#enrol(edge, { withNewToken: true })
    }
  }

  /**
   * Resolves to the id of this device, which is the hash of its key. All tabs of the identity share
   * it.
   */
  async deviceId(): Promise<PeerId> {
    const key = await this.#deviceKey()
    return peerIdText(await this.#host.suite.hash.sha256(key))
  }

  /** Resolves to what this device shows the edge to prove that a mailbox is its own. */
  async deviceCredentials(): Promise<DeviceCredentials> {
    return { id: await this.deviceId(), key: toBase64url(await this.#deviceKey()) }
  }

  /** This random secret is not included in backups, and the user's other devices never learn it. */
  async #deviceKey(): Promise<Uint8Array> {
    const { storage, suite } = this.#host
    const known = await storage.get('device')
    if (known !== undefined) {
      return known
    }

    return withLock(storage, 'device', async () => {
      const key = (await storage.get('device')) ?? suite.random(PEER_ID_BYTES)
      await storage.commit(new Map([['device', key]]))
      return key
    })
  }

  /**
   * Removes a device at all edges, and resolves to whether any of them had listed it. This client
   * stays open, even if it is that device.
   */
  async removeDevice(id: string): Promise<boolean> {
    const isSelf = id === (await this.deviceId())
    this.#isRemovingSelf ||= isSelf

    const path = isSelf ? `v1/devices/${id}?isSelf=1` : `v1/devices/${id}`
    const init = { method: 'DELETE', withNewToken: true }
    const { configured } = getEdges(this.#host)
    const removals = configured.map((edge) => request<{ wasListed: boolean }>(edge, path, init))

    // A failure is reported only after all edges have answered.
    await Promise.allSettled(removals)

    const answers = await Promise.all(removals).catch((error) => {
      this.#isRemovingSelf = false
      throw error
    })

    return answers.some(({ wasListed }) => wasListed)
  }

  /**
   * Closes the client if this error means that the edge will no longer admit its identity or
   * device.
   */
  closeIfFatal(error: unknown): void {
    if (isFatal(error) && !this.#isRemovingSelf) {
      void this.close(error)
    }
  }

  /**
   * Closes the client. A removal is stored, so that the device does not open the user's data again
   * while it is offline. With `auth` the login decides that, because a new one lets the device
   * back.
   */
  close(error: WaypostError): Promise<void> {
    if (error.reason === 'device-removed') {
      this.#write({ removed: true }).catch(this.#host.report.failure('storing the removal'))
    }

    return getAccount(this.#host).close(error)
  }

  /**
   * Resolves to the key to which a user's messages and documents go, and rejects with `key-changed`
   * if the user's new key awaits approval. With `isFresh`, the edge must answer.
   */
  async find(userId: string, options?: { isFresh?: boolean }): Promise<UserRecord> {
    const pin = await this.findPin(userId, options)
    if (pin.change !== undefined) {
      throw keyChangedError(userId)
    }

    return { userId, id: pin.id, previousIds: this.pins.table.formerKeysOf(pin) }
  }

  /** Like `find`, but for purposes that give the user nothing, and so need no approved key. */
  async findPin(userId: string, options?: { isFresh?: boolean }): Promise<Pin> {
    if (typeof userId !== 'string') {
      throw new TypeError('userId must be a string')
    }

    const pin = (await this.#lookups.byUser(userId, options)) ?? (await this.#addUser(userId))
    if (pin === undefined) {
      throw identityError('user-unknown', `the user '${userId}' has never connected`)
    }

    return pin
  }

  /** A server that derives its users' keys can publish them before a user's first login. */
  async #addUser(userId: string): Promise<Pin | undefined> {
    const { login } = getAccount(this.#host)
    if (!login?.hasServerSecret) {
      return undefined
    }

    await login.addUser(userId)
    return this.#lookups.byUser(userId, { isFresh: true })
  }

  /** Throws `key-changed` if this is a user, or a key of a user, whose new key awaits approval. */
  checkKey(to: To): void {
    const refusal = this.pins.refusalOf(to)
    if (refusal !== undefined) {
      throw refusal
    }
  }

  senderOf(peer: PeerId): Promise<Sender> {
    return this.#lookups.bySender(peer)
  }

  /** Resolves to the user whose pinned key this is, or to undefined if there is none. */
  async userIdOf(peer: string): Promise<string | undefined> {
    const holder = await this.#lookups.byKey(peer)
    return holder.kind === 'user' ? holder.userId : undefined
  }

  /** Resolves to the most recently seen device of a user's identity, according to the edge. */
  async lastDeviceOf(peer: string): Promise<string | undefined> {
    const path = `v1/users?peer=${peer}&withDevice=1`
    const { deviceId } = await request<{ deviceId?: string }>(this.#host.edge, path)
    return deviceId
  }

  // ---- enrolment --------------------------------------------------------------------------------

  async #start(): Promise<void> {
    const account = getAccount(this.#host)
    const edges = getEdges(this.#host)
    checkOptions('connect: replace', account.replace, ['identity', 'note'])

    const [isRemoved, stored] = await Promise.all([
      this.#read('removed'),
      this.#read<Enrolment>('enrolment'),
      this.pins.open(),
    ])

    if (isRemoved && account.login === undefined) {
      throw identityError('device-removed', 'this device has been removed')
    }

    if (account.login !== undefined) {
      this.pins.setOwnUser({ userId: account.login.userId, previousIds: [] })
    }

    this.#adopt(stored?.user)

    edges.on('online', (isOnline) => {
      if (isOnline) {
        this.#enrolAtRemainingEdges()
      }
    })

    if (!hasFeature(this.#host, 'mail')) {
      edges.on('accessInDoubt', () => this.#confirmAgain())
    }

    const isFirstConnect = stored === undefined && account.hasToken
    if (isFirstConnect || account.replace !== undefined) {
      await this.#enrolBeforeConnecting()
    }
  }

  async #enrolBeforeConnecting(): Promise<void> {
    const account = getAccount(this.#host)
    const edges = getEdges(this.#host)
    const attempts = edges.configured.map((edge) => this.#enrol(edge, { withNewToken: false }))

    // One edge is enough, so that an application can start while another one is down.
    const first = Promise.any(attempts.map((attempt) => attempt.catch(returnIfFinal)))
    const ignore = () => undefined

    // A replacement must not seem to have succeeded when it has not. Any other failure is retried
    // once the client is online.
    const refusal = account.replace
      ? await first.catch(() => attempts[0])
      : await withDeadline(first.catch(ignore), ENROL_WAIT_MS, ignore)
    if (refusal) {
      throw refusal
    }

    if (account.replace && this.#user === undefined) {
      const message = '`replace` needs a closed edge, and a token with a `userId`'
      throw new WaypostError('not-allowed', message)
    }

    // Some attempts may still be under way, and must be retried if they fail.
    for (const edge of edges.configured) {
      if (this.#enrolments.has(edge)) {
        this.#confirm(edge)
      }
    }
  }

  #enrolAtRemainingEdges(): void {
    for (const edge of getEdges(this.#host).configured) {
      if (!this.#enrolments.has(edge)) {
        this.#confirm(edge)
      }
    }
  }

  /**
   * A mailbox is told when its device has been removed or its identity replaced. A client without
   * one has to ask whether it may go on.
   */
  #confirmAgain(): void {
    if (this.#user === undefined) {
      return
    }

    for (const edge of getEdges(this.#host).configured) {
      this.#enrolments.delete(edge)
      this.#confirm(edge)
    }
  }

  /** Enrols in the background, and retries until that succeeds or is refused for good. */
  #confirm(edge: EdgeAccess, failures = 0): void {
    const { signal, report } = this.#host
    this.#enrol(edge, { withNewToken: failures > 0 }).catch((error) => {
      this.closeIfFatal(error)
      report.failure('enrolling')(error)

      if (signal.aborted || error.code === 'not-allowed') {
        return
      }

      clearTimeout(this.#retries.get(edge))

      const delayMs = backoffMs(failures, RETRY_MS, RETRY_MAX_MS)
      const timer = setTimeout(() => this.#confirm(edge, failures + 1), delayMs)
      this.#retries.set(edge, timer)
    })
  }

  /** Starts an enrolment, unless one has succeeded or is under way at this edge. */
  #enrol(edge: EdgeAccess, options: { readonly withNewToken: boolean }): Promise<void> {
    const attempt =
      this.#enrolments.get(edge) ??
      this.#enrolAt(edge, options).catch((error) => this.#catchUp(edge, error))
    this.#enrolments.set(edge, attempt)
    attempt.catch(() => this.#enrolments.delete(edge))

    return attempt
  }

  /**
   * An edge that has missed a replacement reports a conflict. It accepts the identity once another
   * edge has told us whom it replaced.
   */
  async #catchUp(edge: EdgeAccess, error: WaypostError): Promise<void> {
    const others = getEdges(this.#host).configured.filter((other) => other !== edge)
    if (error.cause !== 'identity-conflict' || others.length === 0) {
      throw error
    }

    await Promise.allSettled(others.map((other) => this.#enrolAt(other)))
    await this.#enrolAt(edge)
  }

  async #enrolAt(edge: EdgeAccess, { withNewToken = false } = {}): Promise<void> {
    const { hasToken } = getAccount(this.#host)

    // Replacing again could undo a later replacement by another device.
    const replace = this.#enrolledAt.has(edge) ? undefined : getAccount(this.#host).replace

    // An open edge has no directory.
    if (!hasToken) {
      const info = await edge.info()
      if (info?.isClosed === false) {
        return
      }
    }

    const body: EnrolRequest = {
      device: await this.deviceId(),
      keys: await publishedKeys(this.#host),
      replaces: replace?.identity ? 'any' : (this.#user?.previousIds ?? []),
      note: replace?.note ? toBase64url(replace.note) : this.#user?.note,
    }

    const headers = deviceHeaders(await this.deviceCredentials())
    const init = { method: 'PUT', headers, body: JSON.stringify(body), withNewToken }

    const { user } = await request<Enrolment>(edge, 'v1/users/me', init)
    if (user !== undefined) {
      this.#checkOwnUser(user.userId)

      // An edge that has missed a replacement knows fewer identities than we do.
      if (user.previousIds.length >= (this.#user?.previousIds.length ?? 0)) {
        this.#adopt(user)
      }
    }

    this.#enrolledAt.add(edge)
    await this.#write({ enrolment: { user: this.#user } })
  }

  /** By renaming our user, an edge could unpin it, or hide the pin of a verified user. */
  #checkOwnUser(userId: string): void {
    const expected = this.userId ?? getAccount(this.#host).login?.userId
    const isPossible =
      expected === undefined ? !this.pins.table.get(userId)?.isVerified : expected === userId
    if (!isPossible) {
      throw new WaypostError('identity-conflict', `this identity is not that of '${userId}'`, {
        hint: "Name the identity after the user's id, and give each user another secret.",
      })
    }
  }

  #adopt(user: Enrolment['user']): void {
    this.#user = user
    getAccount(this.#host).setUserId(user?.userId)

    if (user !== undefined) {
      this.pins.setOwnUser(user)
    }
  }

  async #read<Value>(key: string): Promise<Value | undefined> {
    const bytes = await this.#host.storage.get(key)
    return bytes && JSON.parse(new TextDecoder().decode(bytes))
  }

  #write(values: Readonly<Record<string, unknown>>): Promise<void> {
    const entries = Object.entries(values).map(
      ([key, value]) => [key, utf8(JSON.stringify(value))] as const,
    )
    return this.#host.storage.commit(new Map(entries))
  }
}

/** True for the refusals after which this client must not go on. */
function isFatal(error: unknown): error is WaypostError {
  const fatal = ['identity-conflict', 'identity-replaced', 'device-removed', 'too-many-devices']
  return error instanceof WaypostError && fatal.includes(error.reason ?? error.code)
}

/** Returns a refusal that `connect()` must report, and rethrows a failure that may pass. */
function returnIfFinal(error: WaypostError): WaypostError {
  if (error.cause === 'token-stale' || isFatal(error)) {
    return error
  }

  throw error
}
