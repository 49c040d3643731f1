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
 * A graph to lay out. It refers to peers by their index in `peerIds`, and the resulting positions
 * are in the same order.
 */
export interface LayoutTask {
  /** Repeated in each update, so that the page can ignore the results of older tasks. */
  readonly taskNumber: number
  /** Peers from the previous task keep their positions. */
  readonly peerIds: readonly string[]
  /** Each peer's rooms, as indexes into `roomNames`. */
  readonly roomsByPeer: readonly (readonly number[])[]
  readonly roomNames: readonly string[]
  /** A flat list of pairs of peer indexes. */
  readonly links: Uint32Array
  /** The factor by which the layout is widened or narrowed, so that it fills the canvas. */
  readonly stretch: number
  /** Skips the animation, and sends only the final positions. */
  readonly skipAnimation: boolean
}

export interface LayoutUpdate {
  readonly taskNumber: number
  /** The x and y coordinates of each peer, interleaved. */
  readonly positions: Float32Array
  /** True once the layout has stopped changing. */
  readonly isSettled: boolean
}

interface Body extends SimulationNodeDatum {
  readonly key: string
  /** A room is an invisible body that attracts its members. */
  readonly isRoom: boolean
}

/** A spring between two linked peers, or between a peer and its room. */
type Spring = SimulationLinkDatum<Body> & { readonly isToRoom: boolean }

const LINK_LENGTH = 46
const ROOM_RADIUS = 30
const LINK_PULL = 0.35
const ROOM_PULL = 0.25
/** A weak force towards the origin keeps unconnected parts of the graph in view. */
const CENTRE_PULL = 0.04
const PEER_REPULSION = 34
const ROOM_REPULSION = 420
const REPULSION_RANGE = 700
/** Steps of this angle spread any number of peers evenly around a point. */
const GOLDEN_ANGLE = 2.4
/** Limits updates to the frame rate of a screen. */
const SHOW_EVERY_MS = 16
/**
 * In d3, *alpha* says how much the bodies still move. It starts at 1, or lower when an existing
 * layout is updated, and decays until the layout has settled.
 */
const UPDATE_ALPHA = 0.35
const SETTLED_ALPHA = 0.012
const ALPHA_DECAY = 0.03

/** The layout of one task while it is being computed. */
interface RunningLayout {
  readonly task: LayoutTask
  readonly peers: readonly Body[]
  readonly simulation: Simulation<Body, Spring>
}

/** The bodies of the previous task, whose positions the next one starts from. */
let bodiesByKey = new Map<string, Body>()
let nextStep: ReturnType<typeof setTimeout> | undefined

self.addEventListener('message', ({ data }: MessageEvent<LayoutTask>) => startLayout(data))

function startLayout(task: LayoutTask): void {
  clearTimeout(nextStep)

  const isFirstLayout = bodiesByKey.size === 0
  const rooms = task.roomNames.map((name) =>
    findOrCreateBody({ key: `room ${name}`, isRoom: true }),
  )
  const peers = task.peerIds.map((id) => findOrCreateBody({ key: `peer ${id}`, isRoom: false }))
  positionNewPeers(task, peers, rooms)

  const bodies = [...peers, ...rooms]
  bodiesByKey = new Map(bodies.map((body) => [body.key, body]))

  const simulation = createSimulation(bodies, listSprings(task, peers, rooms), peers.length)
  if (!isFirstLayout) {
    simulation.alpha(UPDATE_ALPHA)
  }

  while (task.skipAnimation && simulation.alpha() >= SETTLED_ALPHA) {
    simulation.tick()
  }

  step({ task, peers, simulation })
}

/** A body from the previous task keeps its position. */
function findOrCreateBody(fresh: Body): Body {
  return bodiesByKey.get(fresh.key) ?? fresh
}

/** Places new peers beside the room that they join. */
function positionNewPeers(task: LayoutTask, peers: readonly Body[], rooms: readonly Body[]): void {
  for (const [index, peer] of peers.entries()) {
    const [first] = task.roomsByPeer[index] ?? []
    const room = first === undefined ? undefined : rooms[first]
    const isPlaced = peer.x !== undefined
    if (isPlaced || room?.x === undefined || room.y === undefined) {
      continue
    }

    const angle = index * GOLDEN_ANGLE
    peer.x = room.x + Math.cos(angle) * LINK_LENGTH
    peer.y = room.y + Math.sin(angle) * LINK_LENGTH
  }
}

function listSprings(task: LayoutTask, peers: readonly Body[], rooms: readonly Body[]): Spring[] {
  const springs: Spring[] = []
  for (let index = 0; index + 1 < task.links.length; index += 2) {
    const source = peers[task.links[index] ?? 0]
    const target = peers[task.links[index + 1] ?? 0]
    if (source !== undefined && target !== undefined) {
      springs.push({ source, target, isToRoom: false })
    }
  }

  for (const [index, memberships] of task.roomsByPeer.entries()) {
    for (const room of memberships) {
      const source = peers[index]
      const target = rooms[room]
      if (source !== undefined && target !== undefined) {
        springs.push({ source, target, isToRoom: true })
      }
    }
  }

  return springs
}

function createSimulation(
  bodies: Body[],
  springs: Spring[],
  peerCount: number,
): Simulation<Body, Spring> {
  const springForce = forceLink<Body, Spring>(springs).distance(({ isToRoom }) =>
    isToRoom ? ROOM_RADIUS : LINK_LENGTH,
  )

  const defaultStrength = springForce.strength()
  springForce.strength((spring, index, all) =>
    spring.isToRoom ? ROOM_PULL : LINK_PULL * defaultStrength(spring, index, all),
  )

  const repulsion = forceManyBody<Body>()
    .strength(({ isRoom }) => (isRoom ? -ROOM_REPULSION : -PEER_REPULSION))
    .distanceMax(REPULSION_RANGE)
    .theta(1) // Approximates distant bodies more coarsely than by default, which is faster.

  // A small network has space to spare, so its peers stay further apart.
  const peerRadius = peerCount <= 50 ? 22 : 8
  const noOverlap = forceCollide<Body>(({ isRoom }) => (isRoom ? 2 : peerRadius)).iterations(1)

  return forceSimulation(bodies)
    .force('link', springForce)
    .force('push', repulsion)
    .force('apart', noOverlap)
    .force('x', forceX<Body>(0).strength(CENTRE_PULL))
    .force('y', forceY<Body>(0).strength(CENTRE_PULL))
    .alphaMin(SETTLED_ALPHA)
    .alphaDecay(ALPHA_DECAY)
    .stop()
}

/** Runs the simulation for half a frame, posts the positions, and repeats until it has settled. */
function step(layout: RunningLayout): void {
  const { simulation } = layout
  const startedAtMs = performance.now()
  while (
    simulation.alpha() >= SETTLED_ALPHA &&
    performance.now() - startedAtMs < SHOW_EVERY_MS / 2
  ) {
    simulation.tick()
  }

  const isSettled = simulation.alpha() < SETTLED_ALPHA
  postPositions(layout, isSettled)

  if (!isSettled) {
    const elapsedMs = performance.now() - startedAtMs
    nextStep = setTimeout(() => step(layout), Math.max(0, SHOW_EVERY_MS - elapsedMs))
  }
}

function postPositions({ task, peers }: RunningLayout, isSettled: boolean): void {
  const positions = new Float32Array(peers.length * 2)
  for (const [index, { x = 0, y = 0 }] of peers.entries()) {
    positions[index * 2] = x * task.stretch
    positions[index * 2 + 1] = y
  }

  const update: LayoutUpdate = { taskNumber: task.taskNumber, positions, isSettled }

  // This file is type-checked as part of the page, so it uses the form of `postMessage` that
  // windows and workers share.
  self.postMessage(update, { transfer: [positions.buffer] })
}
