// Draws the hops of the onion sample, the route that the visitor's message took through them, and
// what the wiretap at each of its stations has found.

import { LAYERS } from '../../../../protocol/experimental/private/directory.ts'
import type { Station } from '../../../demo/onion-wiretap.ts'
import type { Delivery } from '../onion-peers.ts'
import { create, find } from './dom.ts'

/** The picture's columns. Each peer's name begins with one of them. */
const COLUMNS = ['You', ...LAYERS, 'Bob']
const LIST = new Intl.ListFormat('en')

/** Positions are percentages, so that the labels keep their size in a narrow window. */
interface Point {
  readonly x: string
  readonly y: string
}

let shown = ''

export function showRoute(hops: readonly string[], delivery: Delivery | undefined): void {
  // Replacing unchanged elements would clear the visitor's selection.
  const content = JSON.stringify([hops, delivery])
  if (content === shown) {
    return
  }

  shown = content
  drawRoute(hops, delivery?.stations ?? [])
  find('#findings').hidden = delivery === undefined

  if (delivery !== undefined) {
    showFindings(delivery)
  }
}

function drawRoute(hops: readonly string[], stations: readonly Station[]): void {
  const route = ['You', ...stations.map(({ name }) => name)]
  const everyone = ['You', ...hops.toSorted(), 'Bob']
  const columns = COLUMNS.map((_, index) => everyone.filter((name) => findColumn(name) === index))

  const points = new Map<string, Point>(
    columns.flatMap((names, column) =>
      names.map((name, row) => [
        name,
        { x: centre(column, columns.length), y: centre(row, names.length) },
      ]),
    ),
  )

  const links = columns.flatMap((names, column) =>
    names.flatMap((from) =>
      (columns[column + 1] ?? []).map((to) => {
        const [start, end] = [points.get(from), points.get(to)]
        const isTaken = route.includes(from) && route.includes(to)
        return draw('line', isTaken, { x1: start?.x, y1: start?.y, x2: end?.x, y2: end?.y })
      }),
    ),
  )

  const peers = [...points].flatMap(([name, { x, y }]) => {
    const isTaken = route.includes(name)
    // The top row has its labels above it, where no line crosses them.
    const dy = Number.parseFloat(y) < 50 ? -18 : 27
    const label = Object.assign(draw('text', isTaken, { x, y, dy }), {
      textContent: toLabel(name),
    })

    return [draw('circle', isTaken, { cx: x, cy: y, r: 11 }), label]
  })

  const picture = find('#route')
  picture.replaceChildren(...links, ...peers)
  picture.ariaLabel =
    stations.length === 0
      ? `${hops.length} hops between you and Bob`
      : `The route: ${route.map(toLabel).join(', ')}`
}

function showFindings({ text, stations }: Delivery): void {
  const cards = stations.map(({ name, knows, canRead }) => {
    const known = knows
      .toSorted((a, b) => findColumn(a) - findColumn(b))
      .map((peer) => (peer === 'You' ? 'you' : toLabel(peer)))
    const content = canRead ? `Read “${text}”.` : 'Could not read the message.'

    return createCard(name, `Learned of ${LIST.format(known)}.`, content)
  })
  const ownCard = createCard('You', "Knew Bob's address.", `Wrote “${text}”.`)
  find('#stations').replaceChildren(ownCard, ...cards)

  const sizes = new Set(stations.map(({ cellBytes }) => cellBytes.toLocaleString('en')))
  find('#method').textContent =
    stations.length === 0
      ? 'The route is unknown, because the message did not reach Bob through his own delivery hop.'
      : `On every link, the message had ${LIST.format(sizes)} bytes, like the cover traffic. This ` +
        "page knows the route only because all hops run on this computer: we tried each peer's " +
        'keys on what it received. In real use, the hops belong to different people.'
}

function createCard(name: string, ...facts: string[]): HTMLElement {
  const paragraphs = facts.map((fact) => create('p', '', fact))
  return create('li', '', create('b', '', toLabel(name)), ...paragraphs)
}

function findColumn(name: string): number {
  return COLUMNS.findIndex((column) => name.startsWith(column))
}

/** Turns `entry-1` into `Entry 1`. */
function toLabel(name: string): string {
  return name.charAt(0).toUpperCase() + name.slice(1).replace('-', ' ')
}

function centre(index: number, count: number): string {
  return `${(100 * (index + 0.5)) / count}%`
}

function draw(tag: string, isTaken: boolean, attributes: object): SVGElement {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag)
  element.classList.toggle('taken', isTaken)

  for (const [name, value] of Object.entries(attributes)) {
    element.setAttribute(name, String(value))
  }

  return element
}
