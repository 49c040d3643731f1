// Draws the labels of the network graph onto its canvas.

import { peerLabel } from '../labels.ts'
import { HULL_PADDING, type Point, peerPosition } from './scene.ts'
import { type Drawing, radiusAt, type View } from './view.ts'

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
export function drawLabels({ context, scene, view, emphasis, palette }: Drawing): void {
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
  // the highlighted peer, then the named peers, and then the rooms' outlines (`hulls`).
  if (emphasis.peer !== undefined) {
    writePeer(emphasis.peer)
  }

  for (const [index, { name }] of topology.peers.entries()) {
    if (name !== undefined) {
      writePeer(index)
    }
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
