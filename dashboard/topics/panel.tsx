// Lists the largest topics of a network.

import type { TopicSummary } from '../../protocol/features/topics/summary.ts'
import { type PollingProps, usePolling, useResource } from '../edge/resource.ts'
import { count, duration, rounded } from '../format.ts'
import { type Column, Note, Panel, Table } from '../ui/panel.tsx'
import { sanitize } from '../untrusted-text.ts'

const SHOWN_MAX = 20
const NAME_CHARS_MAX = 60

interface TopicList {
  readonly atMs: number
  readonly total: number
  readonly topics: readonly TopicSummary[]
}

export function TopicsPanel({ everyMs, ...resourceOptions }: PollingProps) {
  const topics = useResource<TopicList>('network/topics', resourceOptions)
  usePolling(topics, everyMs)

  const { value, failure } = topics

  return (
    <Panel id="topics-panel" title="Topics" class="wide-panel">
      <Note>{failure?.message ?? (value && describeList(value))}</Note>
      {value && value.total > 0 && <TopicTable {...value} />}
    </Panel>
  )
}

function TopicTable({ topics, atMs }: TopicList) {
  const columns: Column<TopicSummary>[] = [
    {
      heading: 'Name',
      cell: ({ name, hasPassword }) => (
        <bdi>
          {sanitize(name, NAME_CHARS_MAX)}
          {hasPassword && ' (password)'}
        </bdi>
      ),
    },
    { heading: 'Subscribers', cell: ({ size }) => count(size) },
    {
      heading: 'Messages/s (estimated)',
      cell: ({ messagesPerSecond }) => rounded(messagesPerSecond),
    },
    { heading: 'Topology', cell: describeRelays },
    { heading: 'Last report', cell: ({ reportedAtMs }) => `${duration(atMs - reportedAtMs)} ago` },
  ]

  return (
    <Table
      label="Largest topics"
      bodyId="topic-rows"
      columns={columns}
      rows={topics.slice(0, SHOWN_MAX)}
    />
  )
}

function describeList({ total }: TopicList): string {
  if (total === 0) {
    return 'No topic has subscribers.'
  }

  const order =
    total > SHOWN_MAX ? `The largest ${SHOWN_MAX} of ${count(total)}.` : 'Largest first.'
  return `${order} Rates count only messages relayed by the edge.`
}

function describeRelays({ objects, regions }: TopicSummary): string {
  if (objects === 1) {
    return 'One relay'
  }

  const tree = `Tree of ${count(objects)} relays`
  return regions.length === 0 ? tree : `${tree} in ${count(regions.length + 1)} regions`
}
