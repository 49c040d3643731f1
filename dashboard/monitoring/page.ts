// The Network page: a network's status, topology and history. It polls while it is visible, and sends no requests while it is hidden.
//
// Every request wakes a Durable Object, so only the health is polled often: every 30 s by default. The topology is reloaded when the health
// shows a change, and everything else on every fourth poll. That makes at most 330 requests an hour.

import { ChartPanel, type ChartSpec, lineChart } from '../chart.ts'
import { make } from '../dom.ts'
import { adminToken } from '../edge/admin-token.ts'
import { requestJson } from '../edge/request.ts'
import * as featurePanels from '../features.ts'
import { bytes, clock, count, duration, latency, rounded } from '../format.ts'
import { NetworkForm, networkIn } from '../network-form.ts'
import type { Page } from '../router.ts'
import { QueuePanel, RefusalsPanel } from './bar-charts.ts'
import { GraphPanel } from './graph-panel.ts'
import type { HistoryPoint, NetworkHealth, QueueStats, Topology } from './responses.ts'
import { StatusPanel } from './status-panel.ts'

const POLL_MS_MIN = 1_000
/** The polling interval until the edge has told us how often its data changes. */
const INITIAL_POLL_MS = 10_000
const FULL_REFRESH_POLLS = 4
const PEERS_MAX = 2_000
const TABLE_ROWS = 12

const perSecond = (value: number) => `${rounded(value)}/s`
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
  lineChart('Messages', perSecond, ({ messages }) => messages / 60),
  lineChart(
    'Throughput',
    (value) => `${bytes(value)}/s`,
    (point) => point.bytes / 60,
  ),
  lineChart('Refusals', perSecond, ({ refused }) => refused / 60, 'bad'),
  lineChart('Median latency', latency, ({ medianRttMs }) => medianRttMs),
  { ...lineChart('Direct links', (value) => `${Math.round(value)} %`, directPercent, 'good'), max: 100 },
]

export function open(container: HTMLElement): Page {
  const form = new NetworkForm('network')
  const content = make('div', { class: 'network-panels' })
  container.append(make('div', { class: 'page-head' }, make('h2', {}, 'Network'), form.element), content)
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
      const network = networkIn(rest)
      if (network === undefined) form.showInvalid()
      else form.show(network)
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
  readonly #features = Object.values<new () => FeaturePanel>(featurePanels).map((Panel) => new Panel())
  readonly #queues = new QueuePanel()
  readonly #refusals = new RefusalsPanel()

  constructor(network: string) {
    this.network = network
    this.graph = new GraphPanel(network)
  }

  get elements(): HTMLElement[] {
    return [this.#status, this.graph, this.#charts, ...this.#features, this.#queues, this.#refusals].map(
      ({ element }) => element,
    )
  }

  /** Polls until the signal is aborted. */
  async poll(signal: AbortSignal): Promise<void> {
    const request = <T>(route: string, query = '') =>
      requestJson<T>(`network/${route}?network=${encodeURIComponent(this.network)}${query}`, { signal })
    let everyMs = INITIAL_POLL_MS
    /** Changes whenever the topology has probably changed. */
    let fingerprint: string | undefined
    for (let round = 0; !signal.aborted; round++) {
      const health = await request<NetworkHealth>('health')
      if (signal.aborted) return
      const previous = fingerprint
      if ('value' in health) {
        const { refreshMs, peers, rooms, links } = health.value
        everyMs = Math.max(POLL_MS_MIN, 2 * refreshMs)
        fingerprint = [peers, rooms, links.direct, links.relay, links.oneSided].join()
        this.#showHealth(health.value, everyMs)
      } else this.#status.showFailure(health.failure)
      const isFullRefresh = round % FULL_REFRESH_POLLS === 0
      if (isFullRefresh || fingerprint !== previous)
        void request<Topology>('topology', `&limit=${PEERS_MAX}`).then(
          (result) => signal.aborted || this.graph.show(result),
        )
      if (isFullRefresh) {
        void request<QueueStats>('queue/stats').then((result) => signal.aborted || this.#queues.show(result))
        for (const feature of this.#features) void feature.refresh(this.network, signal)
      }
      await new Promise((resolve) => setTimeout(resolve, everyMs))
    }
  }

  #showHealth(health: NetworkHealth, everyMs: number): void {
    const { history, refusals, traffic } = health
    const [firstMs = 0, lastMs = 0] = [history[0]?.atMs, history.at(-1)?.atMs]
    const note =
      firstMs === lastMs
        ? 'No history yet. It is recorded while the network has peers.'
        : `The last ${duration(lastMs - firstMs)}, until ${clock(lastMs)}.`
    this.#status.show(health, everyMs)
    this.#charts.show(history, history.slice(-TABLE_ROWS), note)
    this.#refusals.show(refusals, traffic.windowMs)
  }
}
