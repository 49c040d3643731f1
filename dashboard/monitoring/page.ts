// The Network page: a network's status, topology and history. It polls while it is visible, and
// sends no requests while it is hidden.
//
// Every request wakes a Durable Object, so only the health is polled often: every 30 s by default.
// The topology is reloaded when the health shows a change, and all data is reloaded on every fourth
// poll. That adds up to at most 330 requests an hour.

import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { ChartPanel, type ChartSpec, lineChart } from '../chart.ts'
import { announce, make, panel, setChildren, setPill, setText, type Tone } from '../dom.ts'
import { adminToken } from '../edge/admin-token.ts'
import { type Failure, type Result, requestJson } from '../edge/request.ts'
import * as featurePanels from '../features.ts'
import { bytes, clock, count, duration, latency, plural, rounded, UNKNOWN } from '../format.ts'
import { NetworkForm } from '../network-form.ts'
import type { Page } from '../router.ts'
import { GraphPanel } from './graph-panel.ts'
import type {
  HealthStatus,
  HistoryPoint,
  NetworkHealth,
  QueueStats,
  Topology,
} from './responses.ts'

// ---- the Status panel, which shows a network's health, the reasons for that status, and its key
// metrics

const LABELS: Readonly<Record<HealthStatus, readonly [Tone, string]>> = {
  healthy: ['good', 'Healthy'],
  degraded: ['relay', 'Degraded'],
  unhealthy: ['bad', 'Unhealthy'],
  unknown: ['quiet', 'Unknown'],
}

class StatusPanel {
  readonly #pill = make(
    'p',
    { class: 'pill', id: 'network-pill', 'data-tone': 'quiet' },
    'Loading…',
  )
  readonly #freshness = make('p', { class: 'freshness', id: 'network-freshness' })
  readonly #reasons = make('ul', { class: 'reasons' })
  readonly #tiles = make('dl', { class: 'tiles' })
  readonly element = panel(
    {
      id: 'status',
      title: 'Status',
      class: 'status-panel',
      beside: [this.#pill, this.#reasons, this.#freshness],
    },
    this.#tiles,
  )
  #last: { readonly status: HealthStatus; readonly atMs: number } | undefined

  show(health: NetworkHealth, everyMs: number): void {
    const { status, reasons } = health
    if (this.#last !== undefined && this.#last.status !== status)
      announce(`The network is now ${status}`)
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

function tilesOf({
  peers,
  peerStatus,
  rooms,
  meshes,
  links,
  traffic,
  dht,
}: NetworkHealth): HTMLElement[] {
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
  const unwell = `${count(peerStatus.degraded)} degraded, ${count(peerStatus.disconnected)} disconnected`
  return [
    tile('Peers', count(peers), `in ${plural(rooms, 'room')}`),
    tile('Healthy peers', count(peerStatus.healthy), unwell),
    tile('Topic mesh peers', count(meshes.members), `in ${plural(meshes.groups, 'group')}`),
    tile('Direct links', direct, `${count(links.direct)} of ${count(all)}`),
    tile('Median latency', latency(links.medianRttMs), `p95 ${latency(links.p95RttMs)}`),
    tile(
      'Relayed messages',
      count(traffic.messages),
      `${bytes(traffic.bytes)} in ${duration(traffic.windowMs)}`,
    ),
    tile(
      'Delivered',
      delivered,
      `${count(traffic.refused)} refused, ${count(traffic.dropped)} dropped`,
    ),
    tile(
      'DHT records',
      count(dht.records),
      `${count(dht.gets)} gets, ${count(dht.found)} found; ${count(dht.puts)} puts`,
    ),
  ]
}

// ---- bar charts of the messages queued in mailboxes, and of the most frequent refusals

/** Draws bars that are scaled to the largest value. `key` selects a bar's colour. */
function showBars(
  list: HTMLElement,
  bars: readonly { key: string; name: string; value: number }[],
): void {
  const max = Math.max(1, ...bars.map(({ value }) => value))
  const rows = bars.map(({ key, name, value }) => {
    const fill = make('span', { class: 'fill', 'data-key': key })
    fill.style.width = `${(100 * value) / max}%`
    const track = make('span', { class: 'track', 'aria-hidden': 'true' }, fill)
    return make(
      'li',
      {},
      make('span', { class: 'bar-name' }, name),
      make('span', { class: 'bar-value' }, count(value)),
      track,
    )
  })
  setChildren(list, rows)
}

const PRIORITY_NAMES = { critical: 'Critical', high: 'High', normal: 'Normal', low: 'Low' } as const

class QueuePanel {
  readonly #bars = make('ul', { class: 'bars' })
  readonly #note = make('p', { class: 'empty', role: 'status' }, 'Loading…')
  readonly element = panel({ id: 'queues', title: 'Queued messages' }, this.#note, this.#bars)

  show(result: Result<QueueStats>): void {
    if ('failure' in result) return setText(this.#note, result.failure.message)
    const { mailboxes, priorities, total } = result.value
    const where = `in ${count(mailboxes)} ${mailboxes === 1 ? 'mailbox' : 'mailboxes'}`
    const oldest = total.oldestAgeMsMax
      ? ` None is older than ${duration(total.oldestAgeMsMax)}.`
      : ''
    setText(
      this.#note,
      total.depth === 0
        ? 'No mail is waiting.'
        : `${plural(total.depth, 'message')} (${bytes(total.bytes)}) ${where}.${oldest}`,
    )
    this.#bars.hidden = total.depth === 0
    showBars(
      this.#bars,
      PRIORITIES.map((key) => ({ key, name: PRIORITY_NAMES[key], value: priorities[key].depth })),
    )
  }
}

const REFUSALS: Readonly<Record<string, string>> = {
  'rate-limited': 'Too many requests',
  'too-large': 'Too large',
  'over-quota': 'Mailbox full',
  'bad-access': 'No permission to write to a mailbox',
  'bad-proof-of-work': 'Invalid proof of work',
  'stale-proof-of-work': 'Expired proof of work',
  'pass-missing': 'Missing pass',
  'pass-malformed': 'Malformed pass',
  'pass-expired': 'Expired pass',
  'pass-forged': 'Forged pass',
  'pass-foreign': 'Pass for another network or edge',
  blacklisted: 'Banned peer',
  blocked: 'Blocked by the mailbox owner',
  'room-full': 'Room full',
  busy: 'Edge overloaded',
  'bad-name': 'Invalid name',
  malformed: 'Malformed request',
  shed: 'Load shedding',
}

const REFUSALS_SHOWN_MAX = 8

class RefusalsPanel {
  readonly #bars = make('ul', { class: 'bars' })
  readonly #note = make('p', { class: 'empty' }, 'Loading…')
  readonly element = panel({ id: 'refusals', title: 'Refusals by rooms' }, this.#note, this.#bars)

  show({ refusals, traffic: { refused, windowMs } }: NetworkHealth): void {
    const total = `${refused === 0 ? 'None' : count(refused)} in the last ${duration(windowMs)}.`
    setText(
      this.#note,
      `${total} Operations also counts other networks, and requests that the Worker refused.`,
    )
    const top = Object.entries(refusals).slice(0, REFUSALS_SHOWN_MAX)
    const nameOf = (code: string) => (code in REFUSALS ? `${REFUSALS[code]} (${code})` : code)
    showBars(
      this.#bars,
      top.map(([code, value]) => ({ key: 'refused', name: nameOf(code), value })),
    )
  }
}

const POLL_MS_MIN = 1_000
/** The polling interval until the edge has told us how often its data changes. */
const INITIAL_POLL_MS = 10_000
const FULL_REFRESH_POLLS = 4
const PEERS_MAX = 2_000
const TABLE_ROWS = 12

const MESSAGES = 'Relayed messages per minute'
const DATA = 'Relayed data per minute'
const REFUSED = 'Refusals by rooms per minute'

const directPercent = ({ direct, relay }: HistoryPoint) =>
  direct + relay === 0 ? null : (100 * direct) / (direct + relay)

/** Each point of the history covers one minute. */
const CHARTS: readonly ChartSpec<HistoryPoint>[] = [
  {
    title: 'Peers and rooms',
    format: count,
    lines: [
      { label: 'Peers', color: 'accent', value: ({ peers }) => peers },
      { label: 'Rooms', color: 'relay', value: ({ rooms }) => rooms },
    ],
  },
  lineChart(MESSAGES, count, ({ messages }) => messages),
  lineChart(
    DATA,
    (size) => `${rounded(size)} KiB`,
    (point) => point.bytes / 1_024,
  ),
  lineChart(REFUSED, count, ({ refused }) => refused, 'bad'),
  lineChart('Median latency', latency, ({ medianRttMs }) => medianRttMs),
  {
    ...lineChart('Direct links', (value) => `${Math.round(value)} %`, directPercent, 'good'),
    max: 100,
  },
]

export function open(container: HTMLElement): Page {
  const form = new NetworkForm('network')
  const content = make('div', { class: 'network-panels' })
  container.append(
    make('div', { class: 'page-head' }, make('h2', {}, 'Network'), form.element),
    content,
  )
  let view: NetworkView | undefined
  let polling = new AbortController()
  const restart = () => {
    polling.abort()
    polling = new AbortController()
    if (!container.hidden && !document.hidden) void view?.poll(polling.signal)
  }
  document.addEventListener('visibilitychange', restart)
  adminToken.onChange(restart)
  return {
    show(rest) {
      const network = form.show(rest)
      if (network !== view?.network) {
        // Replace all panels, so that no data from the previous network remains.
        view?.graph.dispose()
        view = network === undefined ? undefined : new NetworkView(network)
        content.replaceChildren(...(view?.elements ?? []))
      }
      restart()
    },
    hide: () => polling.abort(),
  }
}

/** A panel that a feature adds to this page. It loads its own data. */
interface FeaturePanel {
  readonly element: HTMLElement
  refresh(network: string, signal: AbortSignal): Promise<void>
}

class NetworkView {
  readonly network: string
  readonly graph: GraphPanel
  readonly #status = new StatusPanel()
  readonly #charts = new ChartPanel('network-history', CHARTS)
  readonly #features = Object.values<new () => FeaturePanel>(featurePanels).map(
    (Panel) => new Panel(),
  )
  readonly #queues = new QueuePanel()
  readonly #refusals = new RefusalsPanel()

  constructor(network: string) {
    this.network = network
    this.graph = new GraphPanel(network)
  }

  get elements(): HTMLElement[] {
    return [
      this.#status,
      this.graph,
      this.#charts,
      ...this.#features,
      this.#queues,
      this.#refusals,
    ].map(({ element }) => element)
  }

  /** Polls until the signal is aborted. */
  async poll(signal: AbortSignal): Promise<void> {
    const request = <T>(route: string) =>
      requestJson<T>(`network/${route}`, { network: this.network, signal })
    let everyMs = INITIAL_POLL_MS
    /**
     * A summary of the network's totals. When it changes, the topology has probably changed too.
     */
    let fingerprint: string | undefined
    for (let round = 0; !signal.aborted; round++) {
      const health = await request<NetworkHealth>('health')
      if (signal.aborted) return
      const previous = fingerprint
      if ('value' in health) {
        const { refreshMs, peers, peerStatus, rooms, links } = health.value
        everyMs = Math.max(POLL_MS_MIN, 2 * refreshMs)
        fingerprint = [
          peers,
          peerStatus.degraded,
          rooms,
          links.direct,
          links.relay,
          links.oneSided,
        ].join()
        this.#showHealth(health.value, everyMs)
      } else this.#status.showFailure(health.failure)
      const isFullRefresh = round % FULL_REFRESH_POLLS === 0
      if (isFullRefresh || fingerprint !== previous)
        void request<Topology>(`topology?limit=${PEERS_MAX}`).then(
          (result) => signal.aborted || this.graph.show(result),
        )
      if (isFullRefresh) {
        void request<QueueStats>('queue/stats').then(
          (result) => signal.aborted || this.#queues.show(result),
        )
        for (const feature of this.#features) void feature.refresh(this.network, signal)
      }
      await sleep(everyMs)
    }
  }

  #showHealth(health: NetworkHealth, everyMs: number): void {
    const { history, traffic } = health
    const note =
      history.length === 0
        ? 'No history yet. It is recorded while the network has peers.'
        : 'One point per minute. The last point is incomplete.'
    this.#status.show(health, everyMs)
    // The current minute has only a part of its traffic, so these charts are headed by the same
    // totals as the Status panel shows.
    const period = `in the last ${duration(traffic.windowMs)}`
    this.#charts.show(history, history.slice(-TABLE_ROWS), note, {
      [MESSAGES]: `${count(traffic.messages)} ${period}`,
      [DATA]: `${bytes(traffic.bytes)} ${period}`,
      [REFUSED]: `${count(traffic.refused)} ${period}`,
    })
    this.#refusals.show(health)
  }
}
