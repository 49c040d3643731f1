// The entry point of the connections feature, which manages a client's direct links and divides its
// bandwidth. The functions here forward to the implementation in connections.ts, which loader.ts
// loads on first use.

import type { ConnectionSettings } from '../../protocol/connections/settings.ts'
import { type Contact, type Feature, loadCode, type PeerId, type Waypost } from '../core/index.ts'
import { getLoader } from './loader.ts'
import type {
  ConnectionsStatus,
  HeldLink,
  Holder,
  HolderListener,
  Overlay,
  OverlayListener,
} from './types.ts'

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
  return manager.pool.createHolder(listener)
}

/**
 * Makes bulk streams also yield to the application's reliable messages, until the signal is
 * aborted. Features that stream continuously call this.
 */
export function yieldToChat(waypost: Waypost, signal: AbortSignal): void {
  getLoader(waypost).yieldToChat(signal)
}

/** Makes the client listen for this feature's frames, and shape its streams when necessary. */
export function openConnections(waypost: Waypost): void {
  // Creating the loader registers it with the client.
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
