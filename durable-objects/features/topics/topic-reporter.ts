// Reports a topic's size and message rate to the metrics service. Only the root of a topic's tree
// reports. It calls `observe` while it is handling other events, so reporting never wakes it.

import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { UNATTRIBUTED_PAYER } from '../../../protocol/core/edge/allowance/limits.ts'
import type { Payer } from '../../../protocol/core/edge/allowance/payer.ts'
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

interface Memory {
  lastSummary?: TopicSummary
  /** The client that was active last. It also pays for reports that no client has caused. */
  payer?: Payer | undefined
  /** When the current measurement window began, and the messages since then. */
  window: { readonly atMs: number; messageCount: number }
}

/**
 * An isolate often outlives the hibernation of its objects. Without this memory, each message of a
 * quiet topic would cause a report. Losing it only costs one.
 */
const memories = new BoundedMap<string, Memory>(1_000)

export class TopicReporter {
  readonly #reporter: MetricsReporter
  readonly #topic: TopicAddress
  readonly #memory: Memory
  /** The relay's count of messages when we last looked. It starts anew after hibernation. */
  #seenMessages = 0

  constructor(env: MetricsEnv, topic: TopicAddress) {
    this.#topic = topic
    const source = {
      kind: 'topic',
      network: topic.network,
      name: `${topic.tag}/${topic.name}`,
    } as const

    const key = `${source.network}/${source.name}`
    this.#memory = memories.get(key) ?? { window: { atMs: Date.now(), messageCount: 0 } }
    memories.set(key, this.#memory)

    this.#reporter = new MetricsReporter(env, source, () => {
      const size = this.#memory.lastSummary?.size
      return {
        gauges: size ? { size } : undefined,
        detail: this.#memory.lastSummary,
        lifetimeMs: TOPIC_LISTED_MS,
      }
    })
  }

  /**
   * Sends a report at the topic's first activity in each reporting interval. A report is also
   * sent when the number of relay objects changes, or when the number of subscribers changes by
   * over 10%.
   */
  observe({ tree, messageCount }: Relay<WebSocket>, payer: Payer | undefined, nowMs: number): void {
    const { topicSize: size, subtreeObjects: objects, regions } = tree
    const { everyMs } = this.#reporter
    this.#memory.payer = payer ?? this.#memory.payer

    const newlySeen = messageCount - this.#seenMessages
    this.#memory.window.messageCount += newlySeen
    this.#seenMessages = messageCount

    const last = this.#memory.lastSummary
    const isAlmostUnchanged = last?.objects === objects && !hasDrifted(size, last.size)
    if (isAlmostUnchanged && nowMs - last.reportedAtMs < everyMs) {
      return
    }

    // A window that is too short would exaggerate the rate, so it counts as the minimum length, and
    // continues until the next report.
    const passedMs = nowMs - this.#memory.window.atMs
    const windowMinMs = Math.min(WINDOW_MIN_MS, everyMs)
    const newMessages = this.#memory.window.messageCount
    const messagesPerSecond = (newMessages * 1_000) / Math.max(passedMs, windowMinMs)

    if (passedMs >= windowMinMs) {
      this.#memory.window = { atMs: nowMs, messageCount: 0 }
    }

    // A topic's tag is derived from its password, and is empty if it has none.
    const { name, tag } = this.#topic
    this.#memory.lastSummary = {
      name,
      hasPassword: tag !== '',
      size,
      messagesPerSecond,
      objects,
      regions,
      reportedAtMs: nowMs,
    }

    this.#reporter.scheduleReport(this.#memory.payer ?? UNATTRIBUTED_PAYER)
  }
}
