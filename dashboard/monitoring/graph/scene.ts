// Prepares a topology for drawing: it groups peers and links by their style, and computes the
// outline of each room.

import { polygonHull } from 'd3-polygon'
import { peerGroup, roomLabel } from '../labels.ts'
import type { Topology, TopologyLink } from '../responses.ts'

export type Point = [x: number, y: number]

/** Everything that is needed to draw a topology. It refers to peers by their index there. */
export interface Scene {
  readonly topology: Topology
  /** The x and y coordinates of each peer, interleaved. */
  readonly positions: Float32Array
  readonly hulls: readonly Hull[]
  readonly links: readonly StyledLinks[]
  /** The indexes of the peers in each colour group (see `peerGroup`). */
  readonly peersByGroup: ReadonlyMap<string, readonly number[]>
  /** The links of each peer. */
  readonly linksByPeer: readonly (readonly TopologyLink[])[]
}

/** The outline around a room's members. `x` and `top` are the position of the highest one. */
export interface Hull {
  readonly label: string
  readonly points: readonly Readonly<Point>[]
  readonly x: number
  readonly top: number
  readonly memberCount: number
}

export interface StyledLinks {
  readonly path: TopologyLink['path']
  readonly width: number
  readonly alpha: number
  readonly links: readonly TopologyLink[]
}

export function peerPosition(positions: Float32Array, peer: number): Point {
  return [positions[peer * 2] ?? 0, positions[peer * 2 + 1] ?? 0]
}

/**
 * These thresholds divide links into three latency classes, which are drawn in different styles.
 */
export const FAST_MS = 60
export const SLOW_MS = 180
export const HULL_PADDING = 20
/** The offsets of sixteen points on a circle with the radius of the padding. */
const CIRCLE = Array.from({ length: 16 }, (_, step) => {
  const angle = (step * Math.PI) / 8
  return [Math.cos(angle) * HULL_PADDING, Math.sin(angle) * HULL_PADDING] as const
})
const ROOM_LABEL_CHARS = 28

const LINK_STYLES = [
  { aboveMs: SLOW_MS, width: 0.7, alpha: 0.3 },
  { aboveMs: FAST_MS, width: 1, alpha: 0.45 },
  { aboveMs: -1, width: 1.6, alpha: 0.65 },
]

/** The caller passes in the rooms' outlines, because they are costly and can often be reused. */
export function buildScene(
  topology: Topology,
  positions: Float32Array,
  hulls: readonly Hull[],
): Scene {
  const peersByGroup = Map.groupBy(topology.peers.keys(), (index) =>
    peerGroup(topology.peers[index]),
  )
  const linksByPeer: TopologyLink[][] = topology.peers.map(() => [])

  for (const link of topology.links) {
    linksByPeer[link.a]?.push(link)
    linksByPeer[link.b]?.push(link)
  }

  return {
    topology,
    positions,
    hulls,
    links: splitLinksByStyle(topology.links),
    peersByGroup,
    linksByPeer,
  }
}

/** Groups links by style, in drawing order. A link without a measurement is drawn as a slow one. */
function splitLinksByStyle(links: readonly TopologyLink[]): StyledLinks[] {
  const findStyle = ({ rttMs }: TopologyLink) =>
    LINK_STYLES.find(({ aboveMs }) => (rttMs ?? Infinity) > aboveMs)

  return (['relay', 'direct'] as const).flatMap((path) =>
    LINK_STYLES.map((style) => {
      const matching = links.filter((link) => link.path === path && findStyle(link) === style)
      return { path, ...style, links: matching }
    }),
  )
}

/** Returns the convex hull of each room's members, largest first. */
export function roomHulls({ peers, rooms }: Topology, positions: Float32Array): Hull[] {
  const positionsByRoom: Point[][] = rooms.map(() => [])
  for (const [index, peer] of peers.entries()) {
    for (const room of peer.rooms) {
      positionsByRoom[room]?.push(peerPosition(positions, index))
    }
  }

  const hulls: Hull[] = []
  for (const [room, members] of positionsByRoom.entries()) {
    if (members.length === 0) {
      continue
    }

    const top = Math.min(...members.map(([, y]) => y))
    const [x = 0] = members.find(([, y]) => y === top) ?? []
    const label = roomLabel(rooms[room]?.name ?? '', ROOM_LABEL_CHARS)
    const points = padHull(polygonHull(members) ?? members)
    hulls.push({ label, points, x, top, memberCount: members.length })
  }

  return hulls.sort((one, other) => other.memberCount - one.memberCount)
}

/** Pads an outline and rounds its corners, by taking the hull of circles around its points. */
function padHull(hull: Point[]): Point[] {
  const around = hull.flatMap(([x, y]) => CIRCLE.map(([dx, dy]): Point => [x + dx, y + dy]))
  return polygonHull(around) ?? around
}
