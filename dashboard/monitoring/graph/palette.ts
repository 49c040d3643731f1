// The colours and the font of the graph.

import { resolveColor } from '../../ui/canvas-colors.ts'
import { GROUPS } from '../labels.ts'

export type Palette = ReturnType<typeof readPalette>

/** Reads the graph's colours from network.css, because a canvas cannot use CSS variables. */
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
