// Reports a topic's size and message rate to the metrics service. Only the root of a topic's tree
// reports. It calls `observe` while it is handling other events, so reporting never wakes it.

import type { Payer } from '../../../protocol/core/edge/budget/payer.ts'
import type { TopicAddress } from '../../../protocol/features/topics/address.ts'
import type { Relay } from '../../../protocol/features/topics/relay/machine.ts'
import { hasDrifted } from '../../../protocol/features/topics/relay/tree.ts'
import { TOPIC_LISTED_MS, type TopicSummary } from '../../../protocol/features/topics/summary.ts'
import { type MetricsEnv, MetricsReporter } from '../../core/metrics-reporter.ts'

/**
 * Minimum length of the window for measuring the message rate. It equals the time for which an idle
 * object stays in memory.
 */
const WINDOW_MIN_MS = 10_000

export class TopicReporter {
  readonly #reporter: MetricsReporter
  readonly #topic: TopicAddress
  #lastSummary: TopicSummary | undefined
  /** The start of the current measurement window. */
  #window = { atMs: Date.now(), messageCount: 0 }

  constructor(env: MetricsEnv, topic: TopicAddress) {
    this.#topic = topic
    const source = {
      kind: 'topic',
      network: topic.network,
      name: `${topic.tag}/${topic.name}`,
    } as const

    this.#reporter = new MetricsReporter(env, source, () => {
      const size = this.#lastSummary?.size
      return {
        gauges: size ? { size } : undefined,
        detail: this.#lastSummary,
        lifetimeMs: TOPIC_LISTED_MS,
      }
    })
  }

  /**
   * Sends a report after the object wakes, and then once per reporting interval. A report is also
   * sent when the number of relay objects changes, or when the number of subscribers changes by
   * over 10%.
   */
  observe({ tree, messageCount }: Relay<WebSocket>, payer: Payer, nowMs: number): void {
    const { topicSize: size, subtreeObjects: objects, regions } = tree
    const { everyMs } = this.#reporter

    const last = this.#lastSummary
    const isAlmostUnchanged = last?.objects === objects && !hasDrifted(size, last.size)
    if (isAlmostUnchanged && nowMs - last.reportedAtMs < everyMs) {
      return
    }

    // A window that is too short would exaggerate the rate, so it counts as the minimum length, and
    // continues until the next report.
    const passedMs = nowMs - this.#window.atMs
    const windowMinMs = Math.min(WINDOW_MIN_MS, everyMs)
    const newMessages = messageCount - this.#window.messageCount
    const messagesPerSecond = (newMessages * 1_000) / Math.max(passedMs, windowMinMs)

    if (passedMs >= windowMinMs) {
      this.#window = { atMs: nowMs, messageCount }
    }

    // A topic's tag is derived from its password, and is empty if it has none.
    const { name, tag } = this.#topic
    this.#lastSummary = {
      name,
      hasPassword: tag !== '',
      size,
      messagesPerSecond,
      objects,
      regions,
      reportedAtMs: nowMs,
    }

    this.#reporter.scheduleReport(payer)
  }
}
