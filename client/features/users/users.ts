// This client's view of the user directory: which device it is, and which key belongs to which
// user. protocol/features/users/README.md defines the terms, and enrolment.ts enters this device in
// the directory.
//
// Each answer of the directory first updates the pins, and the result of a lookup is then read from
// them, so that the edge cannot silently change a verified user's key. We also cache recent
// answers, to avoid repeating requests.

import type { DeviceCredentials } from '../../../protocol/core/access/device-key.ts'
import { REVOCATION_TIMEOUT_MS } from '../../../protocol/core/access/revocation.ts'
import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { isTemporaryError, type WaypostError } from '../../../protocol/core/base/errors.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { PEER_ID_BYTES, type PeerId, peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import type { UserRecord } from '../../../protocol/features/users/directory.ts'
import { hasPendingKey, type Pin } from '../../../protocol/features/users/pins.ts'
import {
  extendCore,
  type FeatureHost,
  getAccount,
  getEdges,
  Listeners,
  leaseClockMs,
  type To,
  withLock,
} from '../../host/index.ts'
import { Enroller, mustCloseClient } from './enrolment.ts'
import { keyChangedError, Pins } from './pins.ts'
import { requestDirectory } from './requests.ts'

/** How long an answer is reused. */
const FOUND_CACHE_MS = 60_000
/** How long a peer counts as unknown. It is short, as the peer may be registering its key. */
const NOT_FOUND_CACHE_MS = 5_000
/** How long a lookup waits for the edge before it falls back to the pin. */
const PIN_FALLBACK_MS = 2_000
const RECENT_MAX = 1_000

/** `noAnswer` means that the edge is slow or unreachable, and that we go on with the pin. */
type Answer = DirectoryAnswer | { readonly kind: 'noAnswer' }

interface RecentLookup {
  /** By `leaseClockMs`, which unlike the monotonic clock also counts while the device sleeps. */
  reusableUntilMs: number
  readonly answer: Promise<Answer>
}

/** Whom a key stands for. */
export type KeyOwner =
  | { readonly kind: 'user'; readonly userId: string }
  /** A peer that may be at this edge without a user. */
  | { readonly kind: 'guest' }
  /** The new key of a verified user. */
  | { readonly kind: 'unapproved' }
  /** No pin has the key. It may be new to the directory, or its user may have replaced it. */
  | { readonly kind: 'unknown' }

/** The sender of mail. `replaced` means that the key was this user's until `replacedAtMs`. */
export type Sender =
  KeyOwner | { readonly kind: 'replaced'; readonly userId: string; readonly replacedAtMs: number }

/** An unknown key is cached briefly, and an unknown user not at all. */
function notFoundCacheMs(query: Query): number {
  const isQueryByKey = 'peer' in query
  return isQueryByKey ? NOT_FOUND_CACHE_MS : 0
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

/** The directory's entry for this client's own user. */
interface OwnUser extends UserRecord {
  /** What the device that last replaced the identity has left for the user's other devices. */
  readonly note: Uint8Array | undefined
}

interface LookupOptions {
  /** If true, the edge must answer, and we rely neither on a recent answer nor on the pin. */
  readonly bypassCache?: boolean
}

export class Users {
  /** The feature `mail` emits these, because the edge reports them on the mailbox's socket. */
  readonly events = new Listeners<UsersEvents>('users', ['deviceReplaced'])
  /**
   * Resolves once this device's enrolment has started, or at once if the identity is not persistent
   * and so does not enrol. The client's start waits for this promise, and fails if it rejects.
   */
  readonly ready: Promise<void>
  readonly pins: Pins
  readonly #host: FeatureHost
  readonly #enroller: Enroller
  /**
   * True once this device has begun to remove itself from the directory. The edge then refuses it,
   * which is expected and must not close the client.
   */
  #isRemovingSelf = false

  readonly #recentLookups = new BoundedMap<string, RecentLookup>(RECENT_MAX)
  /** The combinations of a user and a key that have already made us ask the directory. */
  readonly #checkedKeys = new BoundedMap<string, true>(RECENT_MAX)

  constructor(host: FeatureHost) {
    this.#host = host
    this.pins = new Pins(host)
    this.#enroller = new Enroller(host, this)

    this.ready = host.self.isPersistent ? this.#enroller.start() : Promise.resolve()
    this.ready.catch(() => {}) // The client's start reports the error.

    this.#registerCoreHooks()
  }

  /** The core knows nothing about users, and asks us through these hooks. */
  #registerCoreHooks(): void {
    extendCore(this.#host, {
      ready: this.ready,
      hasPredecessor: () => (this.#enroller.entry?.previousIds.length ?? 0) > 0,
      isImpostor: (userId, keyId) => this.#isImpostor(userId, keyId as PeerId),
      userOfKey: (keyId) => this.pins.table.findUser(keyId as PeerId),
      checkKey: (to) => {
        if (to !== undefined) {
          this.checkKey(to)
        }
      },
      leave: () => this.#signOutThisDevice(),
    })
  }

  get userId(): string | undefined {
    return this.#enroller.entry?.userId
  }

  /** Resolves to undefined if the directory has no entry for us yet. */
  async getOwnEntry(): Promise<OwnUser | undefined> {
    await this.ready
    const { entry } = this.#enroller
    if (entry === undefined) {
      return undefined
    }

    const note = entry.note === undefined ? undefined : fromBase64url(entry.note)
    return { ...entry, note }
  }

  /** Enrols now unless we have an entry, and rejects with the edge's refusal. */
  async enrolUnlessListed(): Promise<void> {
    await this.ready
    await this.#enroller.enrolUnlessListed()
  }

  // ---- this device ------------------------------------------------------------------------------

  /**
   * Resolves to the id of this device, which all tabs of the identity share. It is the hash of the
   * device's secret, in the format of a peer id.
   */
  async deviceId(): Promise<PeerId> {
    const secret = await getOrCreateDeviceSecret(this.#host)
    return peerIdText(await this.#host.suite.hash.sha256(secret))
  }

  /** Resolves to what this device shows the edge to prove that a mailbox is its own. */
  async deviceCredentials(): Promise<DeviceCredentials> {
    return {
      id: await this.deviceId(),
      key: toBase64url(await getOrCreateDeviceSecret(this.#host)),
    }
  }

  /**
   * Removes a device at all edges, and resolves to whether any of them had listed it. This client
   * stays open, even if it is that device.
   */
  async removeDevice(deviceId: string): Promise<boolean> {
    const path = `v1/devices/${deviceId}`
    if (deviceId !== (await this.deviceId())) {
      return this.#deleteAtAllEdges(path)
    }

    this.#isRemovingSelf = true
    try {
      return await this.#deleteAtAllEdges(`${path}?isSelf=1`)
    } catch (error) {
      this.#isRemovingSelf = false
      throw error
    }
  }

  async #signOutThisDevice(): Promise<void> {
    if (this.#enroller.entry !== undefined) {
      await this.removeDevice(await this.deviceId())
    }
  }

  async #deleteAtAllEdges(path: string): Promise<boolean> {
    const timeout = AbortSignal.timeout(REVOCATION_TIMEOUT_MS)
    const init = { method: 'DELETE', withNewToken: true, timeoutSignal: timeout }
    const removals = getEdges(this.#host).configured.map((edge) =>
      requestDirectory<{ wasListed: boolean }>(edge, path, init),
    )

    // A failure is reported only after all edges have answered.
    await Promise.allSettled(removals)
    const answers = await Promise.all(removals)

    return answers.some(({ wasListed }) => wasListed)
  }

  /**
   * Closes the client if this error means that the edge will no longer admit its identity or
   * device.
   */
  closeIfFatal(error: unknown): void {
    if (mustCloseClient(error) && !this.#isRemovingSelf) {
      void this.close(error)
    }
  }

  /** Closes the client. If this device has been removed, we store that for its next start. */
  close(error: WaypostError): Promise<void> {
    if (error.reason === 'device-removed') {
      this.#enroller.storeRemoval().catch(this.#host.report.failure('storing the removal'))
    }

    return getAccount(this.#host).close(error)
  }

  // ---- other users ------------------------------------------------------------------------------

  /**
   * Resolves to the identity to which a user's messages and documents go. Rejects as `requirePin`
   * does, and with `key-changed` if the user's new key awaits approval.
   */
  async requireRecord(userId: string, options?: LookupOptions): Promise<UserRecord> {
    const pin = await this.requirePin(userId, options)
    if (hasPendingKey(pin)) {
      throw keyChangedError(userId)
    }

    return { userId, id: pin.id, previousIds: this.pins.table.listFormerKeys(pin) }
  }

  /**
   * Resolves to the user's pin, even if a new key awaits approval. Use it for purposes that give
   * the user no messages or access. Rejects if the user is unknown, and cannot be added.
   */
  async requirePin(userId: string, options?: LookupOptions): Promise<Pin> {
    if (typeof userId !== 'string') {
      throw new TypeError('userId must be a string')
    }

    const pin = (await this.#findByUser(userId, options)) ?? (await this.#addUser(userId))
    if (pin === undefined) {
      throw identityError('user-unknown', `the user '${userId}' has never connected, or was erased`)
    }

    return pin
  }

  /**
   * Asks the application's server to enrol a user who has never logged in, and looks the user up
   * again. Only a server that derives its users' keys can do that.
   */
  async #addUser(userId: string): Promise<Pin | undefined> {
    const { login } = getAccount(this.#host)
    if (!login?.hasServerSecret) {
      return undefined
    }

    await login.addUser(userId)
    return this.#findByUser(userId, { bypassCache: true })
  }

  /** Throws `key-changed` if this is a user, or a key of a user, whose new key awaits approval. */
  checkKey(to: To): void {
    const refusal = this.pins.findRefusal(to)
    if (refusal !== undefined) {
      throw refusal
    }
  }

  /**
   * Returns true if the pins show that a member of a room cannot be this user. If its key is new to
   * us, we also ask the directory, and the core checks again once that has changed a pin.
   */
  #isImpostor(userId: string, keyId: PeerId): boolean {
    this.#checkUnknownKey(userId, keyId)
    return this.pins.table.contradicts(userId, keyId)
  }

  /** Resolves to the user whose pinned key this is, or to undefined if there is none. */
  async findUserId(keyId: string): Promise<string | undefined> {
    const owner = await this.#findKeyOwner(keyId as PeerId)
    return owner.kind === 'user' ? owner.userId : undefined
  }

  /** Resolves to the most recently seen device of the user with this key, if the edge knows one. */
  async findLastDevice(keyId: string): Promise<string | undefined> {
    const path = `v1/users?peer=${keyId}&withDevice=1`
    const { deviceId } = await requestDirectory<{ deviceId?: string }>(this.#host.edge, path)
    return deviceId
  }

  // ---- lookups ----------------------------------------------------------------------------------

  /** With `bypassCache`, this always asks the edge, and rejects if that fails. */
  async #findByUser(userId: string, { bypassCache = false } = {}): Promise<Pin | undefined> {
    // Our own user's pin is always up to date.
    if (userId !== this.#host.waypost.userId) {
      const query = { userId }
      await (bypassCache ? this.#queryAndPin(query) : this.#queryUnlessRecent(query))
    }

    return this.pins.table.get(userId)
  }

  async #findKeyOwner(keyId: PeerId): Promise<KeyOwner> {
    // Our own key needs no lookup. It has a pin if we have a user, and otherwise we are a guest.
    const isOwn = keyId === this.#host.self.id
    const answer = isOwn ? undefined : await this.#queryUnlessRecent({ peer: keyId })

    const pin = this.pins.table.findByKey(keyId)
    if (pin === undefined) {
      const isGuest = isOwn || answer?.kind === 'guest'
      return { kind: isGuest ? 'guest' : 'unknown' }
    }

    // The table also finds a pin by a new key that awaits approval.
    return pin.id === keyId ? { kind: 'user', userId: pin.userId } : { kind: 'unapproved' }
  }

  /**
   * Says whether mail from this key comes from a user or a guest, or why it cannot be trusted. It
   * also recognises a key that its user has replaced, and says when.
   */
  async findSender(keyId: PeerId): Promise<Sender> {
    const { table } = this.pins
    const owner = await this.#findKeyOwner(keyId)
    if (owner.kind === 'guest') {
      return owner
    }

    const isReplaced = table.findOwnerOfReplacedKey(keyId) !== undefined
    if (!isReplaced) {
      return owner
    }

    const replacedAtMs = await this.#findReplacementTime(keyId)

    // While we waited, the application may have approved the user's new key. The table may then no
    // longer attribute the old key to that user, so we ask it again.
    const userId = table.findOwnerOfReplacedKey(keyId)
    if (userId === undefined || replacedAtMs === undefined) {
      return { kind: 'unknown' }
    }

    return { kind: 'replaced', userId, replacedAtMs }
  }

  /** A cached answer may be from before the replacement, in which case we ask the edge again. */
  async #findReplacementTime(keyId: PeerId): Promise<number | undefined> {
    const query = { peer: keyId }
    const readTime = (answer: Answer) => (answer.kind === 'user' ? answer.replacedAtMs : undefined)

    const cachedTime = readTime(await this.#queryUnlessRecent(query))
    return cachedTime ?? readTime(await this.#queryAndPin(query))
  }

  /**
   * Called when a room or topic shows a user with this key. If we have pinned a different key for
   * that user, the user has either replaced the identity or is using a temporary one. Only the
   * directory can tell which, so we ask it once.
   */
  #checkUnknownKey(userId: string, keyId: PeerId): void {
    const { table } = this.pins
    const cacheKey = `${keyId} ${userId}`
    const isUnknownKey = table.get(userId) !== undefined && table.findByKey(keyId) === undefined
    if (!isUnknownKey || this.#checkedKeys.has(cacheKey)) {
      return
    }

    this.#checkedKeys.set(cacheKey, true)
    this.#findByUser(userId, { bypassCache: true }).catch((error) => {
      this.#checkedKeys.delete(cacheKey)
      this.#host.report.failure("checking a user's key")(error)
    })
  }

  /**
   * Reuses a recent answer if there is one. Concurrent callers share one promise, so they resume in
   * the order of their calls, and their messages stay in order.
   */
  #queryUnlessRecent(query: Query): Promise<Answer> {
    const cacheKey = JSON.stringify(query)
    const recent = this.#recentLookups.get(cacheKey)
    if (recent !== undefined && leaseClockMs() < recent.reusableUntilMs) {
      return recent.answer
    }

    const answer = this.#queryOrRelyOnPin(query)
    const lookup = { reusableUntilMs: leaseClockMs() + FOUND_CACHE_MS, answer }
    this.#recentLookups.set(cacheKey, lookup)

    // Only an answer that leaves us with a pin is reused for the full time.
    answer.then(
      () => {
        if (this.#findPin(query) === undefined) {
          lookup.reusableUntilMs = leaseClockMs() + notFoundCacheMs(query)
        }
      },
      () => {
        lookup.reusableUntilMs = leaseClockMs() // A failure expires at once.
      },
    )

    return answer
  }

  /** If we already have a pin, a slow or unreachable edge is no error. */
  async #queryOrRelyOnPin(query: Query): Promise<Answer> {
    await this.pins.refresh() // Another tab may have stored the pin.

    const querying = this.#queryAndPin(query)
    if (this.#findPin(query) === undefined) {
      return querying
    }

    try {
      return await withDeadline(querying, PIN_FALLBACK_MS, () => ({ kind: 'noAnswer' }) as const)
    } catch (error) {
      if (isTemporaryError(error)) {
        return { kind: 'noAnswer' }
      }

      throw error
    }
  }

  /** Asks the directory, and updates the pin from its answer. */
  async #queryAndPin(query: Query): Promise<DirectoryAnswer> {
    const answer = await queryDirectory(this.#host, query)
    if (answer.kind === 'user') {
      await this.pins.observe(answer.user)
    }

    return answer
  }

  #findPin(query: Query): Pin | undefined {
    const { table } = this.pins
    return 'peer' in query ? table.findByKey(query.peer) : table.get(query.userId)
  }
}

// ---- this device's secret -----------------------------------------------------------------------
//
// This random secret tells the device apart from the user's others, which all have the same
// identity. It is not included in backups, and the other devices never learn it.

/** The name under which this device's secret is stored, and of the lock for creating it. */
const DEVICE_SECRET_KEY = 'device'

async function getOrCreateDeviceSecret({ storage, suite }: FeatureHost): Promise<Uint8Array> {
  const known = await storage.get(DEVICE_SECRET_KEY)
  if (known !== undefined) {
    return known
  }

  // Another tab may create the secret at the same time, so we look again under the lock.
  return withLock(storage, DEVICE_SECRET_KEY, async () => {
    const secret = (await storage.get(DEVICE_SECRET_KEY)) ?? suite.random(PEER_ID_BYTES)
    await storage.commit(new Map([[DEVICE_SECRET_KEY, secret]]))
    return secret
  })
}

// ---- asking the directory -----------------------------------------------------------------------

/** How long we wait for the edge to say whether it has access control. */
const EDGE_INFO_WAIT_MS = 2_000

export type Query = { readonly userId: string } | { readonly peer: PeerId }

export type DirectoryAnswer =
  /** `replacedAtMs` is set if we asked about an identity that this user has since replaced. */
  | { readonly kind: 'user'; readonly user: UserRecord; readonly replacedAtMs: number | undefined }
  | { readonly kind: 'guest' | 'notFound' }

interface ResponseBody {
  readonly user?: UserRecord
  readonly replacedAtMs?: number
  readonly isGuest?: boolean
}

async function queryDirectory(host: FeatureHost, query: Query): Promise<DirectoryAnswer> {
  host.signal.throwIfAborted()
  const directory = await detectDirectory(host)

  // Without a directory, every peer is a guest. We also assume that if the edge does not say in
  // time, so that mail flows during an outage. A guest's mail is attributed to no user.
  if ('peer' in query && directory !== 'present') {
    return { kind: 'guest' }
  }

  return directory === 'absent' ? { kind: 'notFound' } : askEachEdge(host, query)
}

/** A client with neither a token nor a user is probably on an edge without access control. */
async function detectDirectory(host: FeatureHost): Promise<'present' | 'absent' | 'unknown'> {
  if (getAccount(host).hasToken || host.waypost.userId !== undefined) {
    return 'present'
  }

  const info = await withDeadline(host.edge.info(), EDGE_INFO_WAIT_MS, () => undefined)
  if (info === undefined) {
    return 'unknown'
  }

  return info.checksAccess ? 'present' : 'absent'
}

/** Asks the edges in turn, because a user may be known to only one of them so far. */
async function askEachEdge(host: FeatureHost, query: Query): Promise<DirectoryAnswer> {
  const { working } = getEdges(host)
  const edges = working.length > 0 ? working : [host.edge]
  const path = `v1/users?${new URLSearchParams(query)}`

  const failures: unknown[] = []
  let isGuest = false

  for (const edge of edges) {
    try {
      const body = await requestDirectory<ResponseBody>(edge, path)
      if (body.user !== undefined) {
        return { kind: 'user', user: body.user, replacedAtMs: body.replacedAtMs }
      }

      isGuest ||= body.isGuest === true
    } catch (error) {
      failures.push(error)
    }
  }

  if (isGuest) {
    return { kind: 'guest' }
  }

  // An edge that failed may know the user, so we cannot say that there is none.
  if (failures.length > 0) {
    throw failures[0]
  }

  return { kind: 'notFound' }
}
