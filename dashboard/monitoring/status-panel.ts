// A network's health: its status, the reasons for it, and the main metrics.

import { announce, make, setPill, setText, type Tone } from '../dom.ts'
import { bytes, clock, count, duration, milliseconds } from '../format.ts'
import { sanitize } from '../untrusted-text.ts'
import type { Freshness } from './live-data.ts'
import type { HealthStatus, NetworkHealth } from './responses.ts'

const SAID: Readonly<Record<HealthStatus, readonly [Tone, string]>> = {
  healthy: ['good', 'Healthy'],
  degraded: ['relay', 'Degraded'],
  unhealthy: ['bad', 'Unhealthy'],
  unknown: ['quiet', 'Unknown'],
}

const REASONS_MAX = 8
const REASON_CHARS_MAX = 240

export class StatusPanel {
  readonly element: HTMLElement
  readonly #pill = make('p', { class: 'pill', id: 'network-pill', 'data-tone': 'quiet' }, 'Loading…')
  readonly #fresh = make('p', { class: 'freshness', id: 'network-freshness' }, 'Loading…')
  readonly #reasons = make('ul', { class: 'reasons' })
  readonly #tiles = make('dl', { class: 'tiles' })
  #status: HealthStatus | undefined
  #isStale = false

  constructor() {
    this.element = make(
      'section',
      { class: 'panel status-panel', 'aria-labelledby': 'status-title' },
      make(
        'div',
        { class: 'panel-head' },
        make('h2', { id: 'status-title' }, 'Status'),
        this.#pill,
        this.#fresh,
      ),
      this.#reasons,
      this.#tiles,
    )
  }

  show(health: NetworkHealth): void {
    const [tone, word] = SAID[health.status]
    setPill(this.#pill, tone, word)
    if (this.#status !== undefined && this.#status !== health.status)
      announce(`The network is ${word.toLowerCase()} now`)
    this.#status = health.status
    const reasons = health.reasons.slice(0, REASONS_MAX).map((each) => sanitize(each, REASON_CHARS_MAX))
    if (this.#reasons.textContent !== reasons.join(''))
      this.#reasons.replaceChildren(...reasons.map((each) => make('li', {}, each)))
    this.#reasons.hidden = reasons.length === 0
    this.#showTiles(health)
  }

  freshness(freshness: Freshness): void {
    this.element.dataset.freshness = freshness.kind
    setText(this.#fresh, freshWords(freshness))
    const isStale = freshness.kind === 'stale'
    if (isStale && !this.#isStale) announce('The edge no longer answers. The page shows old data')
    this.#isStale = isStale
    if (freshness.kind === 'failed') setPill(this.#pill, 'bad', 'Not known')
  }

  #showTiles({ peers, rooms, links, traffic, dht }: NetworkHealth): void {
    const all = links.direct + links.relay
    const window = duration(traffic.windowMs)
    const tiles: readonly (readonly [name: string, value: string, more: string])[] = [
      ['Peers', count(peers), `in ${count(rooms)} ${rooms === 1 ? 'room' : 'rooms'}`],
      [
        'Direct links',
        all === 0 ? '–' : `${Math.round((100 * links.direct) / all)} %`,
        all === 0 ? 'no links reported' : `${count(links.direct)} of ${count(all)}`,
      ],
      [
        'Median round trip',
        links.medianRttMs === null ? '–' : `${milliseconds(links.medianRttMs)} ms`,
        links.p95RttMs === null ? 'not measured' : `p95 ${milliseconds(links.p95RttMs)} ms`,
      ],
      ['Messages', count(traffic.messages), `${bytes(traffic.bytes)} in ${window}`],
      [
        'Delivered',
        traffic.successRate === null ? '–' : `${Math.floor(traffic.successRate * 1_000) / 10} %`,
        `${count(traffic.refused)} refused, ${count(traffic.dropped)} dropped`,
      ],
      ['In the DHT', count(dht.records), dhtWords(dht)],
    ]
    for (const [at, tile] of tiles.entries()) {
      const place = this.#tiles.children[at] ?? this.#tiles.appendChild(newTile())
      for (const [part, text] of tile.entries()) {
        const element = place.children[part]
        if (element !== undefined) setText(element, text)
      }
    }
  }
}

function dhtWords({ gets, found, puts, shards }: NetworkHealth['dht']): string {
  if (shards === 0 && gets === 0) return 'nothing is stored'
  return `${count(gets)} gets, ${count(found)} found; ${count(puts)} puts`
}

function newTile(): HTMLElement {
  return make('div', {}, make('dt'), make('dd', { class: 'figure' }), make('dd', { class: 'more' }))
}

function freshWords(freshness: Freshness): string {
  switch (freshness.kind) {
    case 'loading':
      return 'Loading…'
    case 'fresh':
      return `Updated every ${duration(freshness.everyMs)}`
    case 'stale':
      return `No answer for ${duration(freshness.forMs)}. This data is from ${clock(new Date(freshness.heardAtMs))}.`
    case 'failed':
      return freshness.failure.words
  }
}
