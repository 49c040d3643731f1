// Enrols this client in the user directory of each of its edges, and looks up other users.
//
// The first `connect()` on a device waits for the enrolment, so that a device with the wrong
// identity fails before the application shows empty documents. Later ones resolve from storage, and
// the enrolment is confirmed in the background once the client is online.
//
// Lookups are cached for a minute, and stored. The stored record is used while the edge is
// unreachable, and reveals when a key changes.

import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { type ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import { identityError } from '../../protocol/core/base/identity-errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { PEER_ID_BYTES, type PeerId, peerIdText } from '../../protocol/core/identity/peer-id.ts'
import type { EnrolRequest, UserEntry, UserRecord } from '../../protocol/users/directory.ts'
import {
  checkOptions,
  type EdgeAccess,
  type FeatureHost,
  Listeners,
  leaseClockMs,
  withLock,
} from '../core/index.ts'
import { request } from './requests.ts'
import { publishedKeys } from './sealing-key.ts'

/**
 * How long the first `connect()` waits for the edge. After that it resolves, and a refusal closes
 * the client instead.
 */
const ENROL_WAIT_MS = 10_000
const RETRY_MS = 1_000
const RETRY_MAX_MS = 60_000
/** How long a lookup is reused. Mail looks again sooner if the identity's mailboxes are gone. */
const FOUND_MS = 60_000
/** How long a peer counts as having no user. It is short because the peer may be enrolling. */
const NOT_FOUND_MS = 5_000
/** How long a lookup waits for the edge before it falls back to the stored record. */
const STORED_AFTER_MS = 2_000
const CACHED_MAX = 1_000

/** The refusals after which this client must not go on. */
const FATAL: readonly ErrorCode[] = [
  'identity-conflict',
  'identity-replaced',
  'device-removed',
  'too-many-devices',
]

/**
 * The edge's answer to an enrolment. `user` is absent on an open edge, or if the token names no
 * user.
 */
interface Enrolment {
  readonly user?: Omit<UserEntry, 'tokensFromMs'>
}

interface Lookup {
  untilMs: number
  readonly record: Promise<UserRecord | undefined>
}

type Query = readonly [by: 'userId' | 'peer', value: string]

const keyOf = ([by, value]: Query) => `${by}/${toBase64url(utf8(`=${value}`))}`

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
  readonly #host: FeatureHost
  #user: Enrolment['user']
  /** The edges at which the enrolment has succeeded, or is under way. */
  readonly #enrolments = new Map<EdgeAccess, Promise<void>>()
  readonly #retries = new Map<EdgeAccess, ReturnType<typeof setTimeout>>()
  readonly #lookups = new BoundedMap<string, Lookup>(CACHED_MAX)
  /**
   * The records that this tab knows, including all that were stored when it started. Another tab
   * may have stored newer ones, but this tab must emit `keychange` as well.
   */
  readonly #seen = new Map<string | undefined, UserRecord>()
  #isRemovingSelf = false

  constructor(host: FeatureHost) {
    this.#host = host
    this.ready = host.isPersistent ? this.#start() : Promise.resolve()
    this.ready.catch(() => {}) // `connect()` reports the error.
    host.extend({
      ready: this.ready,
      hasPredecessor: () => Boolean(this.#user?.previousIds.length),
      hasOtherKey: (userId, id) =>
        id !==
        (userId !== undefined && userId === this.userId
          ? host.self.id
          : (this.#seen.get(userId)?.id ?? id)),
      leave: async () => this.#user && this.removeDevice(await this.deviceId()),
    })
    host.signal.addEventListener('abort', () => this.#retries.forEach(clearTimeout))
    host.onPeer(({ id, access }, isConnected) => {
      const userId = access?.userId ?? access?.unconfirmedUserId
      if (isConnected && userId !== undefined)
        this.#checkKey(userId, id).catch(host.reportFailure("checking a user's key"))
    })
  }

  get userId(): string | undefined {
    return this.#user?.userId
  }

  /** Resolves to this client's own entry, or to undefined if it has none yet. */
  async enrolment() {
    await this.ready
    const user = this.#user
    return user && { ...user, note: user.note === undefined ? undefined : fromBase64url(user.note) }
  }

  /**
   * Resolves to the id of this device, which is the hash of its key. All tabs of the identity share
   * it.
   */
  async deviceId(): Promise<PeerId> {
    return peerIdText(await this.#host.suite.hash.sha256(await this.#deviceKey()))
  }

  /** Resolves to the query with which this device proves to the edge that a mailbox is its own. */
  async deviceQuery(): Promise<string> {
    return `device=${await this.deviceId()}&deviceKey=${toBase64url(await this.#deviceKey())}`
  }

  /** This random secret is not included in backups, and the user's other devices never learn it. */
  async #deviceKey(): Promise<Uint8Array> {
    const { storage, suite } = this.#host
    const known = await storage.get('device')
    if (known !== undefined) return known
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
    const init = { method: 'DELETE', withNewToken: true }
    const removals = this.#host.edges.configured.map((edge) =>
      request<{ wasListed: boolean }>(edge, `v1/devices/${id}${isSelf ? '?isSelf=1' : ''}`, init),
    )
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
    if (isFatal(error) && !this.#isRemovingSelf) void this.close(error)
  }

  /**
   * Closes the client. A removal is stored, so that the device does not open the user's data again
   * while it is offline. With `auth` the login decides that, because a new one lets the device back.
   */
  close(error: WaypostError): Promise<void> {
    if (error.code === 'device-removed')
      this.#write({ removed: true }).catch(this.#host.reportFailure('storing the removal'))
    return this.#host.client.close(error)
  }

  /**
   * Resolves to a user's current identity. With `isFresh`, the answer comes from the edge, and
   * never from the cache or the storage.
   */
  async find(userId: string, { isFresh = false } = {}): Promise<UserRecord> {
    if (typeof userId !== 'string') throw new TypeError('userId must be a string')
    const record = await this.#lookUp(['userId', userId], isFresh)
    if (record === undefined)
      throw identityError('user-unknown', `the user '${userId}' has never connected`)
    return record
  }

  /** Resolves to the user whose current identity this is, or to undefined if there is none. */
  async userIdOf(peer: string): Promise<string | undefined> {
    // We know our own user once we have enrolled, and an ephemeral identity has none.
    if (peer === this.#host.self.id && (this.#user || !this.#host.isPersistent)) return this.userId
    const record = await this.#lookUp(['peer', peer], false)
    const newest = record && (this.#seen.get(record.userId) ?? record)
    return newest?.id === peer ? newest.userId : undefined
  }

  /** Resolves to the most recently seen device of a user's identity, according to the edge. */
  async lastDeviceOf(peer: string): Promise<string | undefined> {
    return (
      await request<{ deviceId?: string }>(this.#host.edge, `v1/users?peer=${peer}&withDevice=1`)
    ).deviceId
  }

  // ---- enrolment --------------------------------------------------------------------------------

  async #start(): Promise<void> {
    const { client, edges } = this.#host
    checkOptions('connect: replace', client.replace, ['identity', 'note'])
    const [isRemoved, seen, stored] = await Promise.all([
      this.#read('removed'),
      this.#host.storage.list('userId/'),
      this.#read<Enrolment>('enrolment'),
    ])
    if (isRemoved && client.login === undefined) {
      throw identityError('device-removed', 'this device has been removed')
    }
    for (const [, bytes] of seen) this.#see(JSON.parse(new TextDecoder().decode(bytes)))
    this.#adopt(stored?.user)
    edges.on('online', (isOnline) => {
      if (isOnline)
        for (const edge of edges.configured) if (!this.#enrolments.has(edge)) this.#confirm(edge)
    })
    if (client.replace === undefined && (stored !== undefined || !client.hasToken)) return
    const attempts = edges.configured.map((edge) => this.#enrol(edge))
    // One edge is enough, so that an application can start while another one is down.
    const first = Promise.any(attempts.map((attempt) => attempt.catch(returnIfFinal)))
    const ignore = () => undefined
    // A replacement must not seem to have succeeded when it has not. Any other failure is retried
    // once the client is online.
    const refusal = await (client.replace
      ? first.catch(() => attempts[0])
      : withDeadline(first.catch(ignore), ENROL_WAIT_MS, ignore))
    if (refusal) throw refusal
    if (client.replace && this.#user === undefined)
      throw new WaypostError(
        'not-allowed',
        '`replace` needs a closed edge, and a token with a `userId`',
      )
    for (const edge of edges.configured) if (this.#enrolments.has(edge)) this.#confirm(edge)
  }

  #confirm(edge: EdgeAccess, failures = 0): void {
    const { signal, reportFailure } = this.#host
    this.#enrol(edge, failures > 0).catch((error) => {
      this.closeIfFatal(error)
      reportFailure('enrolling')(error)
      if (signal.aborted || error.code === 'not-allowed') return
      clearTimeout(this.#retries.get(edge))
      this.#retries.set(
        edge,
        setTimeout(
          () => this.#confirm(edge, failures + 1),
          backoffMs(failures, RETRY_MS, RETRY_MAX_MS),
        ),
      )
    })
  }

  #enrol(edge: EdgeAccess, withNewToken = false): Promise<void> {
    const attempt =
      this.#enrolments.get(edge) ??
      this.#enrolAt(edge, withNewToken).catch((error) => this.#catchUp(edge, error))
    this.#enrolments.set(edge, attempt)
    attempt.catch(() => this.#enrolments.delete(edge))
    return attempt
  }

  /**
   * An edge that has missed a replacement reports a conflict. It accepts the identity once another
   * edge has told us whom it replaced.
   */
  async #catchUp(edge: EdgeAccess, error: WaypostError): Promise<void> {
    const others = this.#host.edges.configured.filter((each) => each !== edge)
    if (error.cause !== 'identity-conflict' || others.length === 0) throw error
    await Promise.allSettled(others.map((each) => this.#enrolAt(each, false)))
    await this.#enrolAt(edge, false)
  }

  async #enrolAt(edge: EdgeAccess, withNewToken: boolean): Promise<void> {
    const { hasToken, replace } = this.#host.client
    if (!hasToken && (await edge.info())?.isClosed === false) return
    const body: EnrolRequest = {
      device: await this.deviceId(),
      keys: await publishedKeys(this.#host),
      replaces: replace?.identity ? 'any' : (this.#user?.previousIds ?? []),
      note: replace?.note ? toBase64url(replace.note) : this.#user?.note,
    }
    const init = { method: 'PUT', body: JSON.stringify(body), withNewToken }
    const { user } = await request<Enrolment>(edge, 'v1/users/me', init)
    // An edge that has missed a replacement knows fewer identities than we do.
    if ((user?.previousIds.length ?? 0) >= (this.#user?.previousIds.length ?? 0)) this.#adopt(user)
    await this.#write({ enrolment: { user: this.#user } })
  }

  #adopt(user: Enrolment['user']): void {
    this.#user = user
    this.#host.client.setUserId(user?.userId)
    this.#host.client.checkUsers()
  }

  // ---- lookups ----------------------------------------------------------------------------------

  /**
   * A room may show a known user with another id, which is either a new identity or an ephemeral
   * one. Only the directory can tell.
   */
  async #checkKey(userId: string, id: PeerId): Promise<void> {
    const known = await this.#known(['userId', userId])
    if (known !== undefined && known.id !== id) await this.#lookUp(['userId', userId], true)
  }

  /** Concurrent callers share one promise, so that their messages stay in order. */
  #lookUp(query: Query, isFresh: boolean): Promise<UserRecord | undefined> {
    const cached = this.#lookups.get(keyOf(query))
    if (!isFresh && cached !== undefined && leaseClockMs() < cached.untilMs) return cached.record
    const lookup = { untilMs: leaseClockMs() + FOUND_MS, record: this.#resolve(query, isFresh) }
    if (!isFresh) this.#lookups.set(keyOf(query), lookup)
    lookup.record.then(
      (record) => {
        if (record === undefined)
          lookup.untilMs = query[0] === 'peer' ? leaseClockMs() + NOT_FOUND_MS : 0
      },
      () => {
        lookup.untilMs = 0
      },
    )
    return lookup.record
  }

  async #resolve(query: Query, isFresh: boolean): Promise<UserRecord | undefined> {
    const known = await this.#known(query)
    const fetched = this.#fetch(query).then((record) => (record ? this.#remember(record) : known))
    if (known === undefined || isFresh) return fetched
    return withDeadline(fetched, STORED_AFTER_MS, () => known).catch((error) => {
      if (error.code !== 'edge-unreachable' && error.code !== 'quota') throw error
      return known
    })
  }

  /** Asks the edges in turn, because a user may have enrolled at only one of them so far. */
  async #fetch([by, value]: Query): Promise<UserRecord | undefined> {
    const { client, edge, edges, signal } = this.#host
    signal.throwIfAborted()
    if (!client.hasToken && this.#user === undefined) {
      const info = await withDeadline(edge.info(), STORED_AFTER_MS, () => undefined)
      if (info === undefined ? by === 'peer' : !info.isClosed) return undefined
    }
    const failures: unknown[] = []
    for (const each of edges.working.length > 0 ? edges.working : [edge]) {
      const answer = await request<{ user?: UserRecord }>(
        each,
        `v1/users?${new URLSearchParams({ [by]: value })}`,
      ).catch((error) => void failures.push(error))
      // A record under another name would give the user a new key without a `keychange` event.
      if (answer?.user !== undefined && (by === 'peer' || answer.user.userId === value))
        return answer.user
    }
    if (failures.length > 0) throw failures[0]
    return undefined
  }

  async #known(query: Query): Promise<UserRecord | undefined> {
    const userId = query[0] === 'userId' ? query[1] : await this.#read<string>(keyOf(query))
    if (userId === undefined) return undefined
    const stored =
      this.#seen.get(userId) ?? (await this.#read<UserRecord>(keyOf(['userId', userId])))
    if (stored !== undefined && !this.#seen.has(userId)) this.#see(stored)
    return this.#seen.get(userId)
  }

  #see(record: UserRecord): void {
    this.#seen.set(record.userId, record)
    this.#host.client.checkUsers()
  }

  /** Stores a record from the edge, and returns the record to use. */
  async #remember(record: UserRecord): Promise<UserRecord> {
    const { userId, id } = record
    const key = keyOf(['userId', userId])
    await this.#known(['userId', userId])
    const known = this.#seen.get(userId)
    // An edge that has missed a replacement must not lead us back to an identity that may have been
    // stolen.
    if (known?.id === id || known?.previousIds.includes(id)) return known
    this.#see(record)
    if (known !== undefined) {
      this.#lookups.delete(key)
      this.#host.client.emit('keychange', { userId, id, previousId: known.id })
    }
    await this.#write({ [key]: record, [keyOf(['peer', id])]: userId }).catch(
      this.#host.reportFailure('storing a user'),
    )
    return record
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

const isFatal = (error: unknown): error is WaypostError =>
  error instanceof WaypostError && FATAL.includes(error.code)

/** Returns a refusal that `connect()` must report, and rethrows a failure that may pass. */
function returnIfFinal(error: WaypostError): WaypostError {
  if (error.cause === 'token-stale' || isFatal(error)) return error
  throw error
}
