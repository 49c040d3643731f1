// Keeps the graph's scene, which is a topology together with the positions of its peers. A Web
// Worker computes those positions, so that the page stays responsive with a thousand peers. It gets
// one task for each topology, and sends many updates while the peers move into place.

import { polygonHull } from 'd3-polygon'
import { peerGroup, roomLabel } from '../labels.ts'
import type { Topology, TopologyLink } from '../responses.ts'
import type { LayoutTask, LayoutUpdate } from './layout-worker.ts'

/** If the canvas changes its shape by more, as when a phone is turned, the layout is redone. */
const ASPECT_CHANGE_MAX = 0.25
const HULLS_EVERY_MS = 100

/** `isSettled` is true once there are peers, and they have stopped moving. */
type OnMoved = (progress: { isSettled: boolean }) => void

export class GraphLayout {
  readonly #canvas: HTMLCanvasElement
  readonly #onMoved: OnMoved
  readonly #worker = new Worker(new URL('./layout-worker.js', import.meta.url), { type: 'module' })
  readonly #reducedMotion = matchMedia('(prefers-reduced-motion: reduce)')
  #topology: Topology | undefined
  #scene: Scene | undefined
  /** Updates that belong to an earlier task are ignored. */
  #latestTaskNumber = 0
  /** The aspect ratio of the canvas when the latest task began. */
  #taskAspectRatio = 1
  #hullsUpdatedAtMs = 0

  constructor(canvas: HTMLCanvasElement, onMoved: OnMoved) {
    this.#canvas = canvas
    this.#onMoved = onMoved
    this.#worker.addEventListener('message', ({ data }: MessageEvent<LayoutUpdate>) =>
      this.#onUpdate(data),
    )
  }

  /** What to draw. It has the previous topology until the worker has placed the new one. */
  get scene(): Scene | undefined {
    return this.#scene
  }

  setTopology(topology: Topology): void {
    const previous = this.#topology
    this.#topology = topology

    if (previous === undefined || layoutKey(previous) !== layoutKey(topology)) {
      this.#startTask(topology)
      return
    }

    // The positions can be reused, unless the worker has yet to lay out the previous topology.
    const scene = this.#scene
    if (scene?.topology === previous) {
      this.#scene = buildScene(topology, scene.positions, scene.hulls)
    }
  }

  /** Redoes the layout if the shape of the canvas has changed much. */
  adaptToCanvas(): void {
    const change = Math.abs(this.#aspectRatio / this.#taskAspectRatio - 1)
    if (this.#topology !== undefined && change > ASPECT_CHANGE_MAX) {
      this.#startTask(this.#topology)
    }
  }

  dispose(): void {
    this.#worker.terminate()
  }

  get #aspectRatio(): number {
    // A hidden canvas has no size, and keeps its last ratio.
    return this.#canvas.clientWidth / this.#canvas.clientHeight || this.#taskAspectRatio
  }

  #startTask({ peers, rooms, links }: Topology): void {
    this.#latestTaskNumber++
    this.#taskAspectRatio = this.#aspectRatio

    const task: LayoutTask = {
      taskNumber: this.#latestTaskNumber,
      peerIds: peers.map(({ id }) => id),
      roomsByPeer: peers.map((peer) => peer.rooms),
      roomNames: rooms.map(({ name }) => name),
      links: Uint32Array.from(links.flatMap(({ a, b }) => [a, b])),
      stretch: this.#taskAspectRatio,
      skipAnimation: this.#reducedMotion.matches,
    }

    this.#worker.postMessage(task)
  }

  #onUpdate({ taskNumber, positions, isSettled }: LayoutUpdate): void {
    const topology = this.#topology
    if (taskNumber !== this.#latestTaskNumber || topology === undefined) {
      return
    }

    const scene = this.#scene
    if (scene?.topology !== topology) {
      const hulls = this.#computeHulls(topology, positions)
      this.#scene = buildScene(topology, positions, hulls)
    } else {
      // Room outlines are expensive, so they are updated less often while peers are moving.
      const areHullsDue = isSettled || performance.now() - this.#hullsUpdatedAtMs > HULLS_EVERY_MS
      const hulls = areHullsDue ? this.#computeHulls(topology, positions) : scene.hulls
      this.#scene = { ...scene, positions, hulls }
    }

    this.#onMoved({ isSettled: isSettled && positions.length > 0 })
  }

  #computeHulls(topology: Topology, positions: Float32Array): Hull[] {
    this.#hullsUpdatedAtMs = performance.now()
    return roomHulls(topology, positions)
  }
}

/**
 * Returns a fingerprint of everything that affects the layout. Latencies change constantly, and are
 * left out.
 */
function layoutKey({ peers, rooms, links }: Topology): string {
  return JSON.stringify({
    peers: peers.map((peer) => `${peer.id} ${peer.rooms}`),
    rooms: rooms.map(({ name }) => name),
    links: links.map(({ a, b }) => `${a} ${b}`),
  })
}

// ---- preparing a topology for drawing -----------------------------------------------------------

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
interface Hull {
  readonly label: string
  readonly points: readonly Readonly<Point>[]
  readonly x: number
  readonly top: number
  readonly memberCount: number
}

interface StyledLinks {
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
function buildScene(topology: Topology, positions: Float32Array, hulls: readonly Hull[]): Scene {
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
function roomHulls({ peers, rooms }: Topology, positions: Float32Array): Hull[] {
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
