// The Topology panel: the graph, its legend, the peer list and the peer details. They all share one
// selected peer.

import { button, make, panel, setText } from '../dom.ts'
import type { Result } from '../edge/request.ts'
import { count, plural } from '../format.ts'
import { REGION_ORDER, regionName } from '../regions.ts'
import { FAST_MS, SLOW_MS } from './graph/canvas-renderer.ts'
import { GraphView } from './graph/graph-view.ts'
import { describePaths, PeerDetails } from './peer-details.ts'
import { PeerList } from './peer-list.ts'
import type { Topology } from './responses.ts'

const NO_PEERS =
  'There are no peers in this network. Open the Try it page in another tab to add one.'
const RESTRICTED =
  'Viewing peers and links requires the admin token. Enter it on the Administration page.'

const HELP =
  'Drag to pan (with two fingers on a touch screen), and scroll or pinch to zoom. Keyboard: arrows pan, + and − zoom, and 0 fits the graph.'

export class GraphPanel {
  readonly element: HTMLElement
  readonly #view: GraphView
  readonly #list: PeerList
  readonly #details: PeerDetails
  readonly #legend = make('ul', { class: 'legend', 'aria-label': 'Regions' })
  readonly #summary = make('p', { class: 'graph-summary', id: 'graph-summary' }, 'Loading…')
  readonly #problem = make('p', { class: 'problem', role: 'status' })
  readonly #empty = make('p', { class: 'graph-empty empty', hidden: '' })

  constructor(network: string) {
    const select = (peer: string | undefined) => {
      for (const part of [this.#view, this.#list, this.#details]) part.select(peer)
    }
    this.#view = new GraphView(select)
    this.#list = new PeerList(select, (peer) => this.#view.hover(peer))
    this.#details = new PeerDetails(network)
    this.#view.canvas.setAttribute('aria-labelledby', 'graph-title')
    this.#view.canvas.setAttribute('aria-describedby', 'graph-summary graph-keys')
    const buttons = make(
      'div',
      { class: 'graph-buttons' },
      button('+', () => this.#view.zoomBy(1.5), { 'aria-label': 'Zoom in' }),
      button('−', () => this.#view.zoomBy(1 / 1.5), { 'aria-label': 'Zoom out' }),
      button('Fit', () => this.#view.fit()),
    )
    this.element = panel(
      { id: 'graph', title: 'Topology', class: 'graph-panel', beside: [this.#summary, buttons] },
      this.#problem,
      make(
        'div',
        { class: 'graph-body' },
        make('div', { class: 'graph-place' }, this.#view.canvas, this.#empty),
        make('div', { class: 'graph-side' }, this.#list.element, this.#details.element),
      ),
      make('div', { class: 'legends' }, this.#legend, linkLegend()),
      make('p', { class: 'graph-keys', id: 'graph-keys' }, HELP),
    )
  }

  show(result: Result<Topology>): void {
    if ('failure' in result)
      return setText(this.#problem, `Could not load the topology. ${result.failure.message}`)
    const { peers, rooms, links, truncated, restricted, userIdsHidden } = result.value
    setText(
      this.#problem,
      truncated ? 'The network is too large to show completely. This is a sample.' : '',
    )
    setText(this.#empty, restricted ? RESTRICTED : NO_PEERS)
    this.#empty.hidden = peers.length > 0
    const summary = `${plural(peers.length, 'peer')} in ${plural(rooms.length, 'room')}, ${plural(links.length, 'link')}`
    setText(this.#summary, restricted ? '' : `${summary}: ${describePaths(links)}.`)
    if (userIdsHidden)
      this.#summary.append(' ', make('a', { href: '#admin' }, 'Sign in to see user IDs'))
    this.#showLegend(result.value)
    for (const part of [this.#view, this.#list, this.#details]) part.show(result.value)
  }

  dispose(): void {
    this.#view.dispose()
  }

  #showLegend({ peers }: Topology): void {
    const rank = (region: string) => REGION_ORDER.indexOf(region)
    const present = [...Map.groupBy(peers, ({ region }) => region)].sort(
      ([one], [other]) => rank(one) - rank(other),
    )
    for (const [at, [region, { length }]] of present.entries()) {
      const item = this.#legend.children[at] ?? this.#legend.appendChild(this.#legendItem())
      const label = item.firstElementChild as HTMLElement
      label.dataset.region = region
      setText(label, `${regionName(region)} (${count(length)})`)
    }
    while (this.#legend.childElementCount > present.length) this.#legend.lastElementChild?.remove()
  }

  /** Highlights the region's peers on hover or focus. */
  #legendItem(): HTMLLIElement {
    const label = make('button', { type: 'button', class: 'region' })
    for (const event of ['pointerenter', 'focus'])
      label.addEventListener(event, () => this.#view.emphasizeRegion(label.dataset.region))
    for (const event of ['pointerleave', 'blur'])
      label.addEventListener(event, () => this.#view.emphasizeRegion(undefined))
    return make('li', {}, label)
  }
}

function linkLegend(): HTMLElement {
  const entry = (path: string, speed: string, text: string) =>
    make('li', {}, make('span', { class: 'stroke', 'data-path': path, 'data-speed': speed }), text)
  return make(
    'ul',
    { class: 'legend', 'aria-label': 'Links' },
    entry('direct', 'fast', 'direct'),
    entry('relay', 'fast', 'relayed'),
    entry('direct', 'fast', `up to ${FAST_MS} ms`),
    entry('direct', 'middle', `up to ${SLOW_MS} ms`),
    entry('direct', 'slow', 'slower, or not measured'),
  )
}
