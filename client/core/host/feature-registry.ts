// Connects features to one client: creates the `FeatureHost` of each, and routes messages by
// feature name.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { CONTEXTS } from '../../../protocol/core/crypto/contexts.ts'
import { LINK_OVERHEAD_BYTES, STRANGER_WAITS_MS } from '../../../protocol/core/link/limits.ts'
import {
  type KnownMember,
  lacks,
  type MemberAccess,
} from '../../../protocol/core/room/client/roster.ts'
import {
  encodeFeatureMessage,
  tryDecodeFeatureMessage,
} from '../../../protocol/core/wire/feature-message.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import type { Via, Waypost } from '../api.ts'
import type { Endpoint, FeatureStatus, PeerId } from '../base/types.ts'
import { reject } from '../channels/messages.ts'
import { clientOf, isForClientChannel, type WaypostClient } from '../client.ts'
import { EdgeClock } from '../edge/edge-clock.ts'
import type { ClientFeatures, Extensions, RouterPort } from '../extensions.ts'
import { featureSecret } from '../identity/feature-secret.ts'
import type { Identity } from '../identity/identity.ts'
import { memoryStorage } from '../identity/memory-storage.ts'
import { storageBelow } from '../identity/storage.ts'
import type { Handling, PeerLink } from '../link/peer-link.ts'
import type { Relay } from '../link/relay-path.ts'
import { BLOCKED } from '../room/blocked-peers.ts'
import { edgeAccess, edgeDirectory } from './edge-directory.ts'
import type { ApplicationRooms, FeatureHost } from './feature-host.ts'
import { linkControl } from './link-control.ts'
import { attachMeter } from './link-measurements.ts'
import { roomAccess } from './room-access.ts'

/** Maximum size of the messages that wait for their sender to join one of our rooms. */
const STRANGER_BYTES_MAX = 65_536

/** Replaces the access of an impostor, so that its link carries nothing for the application. */
const IMPOSTOR: MemberAccess = { denied: 255, user: '', isImpostor: true }

interface HeldMessages {
  readonly messages: [Uint8Array, Via, Handling][]
  readonly timer: ReturnType<typeof setTimeout>
  bytes: number
}

/**
 * Holds messages from endpoints that the application cannot see yet. A sender may learn that we are
 * in the same room before we learn it.
 */
class EarlyMessages {
  readonly #client: WaypostClient
  readonly #held = new Map<PeerLink, HeldMessages>()

  constructor(client: WaypostClient) {
    this.#client = client
  }

  hold(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    const held: HeldMessages = this.#held.get(from) ?? {
      messages: [],
      timer: setTimeout(() => this.release(from), STRANGER_WAITS_MS),
      bytes: 0,
    }

    this.#held.set(from, held)
    held.bytes += bytes.length + LINK_OVERHEAD_BYTES

    if (held.bytes > STRANGER_BYTES_MAX) {
      reject(this.#client, { handling }, 'unwanted')
    } else {
      held.messages.push([bytes.slice(), via, handling])
    }
  }

  /**
   * Delivers the held messages if the endpoint has appeared in one of the application's rooms, and
   * rejects them otherwise.
   */
  release(from: PeerLink): void {
    const held = this.#held.get(from)
    if (held === undefined) {
      return
    }

    this.#held.delete(from)
    clearTimeout(held.timer)

    for (const [bytes, via, handling] of held.messages) {
      if (from.isVisible) {
        this.#client.receive(from, bytes, via, handling)
      } else {
        reject(this.#client, { handling }, 'unwanted')
      }
    }
  }

  close(): void {
    for (const link of this.#held.keys()) {
      this.release(link)
    }
  }
}

interface Feature {
  readonly peerHandlers: ((endpoint: Endpoint, isConnected: boolean) => void)[]
  readonly messageHandlers: ((from: Endpoint, bytes: Uint8Array) => void)[]
  readStatus: () => unknown
  right?: keyof typeof DENIED
}

/**
 * Returns the host through which the named feature uses this client. Later calls return the same
 * host.
 *
 * @example
 * const host = hostOf(waypost, 'echo')
 * host.onMessage((from, bytes) => void host.send(from, bytes).catch(host.reportFailure('echoing')))
 */
export function hostOf(waypost: object, feature: string): FeatureHost {
  const client = clientOf(waypost)
  const registry =
    client.features instanceof FeatureRegistry ? client.features : new FeatureRegistry(client)
  client.features = registry

  return registry.hostOf(feature)
}

/**
 * Adapts a handler for `onPeer` so that it is called only when a peer's first endpoint connects,
 * and when its last one disconnects.
 */
export function perPeer(
  handler: (peer: PeerId, isConnected: boolean) => void,
): (endpoint: Endpoint, isConnected: boolean) => void {
  const endpoints = new Map<PeerId, number>()
  return ({ id }, isConnected) => {
    const before = endpoints.get(id) ?? 0
    const now = before + (isConnected ? 1 : -1)
    if (now === 0) {
      endpoints.delete(id)
    } else {
      endpoints.set(id, now)
    }

    if (before === 0 || now === 0) {
      handler(id, isConnected)
    }
  }
}

class FeatureRegistry implements ClientFeatures {
  readonly extensions: Extensions = {}
  /** For each extension, the name of the feature that supplies it. */
  readonly #suppliers = new Map<string, string>()
  readonly #client: WaypostClient
  readonly #early: EarlyMessages
  readonly #hosts = new Map<string, FeatureHost>()
  readonly #features = new Map<string, Feature>()
  /** For the access of each impostor, the access that the edge has stated. */
  readonly #statedAccess = new WeakMap<MemberAccess, MemberAccess>()
  readonly #connected = new Set<PeerLink>()
  readonly #linkHandlers: ((endpoint: Endpoint) => void)[] = []
  readonly #memberHandlers: (() => void)[] = []
  readonly #closeHandlers: (() => Promise<unknown>)[] = []
  readonly #closing = new AbortController()
  readonly #clock: EdgeClock

  constructor(client: WaypostClient) {
    this.#client = client
    this.#clock = new EdgeClock(client.parts.edges, this.#closing.signal)
    this.#early = new EarlyMessages(client)

    for (const link of client.links.all.values()) {
      if (isForFeatures(link)) {
        this.#connected.add(link)
      }
    }

    for (const link of client.links.all.values()) {
      attachMeter(link, client)
    }

    if (client.isClosed) {
      this.abort() // The client closed while the features were still loading.
    }
  }

  hostOf(name: string): FeatureHost {
    const host = this.#hosts.get(name) ?? this.#open(name)
    this.#hosts.set(name, host)
    return host
  }

  #open(name: string): FeatureHost {
    const feature: Feature = { peerHandlers: [], messageHandlers: [], readStatus: () => undefined }
    this.#features.set(name, feature)

    const client = this.#client
    const { parts, links } = client
    parts.storage ??= memoryStorage()

    return {
      name,
      waypost: client.api,
      ...featureKeys(client, parts.identity, name),
      isPersistent: parts.isPersistent,
      network: parts.network,
      suite: parts.suite,
      clock: this.#clock,
      signal: this.#closing.signal,
      onClose: (save) => void this.#closeHandlers.push(save),
      onPeer: (handler) => {
        feature.peerHandlers.push(handler)
        for (const link of this.#connected) {
          handler(link, true)
        }
      },
      send: async (to, bytes, { reliable = true, mayHandshake = false, ...options } = {}) => {
        const link = linkTo(client, to, name)
        if (!link?.isReachable && !(mayHandshake && link?.via)) {
          throw unreachable(to)
        }

        const message = encodeFeatureMessage({ feature: name, bytes })
        if (reliable) {
          await link.send('service', message, { share: 'live', ...options })
        } else {
          link.sendDatagram(message)
        }
      },
      onMessage: (handler) => void feature.messageHandlers.push(handler),
      onStream: (handler) =>
        void client.streamHandlers.set(streamLabel(name), (stream, from) =>
          this.#allows(feature, from) ? handler(stream, from) : stream.reset(),
        ),
      requireRight: (right) => {
        feature.right = right
      },
      isBlocked: (peer) => links.blocked.has(peer),
      storage: storageBelow(parts.storage, `${name}/${parts.network}/`),
      edge: edgeAccess(parts.edges),
      dropped: client.dropped,
      reportFailure: (activity) => parts.failures.reporter(`${name}: ${activity}`),
      showStatus: (read) => {
        feature.readStatus = read
      },
      get tracer() {
        return client.roomTracer
      },
      extend: (extensions) => this.#extend(name, extensions),
      client: clientControl(client),
      rooms: roomControl(client, (handler) => void this.#memberHandlers.push(handler)),
      edges: edgeDirectory(parts.edges),
      links: linkControl(client, name, (handler) => void this.#linkHandlers.push(handler)),
    }
  }

  #allows({ right }: Feature, { connectionId }: Endpoint): boolean {
    if (right === undefined) {
      return true
    }

    const { links } = this.#client
    const link = links.all.get(connectionId)
    const access = link?.featureAccess

    // We do not know the rights of an endpoint that never shared a room with us. On a closed edge,
    // such an endpoint is allowed only if it is visible to the application.
    const isAllowed = access
      ? !lacks({ access }, DENIED[right])
      : link?.isVisible || !links.hasSeenRights
    if (!isAllowed) {
      this.#client.dropped('not-allowed')
    }

    return isAllowed
  }

  #extend(feature: string, extensions: Extensions): void {
    for (const part of Object.keys(extensions)) {
      const supplier = this.#suppliers.get(part) ?? feature
      if (supplier !== feature) {
        throw new RangeError(`extend: the feature '${supplier}' already supplies ${part}`)
      }

      this.#suppliers.set(part, feature)
    }

    Object.assign(this.extensions, extensions)

    const { parts } = this.#client
    if (extensions.connector && parts.notDirect === 'no-webrtc') {
      parts.notDirect = undefined
    }

    const router = extensions.messageRouter
    if (router !== undefined) {
      router.install(routerPort(this.#client))
      this.#client.channels.onListen = (event) => router.listenerAdded(event)
    }
  }

  hold(from: PeerLink, bytes: Uint8Array, via: Via, handling: Handling): void {
    if (this.#closing.signal.aborted) {
      handling.refuse('unwanted')
    } else {
      this.#early.hold(from, bytes, via, handling)
    }
  }

  /** Notifies all features when an endpoint connected or disconnected. */
  linkChanged(link: PeerLink): void {
    attachMeter(link, this.#client)

    if (link.isVisible) {
      this.#early.release(link)
    }

    for (const handler of this.#linkHandlers) {
      handler(link)
    }

    const isConnected = isForFeatures(link) && !link.isClosed
    if (this.#connected.has(link) === isConnected) {
      return
    }

    if (isConnected) {
      this.#connected.add(link)
    } else {
      this.#connected.delete(link)
    }

    for (const { peerHandlers } of this.#features.values()) {
      for (const handler of peerHandlers) {
        handler(link, isConnected)
      }
    }
  }

  receive(from: Endpoint, message: Uint8Array): void {
    const decoded = tryDecodeFeatureMessage(message)
    if (decoded === undefined) {
      return this.#client.dropped('malformed')
    }

    const feature = this.#features.get(decoded.feature)
    if (feature === undefined || !this.#allows(feature, from)) {
      return
    }

    const bytes = decoded.bytes.slice()
    for (const handler of feature.messageHandlers) {
      handler(from, bytes)
    }
  }

  get status(): FeatureStatus {
    const entries = [...this.#features].map(
      ([name, { readStatus }]) => [name, readStatus()] as const,
    )
    return Object.fromEntries(entries.filter(([, status]) => status !== undefined))
  }

  checkUser(room: Relay, member: KnownMember): void {
    const { access, id, connectionId } = member
    if (access === undefined) {
      return
    }

    // A link takes its user from this entry, even if a malicious edge has listed the member under
    // the connection id of another peer's link.
    const stated = this.#statedAccess.get(access) ?? access
    const link = this.#client.links.all.get(connectionId)
    const isOtherPeer = link !== undefined && !link.isUnverified && link.id !== id
    const isImpostor =
      stated.userId !== undefined &&
      (isOtherPeer || this.extensions.isImpostor?.(stated.userId, id) === true)
    const wasImpostor = access !== stated
    if (isImpostor === wasImpostor) {
      return
    }

    member.access = isImpostor ? { ...IMPOSTOR, statedUserId: stated.userId } : stated
    this.#statedAccess.set(member.access, stated)
    room.machine.roster.access.set(connectionId, member.access)

    // The room may be in the middle of announcing its members.
    queueMicrotask(() => this.#client.views.get(room.name)?.refilter())
  }

  membersChanged(): void {
    for (const handler of this.#memberHandlers) {
      handler()
    }
  }

  abort(cause?: unknown): void {
    this.#early.close()
    this.#closing.abort(new WaypostError('closed', 'this Waypost is closed', { cause }))
  }

  async close(): Promise<void> {
    const saving = this.#closeHandlers.map((save) => save())
    // Every feature gets to finish before a failure is reported.
    await Promise.allSettled(saving)
    await Promise.all(saving)
  }
}

function routerPort(client: WaypostClient): RouterPort {
  return {
    deliver: (parties, data, via, handling) => {
      const id = parties.from.id as PeerId
      const message = client.decode({ id, connectionId: id }, data, via, handling)
      if (message === undefined) {
        return
      }

      if (isForClientChannel(message)) {
        client.channels.receive({ ...message, ...parties })
      } else {
        reject(client, message, 'invalid')
      }
    },
    endpointOf: (to, what) => client.linkTo(to, what),
    sendByLink: (to, data, options) => client.send(data, { ...options, to }),
    channelsWithListener: (event) =>
      [...client.channels.byName]
        .filter(([, { listeners }]) => listeners.has(event))
        .map(([name]) => name),
    emitReceipt: (receipt, channel) =>
      client.channels.byName.get(channel)?.listeners.emit('receipt', receipt),
    isBlocked: async (peer) =>
      client.parts.isPersistent
        ? (await client.parts.storage?.get(BLOCKED + peer).catch(() => {})) !== undefined
        : client.links.blocked.has(peer),
  }
}

function clientControl(client: WaypostClient): FeatureHost['client'] {
  return {
    hasToken: client.parts.tokens !== undefined,
    login: client.parts.login,
    replace: client.parts.replace,
    former: client.parts.former ?? [],
    hasPredecessor: () =>
      Boolean(client.parts.former?.length || client.features?.extensions.hasPredecessor?.()),
    replaceIdentity: client.parts.lifecycle?.replace,
    keysOf: (identity, feature) => featureKeys(client, identity, feature),
    connectAs: (identity, replace) =>
      client.parts.reconnect?.({ identity, replace, signal: undefined }) as Promise<Waypost>,
    isImpostor: (userId, id) =>
      userId !== undefined && client.features?.extensions.isImpostor?.(userId, id) === true,
    userOfKey: (id) => client.features?.extensions.userOfKey?.(id),
    checkUsers: () => client.checkUsers(),
    hasFeature: (feature) => client.hasFeature(feature),
    requireFeature: (feature, what) => client.requireFeature(feature, what),
    setUserId: (userId) => void Object.assign(client.api, { userId }),
    emit: (event, change) => void client.listeners.emit(event, change),
    close: (error) => client.close(error),
  }
}

function roomControl(
  client: WaypostClient,
  onMembersChange: ApplicationRooms['onMembersChange'],
): ApplicationRooms {
  return {
    get: (name) => (client.views.has(name) ? roomAccess(client, name) : undefined),
    get all() {
      return [...client.views.keys()].map((name) => roomAccess(client, name))
    },
    onMembersChange,
  }
}

/**
 * If the application cannot see an endpoint, features may use its link only while it is direct, so
 * that features cause no relay costs at the edge.
 */
function isForFeatures({ isReachable, isVisible, via }: PeerLink): boolean {
  return isReachable && (isVisible || via === 'direct')
}

function featureKeys({ parts }: WaypostClient, identity: Identity, feature: string) {
  const key = identity.featureKey ?? parts.suite.random(32)
  const secret = (use: string) =>
    featureSecret(parts.suite, key, { feature, network: parts.network, use })
  return { self: restrictedIdentity(identity), secret }
}

function restrictedIdentity({
  sessionSecret,
  featureKey,
  key,
  ...rest
}: Identity): FeatureHost['self'] {
  return {
    ...rest,
    key: {
      publicKey: key.publicKey,
      preimage: key.preimage,
      sign: async (context, message) => key.sign(unreserved(context), message),
      signCompact: async (context, message) => key.signCompact(unreserved(context), message),
    },
  }
}

function unreserved(context: Uint8Array): Uint8Array {
  if (Object.values(CONTEXTS).some((reserved) => equalBytes(reserved, context))) {
    throw new RangeError(
      'sign: this context is reserved for the core; define a separate context for the feature',
    )
  }

  return context
}

export const streamLabel = (feature: string) => `waypost/${feature}`

export function linkTo(
  { links }: WaypostClient,
  to: Endpoint | PeerId,
  feature: string,
): PeerLink | undefined {
  return typeof to === 'string' ? links.find(to, feature) : links.to(to)
}

export function unreachable(to: Endpoint | PeerId): WaypostError {
  return new WaypostError(
    'peer-unreachable',
    `the peer ${typeof to === 'string' ? to : to.id} is not connected`,
  )
}
