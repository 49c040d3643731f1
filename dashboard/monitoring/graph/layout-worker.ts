// Computes a force-directed layout in a Web Worker. Peers repel each other. Links and rooms
// pull their peers together.

import {
  forceCollide,
  forceLink,
  forceManyBody,
  forceSimulation,
  forceX,
  forceY,
  type Simulation,
  type SimulationLinkDatum,
  type SimulationNodeDatum,
} from 'd3-force'

/**
 * A graph to lay out. It refers to peers by their index in `ids`, and the resulting positions are
 * in the same order.
 */
export interface LayoutTask {
  /** The peer ids. Peers from the previous task keep their positions. */
  readonly ids: readonly string[]
  /** The indexes of each peer's rooms. */
  readonly rooms: readonly (readonly number[])[]
  readonly roomIds: readonly string[]
  /** A flat list of pairs of peer indexes. */
  readonly links: Uint32Array
  /** The factor by which the layout is widened or narrowed, so that it fills the canvas. */
  readonly stretch: number
  /** Skips the animation, and sends only the final positions. */
  readonly skipAnimation: boolean
}

export interface LayoutUpdate {
  /** Identifies the task, so that the page can ignore results of older ones. */
  readonly task: number
  /** The x and y coordinates of each peer, interleaved. */
  readonly positions: Float32Array
  /** True once the layout has stopped changing. */
  readonly settled: boolean
}

interface Body extends SimulationNodeDatum {
  readonly key: string
  /** A room is an invisible body that attracts its members. */
  readonly isRoom: boolean
}

type Pull = SimulationLinkDatum<Body> & { readonly ofRoom: boolean }

const LINK_LENGTH = 46
const ROOM_RADIUS = 30
/** Limits updates to the frame rate of a screen. */
const SHOW_EVERY_MS = 16
/**
 * The simulation's alpha when an existing layout is updated (`WARM`), and the alpha at which it has
 * settled (`COLD`).
 */
const WARM = 0.35
const COLD = 0.012

let task = 0
let stretch = 1
let peers: Body[] = []
let known = new Map<string, Body>()

let running: ReturnType<typeof setTimeout> | undefined

self.addEventListener('message', ({ data }: MessageEvent<LayoutTask>) => begin(data))

function begin(graph: LayoutTask): void {
  task++
  stretch = graph.stretch
  clearTimeout(running)

  const isNew = known.size === 0
  const rooms = graph.roomIds.map((id) => bodyOf(`room ${id}`, true))
  peers = graph.ids.map((id) => bodyOf(`peer ${id}`, false))
  positionNewPeers(graph, rooms)

  const bodies = [...peers, ...rooms]
  known = new Map(bodies.map((body) => [body.key, body]))

  const simulation = forcesOn(bodies, pullsOf(graph, rooms))
  if (!isNew) {
    simulation.alpha(WARM)
  }

  while (graph.skipAnimation && simulation.alpha() >= COLD) {
    simulation.tick()
  }

  step(simulation)
}

function bodyOf(key: string, isRoom: boolean): Body {
  return known.get(key) ?? { key, isRoom }
}

/** Places new peers beside the room that they join. */
function positionNewPeers(graph: LayoutTask, rooms: readonly Body[]): void {
  for (const [at, peer] of peers.entries()) {
    const [first] = graph.rooms[at] ?? []
    const room = first === undefined ? undefined : rooms[first]
    if (peer.x !== undefined || room?.x === undefined || room.y === undefined) {
      continue
    }

    const angle = at * 2.4 // The golden angle spreads the new peers evenly.
    peer.x = room.x + Math.cos(angle) * LINK_LENGTH
    peer.y = room.y + Math.sin(angle) * LINK_LENGTH
  }
}

function pullsOf(graph: LayoutTask, rooms: readonly Body[]): Pull[] {
  const pulls: Pull[] = []
  for (let at = 0; at + 1 < graph.links.length; at += 2) {
    const [source, target] = [peers[graph.links[at] ?? 0], peers[graph.links[at + 1] ?? 0]]
    if (source !== undefined && target !== undefined) {
      pulls.push({ source, target, ofRoom: false })
    }
  }

  for (const [at, within] of graph.rooms.entries()) {
    for (const room of within) {
      const [source, target] = [peers[at], rooms[room]]
      if (source !== undefined && target !== undefined) {
        pulls.push({ source, target, ofRoom: true })
      }
    }
  }

  return pulls
}

function forcesOn(bodies: Body[], pulls: Pull[]): Simulation<Body, Pull> {
  const link = forceLink<Body, Pull>(pulls).distance(({ ofRoom }) =>
    ofRoom ? ROOM_RADIUS : LINK_LENGTH,
  )

  // A small network has space to spare, so its peers stay further apart.
  const spacing = peers.length <= 50 ? 22 : 8
  const byCount = link.strength()
  link.strength((pull, at, all) => (pull.ofRoom ? 0.25 : 0.35 * byCount(pull, at, all)))

  return forceSimulation(bodies)
    .force('link', link)
    .force(
      'push',
      forceManyBody<Body>()
        .strength(({ isRoom }) => (isRoom ? -420 : -34))
        .distanceMax(700)
        .theta(1),
    )
    .force('apart', forceCollide<Body>(({ isRoom }) => (isRoom ? 2 : spacing)).iterations(1))
    .force('x', forceX<Body>(0).strength(0.04))
    .force('y', forceY<Body>(0).strength(0.04))
    .alphaMin(COLD)
    .alphaDecay(0.03)
    .stop()
}

function step(forces: Simulation<Body, Pull>): void {
  const began = performance.now()
  while (forces.alpha() >= COLD && performance.now() - began < SHOW_EVERY_MS / 2) {
    forces.tick()
  }

  const settled = forces.alpha() < COLD
  postPositions(settled)

  if (!settled) {
    running = setTimeout(
      () => step(forces),
      Math.max(0, SHOW_EVERY_MS - (performance.now() - began)),
    )
  }
}

function postPositions(settled: boolean): void {
  const positions = new Float32Array(peers.length * 2)
  for (const [at, { x = 0, y = 0 }] of peers.entries()) {
    positions[at * 2] = x * stretch
    positions[at * 2 + 1] = y
  }

  const update: LayoutUpdate = { task, positions, settled }

  // This file is type-checked as part of the page, so it uses the form of `postMessage` that
  // windows and workers share.
  self.postMessage(update, { transfer: [positions.buffer] })
}
