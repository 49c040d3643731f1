// Draws the graph on a canvas. Shapes of one colour are batched into few strokes, so that
// a thousand peers with six thousand links can be drawn within one animation frame.

import { resolveColor } from '../../ui/canvas-colors.ts'
import { GROUPS, peerGroup, peerLabel } from '../labels.ts'
import type { TopologyLink } from '../responses.ts'
import { HULL_PADDING, type Point, peerPosition, type Scene } from './layout.ts'

/** The size of the canvas, and how the graph is moved and scaled on it. */
interface View {
  readonly width: number
  readonly height: number
  readonly x: number
  readonly y: number
  readonly scale: number
}

/** The highlighted part: a peer and the peers that it has links with, or a whole group. */
export interface Emphasis {
  readonly peer: number | undefined
  readonly group: string | undefined
}

/** Everything that is needed to draw the graph once. */
interface Drawing {
  readonly context: CanvasRenderingContext2D
  readonly scene: Scene
  readonly view: View
  readonly emphasis: Emphasis
  readonly palette: Palette
}

function hasEmphasis({ peer, group }: Emphasis): boolean {
  return peer !== undefined || group !== undefined
}

const NODE_RADIUS = 5.5

/** Returns a radius in graph units that keeps a peer clickable at every zoom level. */
export function radiusAt(scale: number): number {
  return NODE_RADIUS * Math.min(1.8, Math.max(0.7, scale ** -0.45))
}

export type Palette = ReturnType<typeof readPalette>

/** Reads the graph's colours from graph.css, because a canvas cannot use CSS variables. */
export function readPalette(element: Element) {
  const style = getComputedStyle(element)
  const groups = new Map(GROUPS.map((name) => [name, resolveColor(`group-${name}`)]))
  const unknown = resolveColor('group-unknown')

  return {
    background: resolveColor('surface'),
    ink: resolveColor('text'),
    muted: resolveColor('muted'),
    direct: resolveColor('good'),
    relay: resolveColor('link-relay'),
    hull: resolveColor('accent-text', 0.04),
    hullLine: resolveColor('accent-text', 0.25),
    halo: resolveColor('halo', 0.55),
    font: `12px ${style.fontFamily}`,
    group: (name: string) => groups.get(name) ?? unknown,
  }
}

// ---- shapes -------------------------------------------------------------------------------------

/** The radius of the glow around a highlighted peer, in multiples of the peer's radius. */
const HALO_RADII = 3.6
/** Lines are drawn in batches, because one huge path is slower than several smaller ones. */
const LINES_PER_STROKE = 128
/** The opacity of the other links while a peer or group is emphasized. */
const FADED_OPACITY = 0.3
/** How much larger the emphasized (hovered or selected) peer is drawn. */
const EMPHASIS_SCALE = 1.4

export function draw(drawing: Drawing): void {
  const { context, view, emphasis, palette } = drawing

  context.fillStyle = palette.background
  context.fillRect(0, 0, view.width, view.height)
  context.save()
  context.translate(view.x, view.y)
  context.scale(view.scale, view.scale)

  drawHulls(drawing)
  drawLinks(drawing)
  drawHalos(drawing)
  drawArrows(drawing)
  drawPeers(drawing)

  if (emphasis.peer !== undefined) {
    drawEmphasis(drawing, emphasis.peer)
  }

  context.restore()
  drawLabels(drawing)
}

function drawHulls({ context, scene, palette }: Drawing): void {
  context.fillStyle = palette.hull
  context.strokeStyle = palette.hullLine
  context.lineWidth = 1

  for (const { points } of scene.hulls) {
    context.beginPath()

    for (const [x, y] of points) {
      context.lineTo(x, y)
    }

    context.closePath()
    context.fill()
    context.stroke()
  }
}

function drawLinks(drawing: Drawing): void {
  const { context, scene, view, emphasis, palette } = drawing
  const opacity = hasEmphasis(emphasis) ? FADED_OPACITY : 1

  context.lineCap = 'butt' // Round caps are barely visible, and add a third to the cost.

  for (const { path, width, alpha, links } of scene.links) {
    context.strokeStyle = palette[path]
    context.globalAlpha = alpha * opacity
    context.lineWidth = width / Math.sqrt(view.scale)

    // Dashes are slow to draw, and invisible among thousands of lines.
    const isDashed = path === 'relay' && links.length < LINES_PER_STROKE
    context.setLineDash(isDashed ? [5, 4] : [])

    for (let start = 0; start < links.length; start += LINES_PER_STROKE) {
      strokeLinks(drawing, links.slice(start, start + LINES_PER_STROKE))
    }
  }

  context.setLineDash([])
  context.globalAlpha = 1
}

/** Skips lines that are off screen, because they cost as much to draw as visible ones. */
function strokeLinks({ context, scene, view }: Drawing, links: readonly TopologyLink[]): void {
  const { positions } = scene
  const { x, y, width, height, scale } = view
  const left = -x / scale
  const right = (width - x) / scale
  const top = -y / scale
  const bottom = (height - y) / scale

  context.beginPath()

  for (const { a, b } of links) {
    const [fromX, fromY] = peerPosition(positions, a)
    const [toX, toY] = peerPosition(positions, b)

    const isBeside = Math.max(fromX, toX) < left || Math.min(fromX, toX) > right
    const isAboveOrBelow = Math.max(fromY, toY) < top || Math.min(fromY, toY) > bottom
    if (!isBeside && !isAboveOrBelow) {
      context.moveTo(fromX, fromY)
      context.lineTo(toX, toY)
    }
  }

  context.stroke()
}

/** The outlines of the tiers, in multiples of a peer's radius. Other peers are circles. */
const TIER_SHAPES: Readonly<Record<string, { width: number; height: number }>> = {
  server: { width: 3.4, height: 3.4 },
  desktop: { width: 3.4, height: 2.2 },
  phone: { width: 1.5, height: 2.5 },
}

/** Adds a peer's outline to the current path. */
function tracePeer(
  context: CanvasRenderingContext2D,
  group: string,
  [x, y]: Point,
  radius: number,
): void {
  const shape = TIER_SHAPES[group]
  if (shape === undefined) {
    context.moveTo(x + radius, y)
    context.arc(x, y, radius, 0, 2 * Math.PI)
    return
  }

  const width = shape.width * radius
  const height = shape.height * radius
  context.roundRect(x - width / 2, y - height / 2, width, height, radius / 2)
}

function drawHalos({ context, scene, view, palette }: Drawing): void {
  const { topology, positions } = scene
  const radius = HALO_RADII * radiusAt(view.scale)

  context.fillStyle = palette.halo

  for (const [index, peer] of topology.peers.entries()) {
    if (peer.isHighlighted) {
      context.beginPath()
      context.arc(...peerPosition(positions, index), radius, 0, 2 * Math.PI)
      context.fill()
    }
  }
}

/** Draws the route that a step of the tour has traced. The edge knows no routes. */
function drawArrows({ context, scene, view, palette }: Drawing): void {
  const { topology, positions } = scene
  const headSize = 1.5 * radiusAt(view.scale)

  context.strokeStyle = palette.ink
  context.lineWidth = 2.5 / view.scale

  for (const [index, { pointsTo }] of topology.peers.entries()) {
    const target = pointsTo ? topology.peers.findIndex(({ name }) => name === pointsTo) : -1
    if (target < 0) {
      continue
    }

    const [fromX, fromY] = peerPosition(positions, index)
    const [toX, toY] = peerPosition(positions, target)
    const tipX = Math.hypot(toX - fromX, toY - fromY) - headSize

    context.save()
    context.translate(fromX, fromY)
    context.rotate(Math.atan2(toY - fromY, toX - fromX))
    context.beginPath()
    context.moveTo(0, 0)
    context.lineTo(tipX, 0)
    context.moveTo(tipX - headSize, -headSize / 2)
    context.lineTo(tipX, 0)
    context.lineTo(tipX - headSize, headSize / 2)
    context.stroke()
    context.restore()
  }
}

function drawPeers({ context, scene, view, emphasis, palette }: Drawing): void {
  const { positions, peersByGroup } = scene
  const radius = radiusAt(view.scale)

  for (const [group, peers] of peersByGroup) {
    const isFaded = hasEmphasis(emphasis) && emphasis.group !== group
    context.globalAlpha = isFaded ? 0.5 : 1
    context.fillStyle = palette.group(group)
    context.beginPath()

    for (const peer of peers) {
      tracePeer(context, group, peerPosition(positions, peer), radius)
    }

    context.fill()
  }

  context.globalAlpha = 1
}

/** Draws one peer, its links and its neighbours again, on top of the faded graph. */
function drawEmphasis({ context, scene, view, palette }: Drawing, peer: number): void {
  const { topology, positions, linksByPeer } = scene
  const { scale } = view
  const radius = radiusAt(scale)
  const links = linksByPeer[peer] ?? []

  const drawPeer = (index: number, peerRadius: number) => {
    const group = peerGroup(topology.peers[index])
    context.fillStyle = palette.group(group)
    context.beginPath()
    tracePeer(context, group, peerPosition(positions, index), peerRadius)
    context.fill()
  }

  for (const { a, b, path } of links) {
    context.strokeStyle = palette[path]
    context.lineWidth = 2.2 / Math.sqrt(scale)
    context.setLineDash(path === 'relay' ? [6 / scale, 4 / scale] : [])
    context.beginPath()
    context.moveTo(...peerPosition(positions, a))
    context.lineTo(...peerPosition(positions, b))
    context.stroke()
  }

  context.setLineDash([])

  for (const { a, b } of links) {
    drawPeer(a === peer ? b : a, radius)
  }

  drawPeer(peer, radius * EMPHASIS_SCALE)

  // A ring marks the peer itself.
  context.strokeStyle = palette.ink
  context.lineWidth = 2 / scale
  context.beginPath()
  context.arc(
    ...peerPosition(positions, peer),
    radius * EMPHASIS_SCALE + 2.5 / scale,
    0,
    2 * Math.PI,
  )
  context.stroke()
}

// ---- labels -------------------------------------------------------------------------------------

const LABELS_MAX = 100
/** From this zoom level on, peers without a name are labelled too. */
const LABEL_SCALE_MIN = 1.6
/** About half the width of a character, in pixels. */
const HALF_CHAR_WIDTH = 3.4
const LABEL_HEIGHT = 15
/** How many pixels a label is below a peer's circle, or above a room's outline. */
const PEER_LABEL_GAP = 18
const ROOM_LABEL_GAP = 6
/** A label whose centre is this many pixels off screen may still be partly visible. */
const MARGIN_X = 40
const MARGIN_Y = 20

/** Labels keep the page's font size at every zoom level. */
function drawLabels({ context, scene, view, emphasis, palette }: Drawing): void {
  const { topology, positions, hulls } = scene

  context.font = palette.font
  context.textAlign = 'center'
  context.lineJoin = 'round'
  context.lineWidth = 3
  context.strokeStyle = palette.background

  const write = createLabelWriter(context, view)
  const peerRadiusOnScreen = radiusAt(view.scale) * view.scale
  const writePeer = (index: number) => {
    const offsetY = peerRadiusOnScreen + PEER_LABEL_GAP
    write(peerLabel(topology.peers[index]), peerPosition(positions, index), offsetY, palette.ink)
  }

  // A label is skipped if it would overlap an earlier one, so we write the most important first:
  // the highlighted peers, then the named peers, and then the rooms' outlines (`hulls`).
  if (emphasis.peer !== undefined) {
    writePeer(emphasis.peer)
  }

  const named = [...topology.peers.entries()].filter(([, { name }]) => name !== undefined)
  const withHalo = named.filter(([, { isHighlighted }]) => isHighlighted)

  for (const [index] of [...withHalo, ...named]) {
    writePeer(index)
  }

  for (const { label, x, top } of hulls) {
    write(label, [x, top - HULL_PADDING], -ROOM_LABEL_GAP, palette.muted)
  }

  // Last come the remaining peers. One that already has its label overlaps it, and is skipped.
  if (view.scale >= LABEL_SCALE_MIN) {
    for (const index of topology.peers.keys()) {
      writePeer(index)
    }
  }
}

/** Returns a function that writes a label, unless it is off screen or would overlap another. */
function createLabelWriter(context: CanvasRenderingContext2D, view: View) {
  const written: { x: number; y: number; halfWidth: number }[] = []

  return (text: string, [graphX, graphY]: Point, offsetY: number, color: string) => {
    const x = graphX * view.scale + view.x
    const y = graphY * view.scale + view.y + offsetY
    const isWithinWidth = x > -MARGIN_X && x < view.width + MARGIN_X
    const isWithinHeight = y > -MARGIN_Y && y < view.height + MARGIN_Y
    if (!isWithinWidth || !isWithinHeight || written.length >= LABELS_MAX) {
      return
    }

    const halfWidth = text.length * HALF_CHAR_WIDTH
    const overlaps = written.some(
      (other) =>
        Math.abs(other.x - x) < halfWidth + other.halfWidth && Math.abs(other.y - y) < LABEL_HEIGHT,
    )
    if (overlaps) {
      return
    }

    written.push({ x, y, halfWidth })
    context.strokeText(text, x, y)
    context.fillStyle = color
    context.fillText(text, x, y)
  }
}
