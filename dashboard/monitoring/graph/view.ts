// How the visitor is looking at the graph: its position and zoom, and what is highlighted.

import type { Palette } from './palette.ts'
import type { Scene } from './scene.ts'

/** The size of the canvas, and how the graph is moved and scaled on it. */
export interface View {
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
export interface Drawing {
  readonly context: CanvasRenderingContext2D
  readonly scene: Scene
  readonly view: View
  readonly emphasis: Emphasis
  readonly palette: Palette
}

export function hasEmphasis({ peer, group }: Emphasis): boolean {
  return peer !== undefined || group !== undefined
}

const NODE_RADIUS = 5.5

/** Returns a radius in graph units that keeps a peer clickable at every zoom level. */
export function radiusAt(scale: number): number {
  return NODE_RADIUS * Math.min(1.8, Math.max(0.7, scale ** -0.45))
}
