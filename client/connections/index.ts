// The entry point of the connections feature, which manages a client's direct links and divides its
// bandwidth. The functions here forward to the implementation in connections.ts, which `Loader`
// loads on first use.

import { LIVE_MS } from '../../protocol/connections/limits.ts'
import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { lazy } from '../../protocol/core/base/promises.ts'
import {
  type Contact,
  type Feature,
  type FeatureHost,
  getFeatureHost,
  loadCode,
  nowMs,
  oncePer,
  type PeerId,
  type Waypost,
} from '../core/index.ts'
import { extendCore, getLinkTuning, type StreamShaper } from '../core/internals.ts'
import type {
  ConnectionsStatus,
  HeldLink,
  Holder,
  HolderListener,
  Overlay,
  OverlayListener,
} from './types.ts'

/**
 * While `yieldToChat` is active, bulk streams keep yielding for this long after each reliable
 * message, because people pause while they chat.
 */
const CHAT_MS = 60_000

export type { ConnectionSettings } from '../../protocol/connections/settings.ts'
export type { Share } from '../../protocol/core/base/traffic.ts'
export { type RankedEdge, rankEdges } from './rank-edges.ts'
export type {
  HeldLink,
  Holder,
  HolderListener,
  Overlay,
  OverlayListener,
  OverlaySendOptions,
} from './types.ts'

declare module '../core/index.ts' {
  interface FeatureStatus {
    /** Undefined until the application or a feature has used the connection manager. */
    readonly connections?: ConnectionsStatus
  }
}

/**
 * Changes bandwidth limits and other connection settings. Settings that you leave out keep their
 * current values.
 *
 * @throws {TypeError | RangeError} if a setting is unknown or invalid. In that case, nothing is
 * changed.
 * @example
 * await configure(waypost, { uploadKbps: 2_000, linksMax: 12 })
 */
export async function configure(
  waypost: Waypost,
  settings: Partial<ConnectionSettings>,
): Promise<void> {
  const manager = await getLoader(waypost).load()
  manager.configure(settings)
}

/**
 * Opens a direct link to a peer and keeps it open until you release it, reconnecting after
 * failures.
 *
 * @throws {WaypostError} `peer-unreachable` if the peer shares no room with this client.
 * @example
 * const link = await hold(waypost, peer)
 * console.log(link.state, link.roundTripMs)
 * link.release()
 */
export async function hold(waypost: Waypost, peer: Contact | PeerId): Promise<HeldLink> {
  const manager = await getLoader(waypost).load()
  return manager.hold(peer)
}

/**
 * Joins an overlay, which is a mesh of direct links among all peers that pass the same name.
 *
 * @example
 * const overlay = await joinOverlay(waypost, 'news', {
 *   neighbour() {},
 *   message: (from, bytes) => console.log(bytes),
 * })
 * overlay.setGroups('waypost/group/news')
 * overlay.setSize(20)
 */
export async function joinOverlay(
  waypost: Waypost,
  name: string,
  listener: OverlayListener,
): Promise<Overlay> {
  const [manager, { ManagedOverlay }] = await Promise.all([
    getLoader(waypost).load(),
    loadCode(() => import('./overlay.ts')),
  ])

  return new ManagedOverlay(name, listener, manager)
}

/**
 * Lets a feature keep links open to peers of its own choice. The connection pool opens the links,
 * monitors them and limits their number.
 */
export async function openHolder(waypost: Waypost, listener: HolderListener): Promise<Holder> {
  const manager = await getLoader(waypost).load()
  return manager.pool.holder(listener)
}

/**
 * Makes bulk streams also yield to the application's reliable messages, until the signal is
 * aborted. Features that stream continuously call this.
 */
export function yieldToChat(waypost: Waypost, signal: AbortSignal): void {
  const loader = getLoader(waypost)
  loader.chatRequests++
  signal.addEventListener('abort', () => loader.chatRequests--, { once: true })
}

/** Installs the feature. */
export function openConnections(waypost: Waypost): void {
  getLoader(waypost)
}

/**
 * Makes this client's streams and files yield to its unreliable messages, as a game needs, and lets
 * it cooperate with peers that manage their links. The other functions here also turn that on.
 *
 * @example
 * const waypost = await connect('/edge', { features: [connections] })
 */
export const connections: Feature = {
  name: 'connections',
  load: async () => ({ open: openConnections }),
}

const getLoader = oncePer((waypost: Waypost) => new Loader(getFeatureHost(waypost, 'connections')))

/**
 * Loads the implementation when a peer sends us a frame, or when a stream transfers data during a
 * call or a game.
 */
class Loader {
  /** The number of active `yieldToChat` requests. */
  chatRequests = 0
  readonly #host: FeatureHost
  readonly load = lazy(() =>
    loadCode(() => import('./connections.ts')).then(
      ({ Connections }) => new Connections(this.#host, () => this.#isLive()),
      (error) => {
        this.#host.report.failure('loading')(error)
        throw error
      },
    ),
  )

  constructor(host: FeatureHost) {
    this.#host = host
    host.peers.onMessage(
      (from, bytes) => void this.load().then((loaded) => loaded.receive(from, bytes), ignore),
    )

    // The core asks a *shaper* before a stream sends data (`turn`), and tells it how much data has
    // been transferred (`moved`). This placeholder loads the implementation once shaping is needed,
    // and the implementation then replaces it. If loading fails, streams are not limited.
    const streamShaper: StreamShaper = {
      turn: (to, share, bytes) => {
        if (!this.#isNeeded()) {
          return undefined
        }

        return this.load().then(
          ({ traffic }) => traffic.turn(to, share, bytes) ?? bytes,
          () => bytes,
        )
      },
      moved: (endpoint, isOurs, bytes) => {
        if (this.#isNeeded()) {
          this.load().then(({ traffic }) => traffic.moved(endpoint, isOurs, bytes), ignore)
        }
      },
    }

    extendCore(host, { streamShaper })
  }

  /** Streams bypass the implementation until it has been requested, or live traffic begins. */
  #isNeeded(): boolean {
    return this.load.promise !== undefined || this.#isLive()
  }

  /** Returns true during a call, a game or a chat, which bulk streams must not delay. */
  #isLive(): boolean {
    const { messageAtMs, datagramAtMs, isRealtime } = getLinkTuning(this.#host).activity
    const isChatting = this.chatRequests > 0 && nowMs() < messageAtMs + CHAT_MS
    const hasRecentDatagrams = nowMs() < datagramAtMs + LIVE_MS

    return isChatting || isRealtime || hasRecentDatagrams
  }
}

/** Ignores a failure to load the implementation, which `load` has already reported. */
const ignore = () => {}
