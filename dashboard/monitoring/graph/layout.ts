// Keeps the graph's *scene*, which is a topology together with the positions of its peers. A Web
// Worker computes those positions, so that the page stays responsive with a thousand peers. It
// gets one *task* for each topology, and sends many updates while the peers move into place. The
// scene also has each room's *hull*, the outline around its members.

import type { Topology } from '../responses.ts'
import type { LayoutTask, LayoutUpdate } from './layout-worker.ts'
import { buildScene, type Hull, roomHulls, type Scene } from './scene.ts'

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
