// The interactive graph: a canvas that is redrawn on changes, and can be panned and zoomed by
// mouse, touch or keyboard. layout.ts decides where the peers are.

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
import { draw, type Emphasis, type Palette, radiusAt, readPalette } from './canvas-renderer.ts'
import { GraphLayout, peerPosition } from './layout.ts'

type OnSelect = (peer: string | undefined) => void

const SCALE_MIN = 0.05
const SCALE_MAX = 8
const FIT_MARGIN = 52
const FIT_SCALE_MAX = 1.6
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
  readonly #layout: GraphLayout
  readonly #zoom: ZoomBehavior<HTMLCanvasElement, unknown>
  #transform: ZoomTransform = zoomIdentity
  #palette: Palette | undefined
  #selectedPeer: string | undefined
  #hoveredPeer: string | undefined
  #emphasizedGroup: string | undefined
  #animationFrame: number | undefined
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

    this.#layout = new GraphLayout(canvas, (progress) => this.#onMoved(progress))
    this.#canvas.addEventListener('pointermove', (event) => this.#onPointer(this.#peerAt(event)))
    this.#canvas.addEventListener('pointerleave', () => this.#onPointer(undefined))
    this.#canvas.addEventListener('click', (event) => onSelect(this.#peerAt(event)))
    this.#canvas.addEventListener('keydown', (event) => this.#onKey(event))
    this.#resizeObserver.observe(canvas)
  }

  show(topology: Topology): void {
    this.#layout.setTopology(topology)
    this.#drawSoon()
  }

  dispose(): void {
    this.#layout.dispose()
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

    const positions = this.#layout.scene?.positions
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

  // ---- drawing

  #onMoved({ isSettled }: { isSettled: boolean }): void {
    this.#canvas.dataset.settled = String(isSettled)

    if (this.#isFitted) {
      this.fit()
    }

    this.#drawSoon()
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
    this.#layout.adaptToCanvas()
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
    const { scene } = this.#layout
    if (scene === undefined || width === 0) {
      return
    }

    this.#palette ??= readPalette(this.#canvas)
    const { x, y, k: scale } = this.#transform
    const pixelRatio = this.#canvas.width / width
    this.#context.setTransform(pixelRatio, 0, 0, pixelRatio, 0, 0)
    draw({
      context: this.#context,
      scene,
      view: { width, height, x, y, scale },
      emphasis: this.#emphasis(),
      palette: this.#palette,
    })
  }

  #emphasis(): Emphasis {
    const id = this.#hoveredPeer ?? this.#selectedPeer
    const peers = this.#layout.scene?.topology.peers ?? []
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
    const { scene } = this.#layout
    if (scene === undefined) {
      return undefined
    }

    const { topology, positions } = scene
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
