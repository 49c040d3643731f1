// Reports a topic to the metrics service. Only the root does, and only when an event has woken it anyway.

import type { Payer } from '../../protocol/core/edge/budget/budget.ts'
import type { TopicAddress } from '../../protocol/topics/address.ts'
import type { Relay } from '../../protocol/topics/relay/machine.ts'
import { hasDrifted } from '../../protocol/topics/relay/tree.ts'
import { TOPIC_LISTED_MS, type TopicSummary } from '../../protocol/topics/summary.ts'
import { type MetricsEnv, MetricsReporter } from '../core/metrics-reporter.ts'

/** A rate is measured over this time at least, which is also how long an idle object stays awake. */
const WINDOW_MIN_MS = 10_000

export class TopicReporter {
  readonly #reporter: MetricsReporter
  readonly #topic: TopicAddress
  #last: TopicSummary | undefined
  /** The start of the time over which the rate is measured. */
  #window = { atMs: Date.now(), messages: 0 }

  constructor(env: MetricsEnv, topic: TopicAddress) {
    this.#topic = topic
    const source = { kind: 'topic', network: topic.network, name: `${topic.tag}/${topic.name}` } as const
    this.#reporter = new MetricsReporter(env, source, () => {
      const size = this.#last?.size
      return { gauges: size ? { size } : undefined, detail: this.#last, lifetimeMs: TOPIC_LISTED_MS }
    })
  }

  /** Reports once in each period, after waking, and when the tree changes its shape or a tenth of its size. */
  observe({ tree, messages }: Relay<WebSocket>, payer: Payer, nowMs: number): void {
    const { size, objects, regions } = tree
    const { everyMs } = this.#reporter
    const last = this.#last
    if (last?.objects === objects && !hasDrifted(size, last.size) && nowMs - last.reportedAtMs < everyMs)
      return
    const [passedMs, leastMs] = [nowMs - this.#window.atMs, Math.min(WINDOW_MIN_MS, everyMs)]
    const messagesPerSecond = ((messages - this.#window.messages) * 1_000) / Math.max(passedMs, leastMs)
    if (passedMs >= leastMs) this.#window = { atMs: nowMs, messages }
    const { name, tag } = this.#topic
    this.#last = {
      name,
      hasPassword: tag !== '',
      size,
      messagesPerSecond,
      objects,
      regions,
      reportedAtMs: nowMs,
    }
    this.#reporter.changed(payer)
  }
}
