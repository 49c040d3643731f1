// The page "Network": a network's health, history, peers and links.

import { find, make } from '../dom.ts'
import { adminToken } from '../edge/admin-token.ts'
import * as featurePanels from '../features.ts'
import { NetworkForm, networkIn } from '../network-form.ts'
import type { Page } from '../router.ts'
import { QueuePanel, RefusalsPanel } from './bar-charts.ts'
import { Charts } from './charts.ts'
import { GraphPanel } from './graph-panel.ts'
import { type FeaturePanel, type FeedListener, pollNetwork } from './live-data.ts'
import { StatusPanel } from './status-panel.ts'

export function open(place: HTMLElement): Page {
  return new NetworkPage(place)
}

class NetworkPage implements Page {
  readonly #place: HTMLElement
  readonly #form = new NetworkForm('network')
  #status = new StatusPanel()
  #listener: FeedListener | undefined
  #graph: GraphPanel | undefined
  #feed: AbortController | undefined
  /** The name of the shown network. It is kept while the page is hidden. */
  #network: string | undefined
  #isShown = false

  constructor(place: HTMLElement) {
    this.#place = place
    place.append(make('div', { class: 'page-head' }, make('h2', {}, 'The network'), this.#form.element))
    place.append(make('div', { class: 'network-panels', id: 'network-panels' }))
    document.addEventListener('visibilitychange', () => this.#watch())
    adminToken.listen(() => this.#again())
  }

  show(rest: string): void {
    this.#isShown = true
    const network = networkIn(rest)
    if (network === undefined) {
      this.#leave()
      this.#network = undefined
      find(this.#place, '#network-panels', HTMLElement).replaceChildren()
      return this.#form.refuse()
    }
    this.#form.show(network)
    if (network === this.#network) return this.#watch()
    this.#leave()
    this.#network = network
    this.#build()
  }

  hide(): void {
    this.#isShown = false
    this.#watch()
  }

  /** Replaces all panels, so that no data of the previous network remains. */
  #build(): void {
    this.#graph?.end()
    const panels = {
      graph: new GraphPanel(),
      charts: new Charts(),
      features: Object.values<new () => FeaturePanel>(featurePanels).map((Panel) => new Panel()),
      queues: new QueuePanel(),
      refusals: new RefusalsPanel(),
    }
    this.#graph = panels.graph
    this.#status = new StatusPanel()
    this.#listener = this.#listenerOf(panels)
    find(this.#place, '#network-panels', HTMLElement).replaceChildren(
      this.#status.element,
      panels.graph.element,
      panels.charts.element,
      ...panels.features.map(({ element }) => element),
      panels.queues.element,
      panels.refusals.element,
    )
    this.#watch()
  }

  #listenerOf({ graph, charts, features, queues, refusals }: Panels): FeedListener {
    const network = this.#network ?? ''
    return {
      freshness: (freshness) => this.#status.freshness(freshness),
      health: (health) => {
        this.#status.show(health)
        refusals.show(Object.entries(health.refusals), health.traffic.windowMs)
        charts.show(health.history)
      },
      topology: (topology) => graph.update(network, topology),
      topologyFailed: (failure) => graph.failed(failure),
      featurePanels: features,
      queues: (answer) => ('failure' in answer ? queues.failed(answer.failure) : queues.show(answer.value)),
    }
  }

  #watch(): void {
    const isWatched = this.#isShown && !document.hidden
    if (!isWatched) return this.#leave()
    if (this.#feed !== undefined || this.#network === undefined || this.#listener === undefined) return
    this.#feed = new AbortController()
    void pollNetwork(this.#network, this.#listener, this.#feed.signal)
  }

  #leave(): void {
    this.#feed?.abort()
    this.#feed = undefined
  }

  /** Another token may see more. */
  #again(): void {
    this.#leave()
    this.#watch()
  }
}

interface Panels {
  readonly graph: GraphPanel
  readonly charts: Charts
  readonly features: readonly FeaturePanel[]
  readonly queues: QueuePanel
  readonly refusals: RefusalsPanel
}
