// The interactive graph: a canvas that is redrawn on changes, and can be panned and zoomed by
// mouse, touch or keyboard. A Web Worker computes the layout, so that the page stays responsive
// with a thousand peers.

import { select } from 'd3-selection'
import {
  type D3ZoomEvent,
  type ZoomBehavior,
  type ZoomTransform,
  zoom,
  zoomIdentity,
} from 'd3-zoom'
import { watchColorScheme } from '../../ui/canvas-colors.ts'
import type { Topology } from '../responses.ts'
import { draw } from './canvas-renderer.ts'
import type { LayoutTask, LayoutUpdate } from './layout-worker.ts'
import { type Palette, readPalette } from './palette.ts'
import { buildScene, peerPosition, roomHulls, type Scene } from './scene.ts'
import { type Emphasis, radiusAt } from './view.ts'

type OnSelect = (peer: string | undefined) => void

const SCALE_MIN = 0.05
const SCALE_MAX = 8
const FIT_MARGIN = 52
const FIT_SCALE_MAX = 1.6
/** If the canvas changes its shape by more, as when a phone is turned, the layout is redone. */
const ASPECT_CHANGE_MAX = 0.25
const HULLS_EVERY_MS = 100
const HIT_PIXELS = 12
const KEY_PAN_PIXELS = 60
const KEY_ZOOM = 1.3

export class GraphView {
  readonly #canvas: HTMLCanvasElement
  readonly #resizeObserver = new ResizeObserver(() => this.#resize())
  readonly #stopWatchingColors = watchColorScheme(() => {
    this.#palette = undefined
    this.#drawSoon()
  })
  readonly #onSelect: OnSelect
  readonly #context: CanvasRenderingContext2D
  readonly #worker = new Worker(new URL('./layout-worker.js', import.meta.url), { type: 'module' })
  readonly #zoom: ZoomBehavior<HTMLCanvasElement, unknown>
  readonly #reducedMotion = matchMedia('(prefers-reduced-motion: reduce)')
  #transform: ZoomTransform = zoomIdentity
  #palette: Palette | undefined
  /** What is drawn. It lags behind `#topology` until the worker has laid that out. */
  #scene: Scene | undefined
  #topology: Topology | undefined
  #selectedPeer: string | undefined
  #hoveredPeer: string | undefined
  #emphasizedGroup: string | undefined
  /** Layouts that belong to an earlier task are ignored. */
  #latestTaskNumber = 0
  /** The aspect ratio of the canvas when the layout was last computed. */
  #layoutAspectRatio = 1
  #animationFrame: number | undefined
  #hullsUpdatedAtMs = 0
  /** The view fits the whole graph until the visitor pans or zooms. */
  #isFitted = true

  constructor(canvas: HTMLCanvasElement, onSelect: OnSelect) {
    this.#canvas = canvas
    this.#onSelect = onSelect

    const context = this.#canvas.getContext('2d')
    if (context === null) {
      throw new Error('this browser does not support canvas')
    }

    this.#context = context
    this.#zoom = zoom<HTMLCanvasElement, unknown>()
      .scaleExtent([SCALE_MIN, SCALE_MAX])
      .filter(isGraphGesture)
      .on('zoom', (event) => this.#onZoom(event))
    select(this.#canvas).call(this.#zoom)

    this.#worker.addEventListener('message', ({ data }: MessageEvent<LayoutUpdate>) =>
      this.#onLayout(data),
    )
    this.#canvas.addEventListener('pointermove', (event) => this.#onPointer(this.#peerAt(event)))
    this.#canvas.addEventListener('pointerleave', () => this.#onPointer(undefined))
    this.#canvas.addEventListener('click', (event) => onSelect(this.#peerAt(event)))
    this.#canvas.addEventListener('keydown', (event) => this.#onKey(event))
    this.#resizeObserver.observe(canvas)
  }

  show(topology: Topology): void {
    const previous = this.#topology
    this.#topology = topology

    if (previous === undefined || layoutKey(previous) !== layoutKey(topology)) {
      this.#layOut(topology)
      return
    }

    // The positions can be reused, unless the worker has yet to lay out the previous topology.
    const scene = this.#scene
    if (scene?.topology === previous) {
      this.#scene = { ...buildScene(topology, scene.positions), hulls: scene.hulls }
      this.#drawSoon()
    }
  }

  dispose(): void {
    this.#worker.terminate()
    this.#resizeObserver.disconnect()
    this.#stopWatchingColors()
  }

  select(peer: string | undefined): void {
    this.#selectedPeer = peer
    this.#drawSoon()
  }

  hover(peer: string | undefined): void {
    this.#hoveredPeer = peer
    this.#drawSoon()
  }

  emphasizeGroup(group: string | undefined): void {
    this.#emphasizedGroup = group
    this.#drawSoon()
  }

  zoomBy(factor: number): void {
    this.#isFitted = false
    this.#zoom.scaleBy(select(this.#canvas), factor)
  }

  /** Centres the whole graph, and keeps it fitted while the layout changes. */
  fit(): void {
    this.#isFitted = true

    const { positions } = this.#scene ?? {}
    if (positions === undefined || positions.length === 0) {
      return
    }

    const { left, right, top, bottom } = boundingBox(positions)
    const { clientWidth, clientHeight } = this.#canvas
    const fittingScale = Math.min(
      (clientWidth - 2 * FIT_MARGIN) / Math.max(1, right - left),
      (clientHeight - 2 * FIT_MARGIN) / Math.max(1, bottom - top),
    )
    const scale = Math.min(FIT_SCALE_MAX, Math.max(SCALE_MIN, fittingScale))

    const transform = zoomIdentity
      .translate(clientWidth / 2, clientHeight / 2)
      .scale(scale)
      .translate(-(left + right) / 2, -(top + bottom) / 2)
    select(this.#canvas).call(this.#zoom.transform, transform)
  }

  // ---- layout and drawing

  get #aspectRatio(): number {
    // A hidden canvas has no size, and keeps its last ratio.
    return this.#canvas.clientWidth / this.#canvas.clientHeight || this.#layoutAspectRatio
  }

  #layOut({ peers, rooms, links }: Topology): void {
    this.#latestTaskNumber++
    this.#layoutAspectRatio = this.#aspectRatio

    const task: LayoutTask = {
      taskNumber: this.#latestTaskNumber,
      ids: peers.map(({ id }) => id),
      rooms: peers.map((peer) => peer.rooms),
      roomIds: rooms.map(({ name }) => name),
      links: Uint32Array.from(links.flatMap(({ a, b }) => [a, b])),
      stretch: this.#layoutAspectRatio,
      skipAnimation: this.#reducedMotion.matches,
    }

    this.#worker.postMessage(task)
  }

  #onLayout({ taskNumber, positions, settled }: LayoutUpdate): void {
    const topology = this.#topology
    if (taskNumber !== this.#latestTaskNumber || topology === undefined) {
      return
    }

    const scene = this.#scene
    if (scene?.topology !== topology) {
      const hulls = this.#computeHulls(topology, positions)
      this.#scene = { ...buildScene(topology, positions), hulls }
    } else {
      // Room outlines are expensive, so they are updated less often while peers are moving.
      const areHullsDue = settled || performance.now() - this.#hullsUpdatedAtMs > HULLS_EVERY_MS
      const hulls = areHullsDue ? this.#computeHulls(topology, positions) : scene.hulls
      this.#scene = { ...scene, positions, hulls }
    }

    this.#canvas.dataset.settled = String(settled && positions.length > 0)

    if (this.#isFitted) {
      this.fit()
    }

    this.#drawSoon()
  }

  #computeHulls(topology: Topology, positions: Float32Array): Scene['hulls'] {
    this.#hullsUpdatedAtMs = performance.now()
    return roomHulls(topology, positions)
  }

  #resize(): void {
    const { clientWidth, clientHeight } = this.#canvas
    const pixelRatio = Math.min(2, devicePixelRatio)
    this.#canvas.width = Math.round(clientWidth * pixelRatio)
    this.#canvas.height = Math.round(clientHeight * pixelRatio)

    if (this.#isFitted) {
      this.fit()
    }

    // Resizing clears the canvas, so draw immediately to avoid a blank frame.
    this.#draw()

    const change = Math.abs(this.#aspectRatio / this.#layoutAspectRatio - 1)
    if (this.#topology !== undefined && change > ASPECT_CHANGE_MAX) {
      this.#layOut(this.#topology)
    }
  }

  #drawSoon(): void {
    this.#animationFrame ??= requestAnimationFrame(() => {
      this.#animationFrame = undefined
      this.#draw()
    })
  }

  #draw(): void {
    const width = this.#canvas.clientWidth
    const height = this.#canvas.clientHeight
    if (this.#scene === undefined || width === 0) {
      return
    }

    this.#palette ??= readPalette(this.#canvas)
    const { x, y, k: scale } = this.#transform
    const pixelRatio = this.#canvas.width / width
    this.#context.setTransform(pixelRatio, 0, 0, pixelRatio, 0, 0)
    draw(
      this.#context,
      this.#scene,
      { width, height, x, y, scale },
      this.#emphasis(),
      this.#palette,
    )
  }

  #emphasis(): Emphasis {
    const id = this.#hoveredPeer ?? this.#selectedPeer
    const peers = this.#scene?.topology.peers ?? []
    const index = peers.findIndex((peer) => peer.id === id)

    return { peer: index === -1 ? undefined : index, group: this.#emphasizedGroup }
  }

  // ---- input

  #onZoom({ transform, sourceEvent }: D3ZoomEvent<HTMLCanvasElement, unknown>): void {
    this.#transform = transform

    // Only the visitor's own gestures have a source event.
    if (sourceEvent) {
      this.#isFitted = false
    }

    this.#drawSoon()
  }

  /** Returns the id of the peer nearest to the pointer, if it is close enough to be meant. */
  #peerAt(event: MouseEvent): string | undefined {
    if (this.#scene === undefined) {
      return undefined
    }

    const { topology, positions } = this.#scene
    const [x, y] = this.#transform.invert([event.offsetX, event.offsetY])
    const scale = this.#transform.k

    let nearest: string | undefined
    let nearestDistance = Math.max(HIT_PIXELS / scale, radiusAt(scale))
    for (const [index, { id }] of topology.peers.entries()) {
      const [peerX, peerY] = peerPosition(positions, index)
      const distance = Math.hypot(peerX - x, peerY - y)
      if (distance <= nearestDistance) {
        nearest = id
        nearestDistance = distance
      }
    }

    return nearest
  }

  #onPointer(peer: string | undefined): void {
    if (peer === this.#hoveredPeer) {
      return
    }

    this.#canvas.style.cursor = peer === undefined ? '' : 'pointer'
    this.hover(peer)
    this.#canvas.title = peer ?? ''
  }

  #onKey(event: KeyboardEvent): void {
    const actions: Readonly<Record<string, () => void>> = {
      ArrowLeft: () => this.#pan(KEY_PAN_PIXELS, 0),
      ArrowRight: () => this.#pan(-KEY_PAN_PIXELS, 0),
      ArrowUp: () => this.#pan(0, KEY_PAN_PIXELS),
      ArrowDown: () => this.#pan(0, -KEY_PAN_PIXELS),
      '+': () => this.zoomBy(KEY_ZOOM),
      '=': () => this.zoomBy(KEY_ZOOM),
      '-': () => this.zoomBy(1 / KEY_ZOOM),
      '0': () => this.fit(),
      Escape: () => this.#onSelect(undefined),
    }

    const action = actions[event.key]
    const isBrowserShortcut = event.ctrlKey || event.metaKey || event.altKey
    if (action === undefined || isBrowserShortcut) {
      return
    }

    event.preventDefault()
    action()
  }

  #pan(x: number, y: number): void {
    this.#isFitted = false
    const { k: scale } = this.#transform
    this.#zoom.translateBy(select(this.#canvas), x / scale, y / scale)
  }
}

/**
 * Ignores double clicks, and lets a single finger scroll the page. Two fingers pan and zoom the
 * graph.
 */
function isGraphGesture(event: MouseEvent | TouchEvent): boolean {
  if ('touches' in event) {
    return event.touches.length > 1
  }

  return event.type !== 'dblclick' && event.button === 0
}

function boundingBox(positions: Float32Array) {
  const xs = positions.filter((_, index) => index % 2 === 0)
  const ys = positions.filter((_, index) => index % 2 === 1)

  return {
    left: Math.min(...xs),
    right: Math.max(...xs),
    top: Math.min(...ys),
    bottom: Math.max(...ys),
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
