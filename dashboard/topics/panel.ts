// Lists a network's topics, largest first.

import type { TopicSummary } from '../../protocol/topics/summary.ts'
import { make, setText } from '../dom.ts'
import { type Failure, requestTrusted } from '../edge/request.ts'
import { count, duration } from '../format.ts'
import { columnHead, scrollRegion } from '../table.ts'
import { sanitize } from '../untrusted-text.ts'

const SHOWN_MAX = 20
const NAME_CHARS_MAX = 60

interface TopicList {
  readonly atMs: number
  readonly total: number
  readonly topics: readonly TopicSummary[]
}

export class TopicsPanel {
  readonly element: HTMLElement
  readonly #status = make('p', { class: 'empty', role: 'status' }, 'Loading…')
  readonly #rows = make('tbody', { id: 'topic-rows' })
  readonly #table: HTMLElement

  constructor() {
    const heads = ['Name', 'Subscribers', 'Messages/s', 'Topology', 'Last report'].map(columnHead)
    this.#table = scrollRegion(
      'List of topics',
      make('table', {}, make('thead', {}, make('tr', {}, ...heads)), this.#rows),
    )
    this.#table.hidden = true
    this.element = make(
      'section',
      { class: 'panel wide-panel', id: 'topics-panel', 'aria-labelledby': 'topics-title' },
      make('h2', { id: 'topics-title' }, 'Topics'),
      this.#status,
      this.#table,
    )
  }

  async refresh(network: string, signal: AbortSignal): Promise<void> {
    const path = `network/topics?network=${encodeURIComponent(network)}`
    const answer = await requestTrusted<TopicList>(path, signal)
    if (signal.aborted) return
    if ('failure' in answer) this.#failed(answer.failure)
    else this.#show(answer.value)
  }

  #show({ atMs, topics, total }: TopicList): void {
    const shown = topics.slice(0, SHOWN_MAX)
    const which =
      total > shown.length
        ? `Showing the largest ${count(shown.length)} of ${count(total)}.`
        : 'Sorted by size.'
    setText(
      this.#status,
      total === 0
        ? 'No topic has subscribers.'
        : `${which} Rates include only messages that the edge relays.`,
    )
    this.#table.hidden = total === 0
    this.#rows.replaceChildren(...shown.map((topic) => row(topic, atMs)))
  }

  #failed({ words }: Failure): void {
    setText(this.#status, `Could not load topics: ${words}`)
    this.#table.hidden = true
  }
}

function row(topic: TopicSummary, nowMs: number): HTMLTableRowElement {
  const name = make('bdi', {}, sanitize(topic.name, NAME_CHARS_MAX))
  const rate = count(Math.round(topic.messagesPerSecond * 10) / 10)
  const cells = [count(topic.size), rate, shapeOf(topic), `${duration(nowMs - topic.reportedAtMs)} ago`]
  return make(
    'tr',
    {},
    make('th', { scope: 'row' }, name, topic.hasPassword ? ' (password)' : ''),
    ...cells.map((text) => make('td', {}, text)),
  )
}

function shapeOf({ objects, regions }: TopicSummary): string {
  if (objects === 1) return 'One relay'
  return `Tree of ${count(objects)} relays${regions.length === 0 ? '' : ` in ${count(regions.length + 1)} regions`}`
}
