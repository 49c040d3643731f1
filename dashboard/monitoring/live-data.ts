// Keeps a network's data up to date by polling. A hidden page sends no requests.
//
// Every request wakes a Durable Object, so only the health is polled often: every 30 s by default. The topology follows when the health
// shows a change, and all other panels in every fourth round. That makes at most 330 requests an hour.

import { type Answer, type Failure, requestTrusted } from '../edge/request.ts'
import type { NetworkHealth, QueueStats, Topology } from './responses.ts'

export type Freshness =
  | { readonly kind: 'loading' }
  | { readonly kind: 'fresh'; readonly everyMs: number }
  /** The last request failed, so the data is out of date. */
  | { readonly kind: 'stale'; readonly heardAtMs: number; readonly forMs: number }
  | { readonly kind: 'failed'; readonly failure: Failure }

export interface FeedListener {
  freshness(freshness: Freshness): void
  health(health: NetworkHealth): void
  topology(topology: Topology): void
  topologyFailed(failure: Failure): void
  queues(queues: Answer<QueueStats>): void
  readonly featurePanels: readonly FeaturePanel[]
}

/** A panel that asks the edge for its own data. */
export interface FeaturePanel {
  readonly element: HTMLElement
  refresh(network: string, signal: AbortSignal): Promise<void>
}

const POLL_MS_MIN = 1_000
/** The pause after a failure, until the edge has said how often its data changes. */
const RETRY_MS = 10_000
const SLOW_ROUNDS = 4
const PEERS_MAX = 2_000

/** Polls until the signal is aborted. */
export async function pollNetwork(
  network: string,
  listener: FeedListener,
  signal: AbortSignal,
): Promise<void> {
  const request = <T>(route: string, more = '') =>
    requestTrusted<T>(`network/${route}?network=${encodeURIComponent(network)}${more}`, signal)
  const loadTopology = async () => {
    const answer = await request<Topology>('topology', `&limit=${PEERS_MAX}`)
    if (signal.aborted) return
    if ('failure' in answer) listener.topologyFailed(answer.failure)
    else listener.topology(answer.value)
  }
  let everyMs = RETRY_MS
  let heardAtMs: number | undefined
  let shown: string | undefined
  listener.freshness({ kind: 'loading' })
  for (let round = 0; !signal.aborted; round++) {
    const answer = await request<NetworkHealth>('health')
    if (signal.aborted) return
    const before = shown
    if ('value' in answer) {
      const { refreshMs, peers, rooms, links } = answer.value
      everyMs = Math.max(POLL_MS_MIN, 2 * refreshMs)
      heardAtMs = Date.now()
      shown = [peers, rooms, links.direct, links.relay, links.oneSided].join()
      listener.health(answer.value)
      listener.freshness({ kind: 'fresh', everyMs })
    } else if (heardAtMs === undefined) listener.freshness({ kind: 'failed', failure: answer.failure })
    else listener.freshness({ kind: 'stale', heardAtMs, forMs: Date.now() - heardAtMs })
    const isSlowRound = round % SLOW_ROUNDS === 0
    if (isSlowRound || shown !== before) void loadTopology()
    if (isSlowRound) {
      void request<QueueStats>('queue/stats').then((queues) => signal.aborted || listener.queues(queues))
      for (const panel of listener.featurePanels) void panel.refresh(network, signal)
    }
    await pause(everyMs, signal)
  }
}

function pause(ms: number, signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve()
  return new Promise((resolve) => {
    const over = () => {
      clearTimeout(timer)
      signal.removeEventListener('abort', over)
      resolve()
    }
    const timer = setTimeout(over, ms)
    signal.addEventListener('abort', over)
  })
}
