// Reads the graph's colours from network.css, because a canvas cannot use CSS variables.

import { REGION_ORDER } from '../../regions.ts'

export interface Palette {
  readonly background: string
  readonly ink: string
  readonly muted: string
  readonly direct: string
  readonly relay: string
  readonly hull: string
  readonly hullLine: string
  readonly font: string
  region(name: string): string
}

export function paletteOf(element: Element): Palette {
  const style = getComputedStyle(element)
  const of = (name: string) => style.getPropertyValue(`--${name}`).trim()
  const regions = new Map(REGION_ORDER.map((name) => [name, of(`region-${name}`)]))
  const unknown = of('region-unknown')
  return {
    background: of('panel'),
    ink: of('ink'),
    muted: of('muted'),
    direct: of('link-direct'),
    relay: of('link-relay'),
    hull: of('hull'),
    hullLine: of('hull-line'),
    font: `12px ${style.fontFamily}`,
    region: (name) => regions.get(name) ?? unknown,
  }
}
