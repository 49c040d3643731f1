// Shows a network's health status, the reasons for it, and its key metrics.

import { announce, make, panel, setChildren, setPill, setText, type Tone } from '../dom.ts'
import type { Failure } from '../edge/request.ts'
import { bytes, clock, count, duration, latency, plural, UNKNOWN } from '../format.ts'
import type { HealthStatus, NetworkHealth } from './responses.ts'

const LABELS: Readonly<Record<HealthStatus, readonly [Tone, string]>> = {
  healthy: ['good', 'Healthy'],
  degraded: ['relay', 'Degraded'],
  unhealthy: ['bad', 'Unhealthy'],
  unknown: ['quiet', 'Unknown'],
}

export class StatusPanel {
  readonly #pill = make('p', { class: 'pill', id: 'network-pill', 'data-tone': 'quiet' }, 'Loading…')
  readonly #freshness = make('p', { class: 'freshness', id: 'network-freshness' })
  readonly #reasons = make('ul', { class: 'reasons' })
  readonly #tiles = make('dl', { class: 'tiles' })
  readonly element = panel(
    { id: 'status', title: 'Status', class: 'status-panel', beside: [this.#pill, this.#freshness] },
    this.#reasons,
    this.#tiles,
  )
  #last: { readonly status: HealthStatus; readonly atMs: number } | undefined

  show(health: NetworkHealth, everyMs: number): void {
    const { status, reasons } = health
    if (this.#last !== undefined && this.#last.status !== status) announce(`The network is now ${status}`)
    this.#last = { status, atMs: Date.now() }
    this.element.dataset.freshness = 'fresh'
    setPill(this.#pill, ...LABELS[status])
    setText(this.#freshness, `Updated every ${duration(everyMs)}`)
    setChildren(
      this.#reasons,
      reasons.map((reason) => make('li', {}, reason)),
    )
    setChildren(this.#tiles, tilesOf(health))
  }

  /** Keeps showing the last data, if there is any, and says how old it is. */
  showFailure({ message }: Failure): void {
    if (this.element.dataset.freshness === 'fresh')
      announce('The edge stopped responding, so this page is out of date')
    this.element.dataset.freshness = this.#last === undefined ? 'failed' : 'stale'
    if (this.#last === undefined) {
      setPill(this.#pill, 'bad', 'Unavailable')
      return setText(this.#freshness, message)
    }
    const { atMs } = this.#last
    setText(
      this.#freshness,
      `No update for ${duration(Date.now() - atMs)}. This data is from ${clock(atMs)}. ${message}`,
    )
  }
}

function tilesOf({ peers, rooms, links, traffic, dht }: NetworkHealth): HTMLElement[] {
  const tile = (name: string, value: string, detail: string) =>
    make(
      'div',
      {},
      make('dt', {}, name),
      make('dd', { class: 'figure' }, value),
      make('dd', { class: 'more' }, detail),
    )
  const all = links.direct + links.relay
  const direct = all === 0 ? UNKNOWN : `${Math.round((100 * links.direct) / all)} %`
  const delivered =
    traffic.successRate === null ? UNKNOWN : `${Math.floor(traffic.successRate * 1_000) / 10} %`
  return [
    tile('Peers', count(peers), `in ${plural(rooms, 'room')}`),
    tile('Direct links', direct, `${count(links.direct)} of ${count(all)}`),
    tile('Median latency', latency(links.medianRttMs), `p95 ${latency(links.p95RttMs)}`),
    tile('Messages', count(traffic.messages), `${bytes(traffic.bytes)} in ${duration(traffic.windowMs)}`),
    tile('Delivered', delivered, `${count(traffic.refused)} refused, ${count(traffic.dropped)} dropped`),
    tile(
      'DHT records',
      count(dht.records),
      `${count(dht.gets)} gets, ${count(dht.found)} found; ${count(dht.puts)} puts`,
    ),
  ]
}
