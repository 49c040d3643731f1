// Connects features to one client, in both directions:
//
// - Features call the functions at the top of this file, above all `getFeatureHost`.
// - The client calls its `FeatureRegistry`, which it knows as `client.features`, and which passes
//   each event on to the features.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { equalBytes } from '../../protocol/core/base/formats/bytes.ts'
import { CONTEXTS } from '../../protocol/core/crypto/contexts.ts'
import { LINK_OVERHEAD_BYTES, UNLISTED_WAIT_MS } from '../../protocol/core/link/limits.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import type { Via } from '../core/api.ts'
import type { Endpoint } from '../core/base/endpoint.ts'
import { oncePerMicrotask } from '../core/base/machine-runner.ts'
import { oncePer } from '../core/base/once-per.ts'
import type { FeatureStatus } from '../core/base/status-report.ts'
import { rejectAndCount } from '../core/channels/messages.ts'
import type { ClientParts } from '../core/client-parts.ts'
import { EdgeClock } from '../core/edge/edge-clock.ts'
import type { ClientFeatures, Extensions, ListingRoom } from '../core/extensions.ts'
import { featureSecret } from '../core/identity/feature-secret.ts'
import type { Identity } from '../core/identity/identity.ts'
import { memoryStorage } from '../core/identity/memory-storage.ts'
import { storageOfFeature } from '../core/identity/storage.ts'
import type { Handling } from '../core/link/handling.ts'
import { ALL_DENIED, type PeerLink } from '../core/link/peer-link.ts'
import type { AppRoom } from '../rooms/app-room.ts'
import { type Client, getClient } from '../runtime/client.ts'
import { createEdgeAccess } from './edge-access.ts'
import type { FeatureHost, FeatureIdentity } from './feature-host.ts'
import { PeerDispatcher } from './feature-peers.ts'
import { ensureMeter } from './link-measurements.ts'

const featureNames = new WeakMap<FeatureHost, string>()

/**
 * Returns the host through which the named feature uses this client. Later calls return the same
 * host. The client must have started: call this from `enableFeature`, or after `whenReady`.
 *
 * @example
 * const { peers } = getFeatureHost(waypost, 'greeter')
 * peers.onMessage((from, bytes) => console.log(`${from.id} sent ${bytes.length} bytes`))
 */
export function getFeatureHost(waypost: object, feature: string): FeatureHost {
  return getRegistry(getClient(waypost)).getHost(feature)
}

export function getFeatureName(host: FeatureHost): string {
  return featureNames.get(host) as string
}

/**
 * Plugs a feature into extension points of the core. Throws if another feature already uses one of
 * them.
 */
export function extendCore(host: FeatureHost, extensions: Extensions): void {
  getRegistry(getClient(host.waypost)).extend(getFeatureName(host), extensions)
}

/** Returns what the client's features have passed to `extendCore` so far. */
export function getExtensions(host: FeatureHost): Readonly<Extensions> {
  return getRegistry(getClient(host.waypost)).extensions
}

/** Returns the client's registry. The first call creates it, and sets `client.features`. */
export function getRegistry(client: Client): FeatureRegistry {
  if (client.features instanceof FeatureRegistry) {
    return client.features
  }

  const registry = new FeatureRegistry(client)
  client.addFeatures(registry)

  return registry
}

/** Maximum total size of the messages that we hold for one sender. */
const BYTES_PER_SENDER_MAX = 65_536

interface HeldMessage {
  readonly bytes: Uint8Array
  readonly via: Via
  /** Acknowledges or rejects the message to its sender. */
  readonly handling: Handling
}

interface WaitingSender {
  readonly messages: HeldMessage[]
  readonly timer: ReturnType<typeof setTimeout>
  /** Includes the messages that were rejected for exceeding the limit. */
  totalBytes: number
}

class FeatureRegistry implements ClientFeatures {
  readonly extensions: Extensions = {}
  readonly peers: PeerDispatcher
  /** For each extension, the name of the feature that supplies it. */
  readonly #suppliers = new Map<string, string>()
  readonly #client: Client
  readonly #hosts = new Map<string, FeatureHost>()
  readonly #waitingSenders = new Map<PeerLink, WaitingSender>()
  readonly #clock: EdgeClock
  readonly #closing = new AbortController()
  /** The failure that has closed the client, if any. */
  #error: WaypostError | undefined

  // The callbacks that features have registered.
  readonly #linkListeners: ((endpoint: Endpoint) => void)[] = []
  readonly #memberListeners: (() => void)[] = []
  readonly #statusReaders = new Map<string, () => unknown>()
  readonly #closeHandlers: (() => Promise<unknown>)[] = []

  constructor(client: Client) {
    this.#client = client
    this.#clock = new EdgeClock(client.parts.edges, this.#closing.signal)
    this.peers = new PeerDispatcher(client)

    for (const link of client.peering?.links.all.values() ?? []) {
      this.#measure(link)
    }

    // The client may have closed while the features were still loading.
    const { closedError } = client
    if (closedError !== undefined) {
      this.abort(closedError.code === 'closed' ? undefined : closedError)
    }
  }

  // ---- hosts and extensions ---------------------------------------------------------------------

  getHost(name: string): FeatureHost {
    const existing = this.#hosts.get(name)
    if (existing !== undefined) {
      return existing
    }

    const host = this.#createHost(name)
    this.#hosts.set(name, host)
    featureNames.set(host, name)

    return host
  }

  #createHost(name: string): FeatureHost {
    const client = this.#client
    const { parts } = client
    const getError = () => this.#error

    // An ephemeral identity has no storage until something needs one.
    parts.storage ??= memoryStorage()

    // Most features encrypt or verify something, perhaps when the network has gone. If this
    // download fails, the first use tries again.
    parts.suite.preload?.().catch(parts.failures.reporter('loading cryptography'))

    return {
      waypost: client.attachedApi,
      self: toFeatureIdentity(parts, parts.identity, name),
      suite: parts.suite,
      peers: this.peers.addFeature(name),
      storage: storageOfFeature(parts.storage, name, parts.network),
      edge: createEdgeAccess(client, this.#clock),
      report: {
        dropped: client.dropped,
        failure: (activity) => parts.failures.reporter(`${name}: ${activity}`),
        status: (read) => {
          this.#statusReaders.set(name, read)
        },
        get tracer() {
          return client.peering?.tracer
        },
      },
      signal: this.#closing.signal,
      get error() {
        return getError()
      },
      onClose: (save) => {
        this.#closeHandlers.push(save)
      },
    }
  }

  extend(feature: string, extensions: Extensions): void {
    for (const point of Object.keys(extensions)) {
      const supplier = this.#suppliers.get(point) ?? feature
      if (supplier !== feature) {
        throw new RangeError(`extend: the feature '${supplier}' already supplies ${point}`)
      }

      this.#suppliers.set(point, feature)
    }

    Object.assign(this.extensions, extensions)

    // A platform without WebRTC can connect directly after all if a feature brings a transport.
    const { parts } = this.#client
    if (extensions.connector && parts.directDisabledReason === 'no-webrtc') {
      parts.directDisabledReason = undefined
    }
  }

  // ---- subscriptions of features ----------------------------------------------------------------

  /** Calls the listener when a link has changed its path, or has ended. */
  watchLinks(listener: (endpoint: Endpoint) => void): void {
    this.#linkListeners.push(listener)
  }

  /** Calls the listener when the members of one of the application's rooms have changed. */
  watchMembers(listener: () => void): void {
    this.#memberListeners.push(listener)
  }

  // ---- calls from the client --------------------------------------------------------------------

  get status(): FeatureStatus {
    const status: Record<string, unknown> = {}
    for (const [name, read] of this.#statusReaders) {
      const value = read()
      if (value !== undefined) {
        status[name] = value
      }
    }

    return status
  }

  pathChanged(link: PeerLink): void {
    this.#measure(link)

    // A link becomes visible when its endpoint appears in one of the application's rooms.
    if (link.isVisible) {
      this.#releaseMessages(link)
    }

    for (const listener of this.#linkListeners) {
      listener(link)
    }

    this.peers.pathChanged(link)
  }

  #measure(link: PeerLink): void {
    ensureMeter(link, () => this.#client.peering?.monitor)
  }

  membersChanged(): void {
    for (const listener of this.#memberListeners) {
      listener()
    }
  }

  // ---- messages that come before their sender ---------------------------------------------------
  //
  // A sender may learn of a shared room before we do, and write to us at once over a link that a
  // feature has opened. We deliver such messages when the link becomes visible, or reject them if
  // that takes too long.

  holdUntilJoined(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    if (this.#closing.signal.aborted) {
      handling.reject('unwanted')
      return
    }

    const sender: WaitingSender = this.#waitingSenders.get(from) ?? {
      messages: [],
      timer: setTimeout(() => this.#releaseMessages(from), UNLISTED_WAIT_MS),
      totalBytes: 0,
    }

    this.#waitingSenders.set(from, sender)
    sender.totalBytes += bytes.length + LINK_OVERHEAD_BYTES

    if (sender.totalBytes > BYTES_PER_SENDER_MAX) {
      rejectAndCount(this.#client, { handling }, 'unwanted')
    } else {
      sender.messages.push({ bytes: bytes.slice(), via, handling })
    }
  }

  /**
   * Ends the wait for a sender, because it has become visible, its time is up, or we are closing.
   * Its messages are delivered if it is visible, and rejected otherwise.
   */
  #releaseMessages(from: PeerLink): void {
    const sender = this.#waitingSenders.get(from)
    if (sender === undefined) {
      return
    }

    this.#waitingSenders.delete(from)
    clearTimeout(sender.timer)

    for (const { bytes, via, handling } of sender.messages) {
      if (from.isVisible) {
        this.#client.peering?.receive(from, 'messages', bytes, via, handling)
      } else {
        rejectAndCount(this.#client, { handling }, 'unwanted')
      }
    }
  }

  // ---- impostors --------------------------------------------------------------------------------
  //
  // For each member, the edge states an access: which user it is, and what it may do. If the
  // member's key is not that user's, we replace its access with one that has no user and no rights,
  // and list it in `room.unapproved`. The application sees that milder word, because the member may
  // be the real user with a new key.

  verifyAllMembers(): void {
    for (const connection of this.#client.peering?.connections ?? []) {
      for (const member of connection.members) {
        this.verifyMember(connection, member)
      }
    }
  }

  verifyMember(room: ListingRoom, member: KnownMember): void {
    const { access } = member
    if (access === undefined) {
      return
    }

    // An impostor's access keeps the edge's original in `stated`. We always judge the original.
    // Until the feature `users` has loaded, we know no keys, and no key counts as wrong.
    const stated = access.stated ?? access
    const isImpostor =
      stated.userId !== undefined &&
      (this.extensions.isImpostor?.(stated.userId, member.id) ?? false)
    const wasImpostor = access.isImpostor ?? false
    if (isImpostor === wasImpostor) {
      return
    }

    member.access = isImpostor ? { denied: ALL_DENIED, user: '', isImpostor, stated } : stated
    room.machine.roster.access.set(member.connectionId, member.access)

    // Update which members the application sees. We defer that, because the room may be in the
    // middle of announcing its members.
    queueMicrotask(() => this.#client.peering?.findRoom(room.name)?.refilter())
  }

  /** An update scans all members, so one for every arrival would make joining quadratic. */
  updateUnapproved(roomName: string, member: KnownMember): void {
    const room = this.#client.peering?.findRoom(roomName)
    if (room !== undefined && (member.access?.isImpostor || room.unapproved.length > 0)) {
      const scheduleUpdate = getUpdateScheduler(room)
      scheduleUpdate()
    }
  }

  // ---- closing ----------------------------------------------------------------------------------

  /** Tells the features that the client is closing. */
  abort(error?: WaypostError): void {
    this.#error = error

    for (const link of this.#waitingSenders.keys()) {
      this.#releaseMessages(link)
    }

    this.#closing.abort(error ?? new WaypostError('closed', 'this Waypost is closed'))
  }

  /** Waits for the features to save their work. */
  async close(): Promise<void> {
    const saving = this.#closeHandlers.map((save) => save())
    // Every feature gets to finish before a failure is reported.
    await Promise.allSettled(saving)
    await Promise.all(saving)
  }
}

/**
 * Each room has one function that schedules an update of `room.unapproved`.
 * Calls in quick succession share one update, in a microtask.
 */
const getUpdateScheduler = /* @__PURE__ */ oncePer((room: AppRoom) =>
  oncePerMicrotask(() => {
    const unapproved = room.connection.members
      .filter(({ access }) => access?.isImpostor)
      .map(({ id, connectionId, access }) => ({ id, connectionId, userId: access?.stated?.userId }))

    if (JSON.stringify(unapproved) !== JSON.stringify(room.unapproved)) {
      room.unapproved = unapproved
      room.shared.emit('unapproved')
    }
  }),
)

/**
 * Builds `host.self`. It leaves out the core's secrets, and its key refuses to sign in the core's
 * signature contexts, so that a feature cannot sign a link's keys or a request for a pass.
 */
export function toFeatureIdentity(
  { suite, network, isPersistent }: ClientParts,
  identity: Identity,
  feature: string,
): FeatureIdentity {
  const { sessionSecret, connectionKey, featureKey, key, ...publicFields } = identity

  // An ephemeral identity has no feature key, and its secrets need not outlive the client.
  const rootSecret = featureKey ?? suite.random(32)

  return {
    ...publicFields,
    network,
    isPersistent,
    key: {
      publicKey: key.publicKey,
      preimage: key.preimage,
      sign: async (context, message) => {
        throwIfReserved(context)
        return key.sign(context, message)
      },
      signCompact: async (context, message) => {
        throwIfReserved(context)
        return key.signCompact(context, message)
      },
    },
    secret: (use) => featureSecret(suite, rootSecret, { feature, network, use }),
  }
}

function throwIfReserved(context: Uint8Array): void {
  if (Object.values(CONTEXTS).some((reserved) => equalBytes(reserved, context))) {
    throw new RangeError(
      'sign: this context is reserved for the core; define a separate context for the feature',
    )
  }
}
