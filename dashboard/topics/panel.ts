// Lists the largest topics of a network.

import type { TopicSummary } from '../../protocol/topics/summary.ts'
import { make, panel, setText } from '../dom.ts'
import { requestJson } from '../edge/request.ts'
import { count, duration, rounded } from '../format.ts'
import { Table } from '../table.ts'
import { sanitize } from '../untrusted-text.ts'

const SHOWN_MAX = 20
const NAME_CHARS_MAX = 60

interface TopicList {
  readonly atMs: number
  readonly total: number
  readonly topics: readonly TopicSummary[]
}

export class TopicsPanel {
  readonly #status = make('p', { class: 'empty', role: 'status' }, 'Loading…')
  readonly #table = new Table(
    'Largest topics',
    ['Name', 'Subscribers', 'Messages/s', 'Topology', 'Last report'],
    'topic-rows',
  )
  readonly element = panel(
    { id: 'topics-panel', title: 'Topics', class: 'wide-panel' },
    this.#status,
    this.#table.element,
  )

  async refresh(network: string, signal: AbortSignal): Promise<void> {
    const result = await requestJson<TopicList>('network/topics', { network, signal })
    if (signal.aborted) return
    this.#table.element.hidden = 'failure' in result || result.value.total === 0
    if ('failure' in result) return setText(this.#status, result.failure.message)
    const { atMs, topics, total } = result.value
    const order =
      total > SHOWN_MAX ? `The largest ${SHOWN_MAX} of ${count(total)}.` : 'Largest first.'
    setText(
      this.#status,
      total === 0
        ? 'No topic has subscribers.'
        : `${order} Rates count only messages relayed by the edge.`,
    )
    this.#table.show(topics.slice(0, SHOWN_MAX).map((topic) => row(topic, atMs)))
  }
}

function row(topic: TopicSummary, nowMs: number) {
  const name = make(
    'bdi',
    {},
    sanitize(topic.name, NAME_CHARS_MAX),
    topic.hasPassword ? ' (password)' : '',
  )
  return [
    name,
    count(topic.size),
    rounded(topic.messagesPerSecond),
    shapeOf(topic),
    `${duration(nowMs - topic.reportedAtMs)} ago`,
  ]
}

function shapeOf({ objects, regions }: TopicSummary): string {
  if (objects === 1) return 'One relay'
  return `Tree of ${count(objects)} relays${regions.length === 0 ? '' : ` in ${count(regions.length + 1)} regions`}`
}
