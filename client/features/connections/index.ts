// The entry point of the connections feature, which manages a client's direct links and divides its
// bandwidth. The functions here forward to the implementation in connections.ts, which loader.ts
// loads on first use.
//
// Applications use `enableConnections`, `configure` and `hold`. The rest is for other features.

import type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
import {
  type BaseWaypost,
  type Contact,
  enableFeature,
  loadCode,
  type PeerId,
  whenReady,
} from '../../host/index.ts'
import { getLoader } from './loader.ts'
import type {
  ConnectionsStatus,
  HeldLink,
  Holder,
  HolderListener,
  Overlay,
  OverlayListener,
} from './types.ts'

export type { Share } from '../../../protocol/core/base/traffic.ts'
export type { ConnectionSettings } from '../../../protocol/features/connections/settings.ts'
export { type RankedEdge, rankEdges } from './rank-edges.ts'
export type {
  HeldLink,
  Holder,
  HolderListener,
  Overlay,
  OverlayListener,
  OverlaySendOptions,
} from './types.ts'

declare module '../../host/index.ts' {
  interface FeatureStatus {
    /** Undefined until the application or a feature has used this feature. */
    readonly connections?: ConnectionsStatus
  }
}

/**
 * Makes this client's streams and files yield to its unreliable messages, as a game needs, and lets
 * it cooperate with peers that manage their links. The client also detects its NAT, and measures
 * which path and which TURN server are fastest. The other functions here turn all that on too.
 *
 * @example
 * enableConnections(waypost)
 */
export function enableConnections(waypost: BaseWaypost): void {
  enableFeature(waypost, 'connections', getLoader) // The first call of `getLoader` installs it.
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
  waypost: BaseWaypost,
  settings: Partial<ConnectionSettings>,
): Promise<void> {
  enableConnections(waypost)
  await whenReady(waypost, 'configure')

  const implementation = await getLoader(waypost).load()
  implementation.configure(settings)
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
export async function hold(waypost: BaseWaypost, peer: Contact | PeerId): Promise<HeldLink> {
  await whenReady(waypost, 'hold')
  const implementation = await getLoader(waypost).load()
  return implementation.hold(peer)
}

// ---- for other features

/**
 * Joins an overlay, which is a mesh of direct links among all peers that pass the same name. It
 * opens links once you have set the hidden room in which to find those peers, and their number.
 *
 * @example
 * const overlay = await joinOverlay(waypost, 'news', {
 *   neighbour() {},
 *   message: (from, bytes) => console.log(bytes),
 * })
 * overlay.setGroups('waypost/group/news') // The name must begin with `waypost/group/`.
 * overlay.setSize(20) // Our estimate of the number of peers, which determines the shape.
 */
export async function joinOverlay(
  waypost: BaseWaypost,
  name: string,
  listener: OverlayListener,
): Promise<Overlay> {
  const [implementation, { ManagedOverlay }] = await Promise.all([
    getLoader(waypost).load(),
    loadCode(() => import('./overlay.ts')),
  ])

  return new ManagedOverlay(name, listener, implementation)
}

/**
 * Lets a feature keep links open to peers of its own choice. The connection pool opens the links,
 * monitors them and limits their number.
 */
export async function openHolder(waypost: BaseWaypost, listener: HolderListener): Promise<Holder> {
  const implementation = await getLoader(waypost).load()
  return implementation.pool.createHolder(listener)
}

/**
 * Makes bulk streams yield to the application's reliable messages as well as to its unreliable
 * ones, until the signal is aborted. Features that stream continuously call this.
 */
export function yieldToReliableMessages(waypost: BaseWaypost, signal: AbortSignal): void {
  getLoader(waypost).countReliableMessages(signal)
}

/** Makes bulk streams give way to audio and video whenever `isInCall` returns true. */
export function yieldToCalls(waypost: BaseWaypost, isInCall: () => boolean): void {
  getLoader(waypost).isInCall = isInCall
}
