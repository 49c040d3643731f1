// The panels that show a network's totals: its status, its history, its queues and its refusals.

import { useLayoutEffect } from 'hono/jsx/dom'
import { PRIORITIES, type Priority } from '../../protocol/core/base/containers/priority-queue.ts'
import { checkHealth } from '../edge/health.ts'
import { type EdgeResource, type PollingProps, usePolling, useResource } from '../edge/resource.ts'
import {
  bytes,
  clock,
  count,
  duration,
  latency,
  percent,
  plural,
  rounded,
  UNKNOWN,
} from '../format.ts'
import { announce } from '../ui/announce.ts'
import { ChartPanel, type ChartSpec, lineChart } from '../ui/charts.tsx'
import { type Label, Note, Panel, Pill } from '../ui/panel.tsx'
import type { HealthStatus, HistoryPoint, NetworkHealth, QueueStats } from './responses.ts'

// ---- status -------------------------------------------------------------------------------------
//
// When the edge stops responding, the panel keeps the last data and says how old it is.

const LABELS: Readonly<Record<HealthStatus | 'loading' | 'unavailable', Label>> = {
  healthy: { tone: 'good', text: 'Healthy' },
  degraded: { tone: 'warning', text: 'Degraded' },
  unhealthy: { tone: 'bad', text: 'Unhealthy' },
  unknown: { tone: 'quiet', text: 'Unknown' },
  loading: { tone: 'quiet', text: 'Loading…' },
  unavailable: { tone: 'bad', text: 'Unavailable' },
}

interface StatusProps {
  readonly health: EdgeResource<NetworkHealth>
  readonly everyMs: number
}

export function StatusPanel({ health, everyMs }: StatusProps) {
  const { value, failure } = health
  const status = failure ? 'unavailable' : (value?.status ?? 'loading')
  const { tone, text } = LABELS[status]

  useLayoutEffect(() => {
    announce(`Network status: ${status}`)

    // The header polls rarely, and would go on contradicting this panel.
    if (status !== 'loading') {
      checkHealth()
    }
  }, [status])

  const summary = (
    <>
      <Pill id="network-pill" tone={tone}>
        {text}
      </Pill>
      <ul class="reasons">
        {value?.reasons.map((reason) => (
          <li key={reason}>{reason}</li>
        ))}
      </ul>
      <p id="network-freshness" class={failure ? 'freshness stale' : 'freshness'}>
        {describeFreshness({ health, everyMs })}
      </p>
    </>
  )

  return (
    <Panel id="status" title="Status" class="status-panel" beside={summary}>
      {value && <Tiles {...value} />}
      {value && <p class="estimates">{describeEstimates(value)}</p>}
    </Panel>
  )
}

function describeFreshness({ health: { failure, loadedAtMs }, everyMs }: StatusProps): string {
  if (loadedAtMs === undefined) {
    return failure?.message ?? ''
  }

  if (failure === undefined) {
    return `Updated every ${duration(everyMs)}`
  }

  const age = duration(Date.now() - loadedAtMs)
  return `No update for ${age}. This data is from ${clock(loadedAtMs)}. ${failure.message}`
}

function describeEstimates({ quietReportMs, incomplete }: NetworkHealth): string {
  const estimates = `Traffic, delivery, latency and decisions are estimates, because a quiet peer reports only every ${duration(quietReportMs)} and when it leaves. So are the counts of peers, which can include some that have vanished.`
  const dropped = 'Some reports were dropped, because an address has used up its daily allowance.'

  return incomplete ? `${estimates} ${dropped}` : estimates
}

function Tiles(health: NetworkHealth) {
  const { peers, peerStatus, rooms, meshes, links, traffic, dht, consensus } = health
  const linkCount = links.direct + links.relay
  const direct = linkCount === 0 ? UNKNOWN : `${Math.round((100 * links.direct) / linkCount)} %`

  // The rate is rounded down, so that 100 % means that nothing was lost.
  const delivered =
    traffic.successRate === null ? UNKNOWN : `${Math.floor(traffic.successRate * 1_000) / 10} %`

  const hasAgreements = consensus.decisions > 0 || consensus.participation !== null
  const otherStatuses = (['degraded', 'unhealthy', 'disconnected'] as const).map(
    (status) => `${count(peerStatus[status])}\u00a0${status}`,
  )

  return (
    <dl class="tiles">
      <Tile name="Peers" value={count(peers)} detail={`in ${plural(rooms, 'room')}`} />
      <Tile
        name="Healthy peers"
        value={count(peerStatus.healthy)}
        detail={otherStatuses.join(', ')}
      />
      <Tile
        name="Topic mesh peers"
        value={count(meshes.members)}
        detail={`in ${plural(meshes.groups, 'group')}`}
      />
      <Tile
        name="Direct links"
        value={direct}
        detail={`${count(links.direct)} of ${count(linkCount)}`}
      />
      <Tile
        name="Median latency"
        value={latency(links.medianRttMs)}
        detail={`p95 ${latency(links.p95RttMs)}`}
      />
      <Tile
        name="Relayed messages"
        value={count(traffic.messages)}
        detail={`${bytes(traffic.bytes)} in ${duration(traffic.windowMs)}`}
      />
      <Tile
        name="Delivered"
        value={delivered}
        detail={`${count(traffic.refused)} refused, ${count(traffic.dropped)} dropped`}
      />
      <Tile
        name="DHT records"
        value={count(dht.records)}
        detail={`${count(dht.gets)} gets, ${count(dht.found)} found; ${count(dht.puts)} puts`}
      />
      {hasAgreements && (
        <Tile
          name="Time to a decision"
          value={latency(consensus.meanDecisionMs)}
          detail={`${plural(consensus.decisions, 'decision')}, ${percent(consensus.participation)} voted`}
        />
      )}
    </dl>
  )
}

function Tile({ name, value, detail }: { name: string; value: string; detail: string }) {
  return (
    <div>
      <dt>{name}</dt>
      <dd class="figure">{value}</dd>
      <dd class="more">{detail}</dd>
    </div>
  )
}

// ---- history ------------------------------------------------------------------------------------

const TABLE_ROWS = 12

const MESSAGES_TITLE = 'Relayed messages per minute'
const DATA_TITLE = 'Relayed data per minute'
const REFUSED_TITLE = 'Refusals by rooms per minute'

function directPercent({ direct, relay }: HistoryPoint): number | null {
  const links = direct + relay
  return links === 0 ? null : (100 * direct) / links
}

/** Each point of the history covers one minute. */
const CHARTS: readonly ChartSpec<HistoryPoint>[] = [
  {
    title: 'Peers and rooms',
    format: count,
    lines: [
      { label: 'Peers', color: 'accent-text', value: ({ peers }) => peers },
      { label: 'Rooms', color: 'warning', value: ({ rooms }) => rooms },
    ],
  },
  lineChart(MESSAGES_TITLE, { format: count, value: ({ messages }) => messages }),
  lineChart(DATA_TITLE, {
    format: (size) => `${rounded(size)} KiB`,
    value: (point) => point.bytes / 1_024,
  }),
  lineChart(REFUSED_TITLE, { format: count, value: ({ refused }) => refused, color: 'bad' }),
  lineChart('Median latency', { format: latency, value: ({ medianRttMs }) => medianRttMs }),
  lineChart('Direct links', {
    format: (value) => `${Math.round(value)} %`,
    value: directPercent,
    color: 'good',
    max: 100,
  }),
]

export function NetworkHistoryPanel({ history, traffic }: NetworkHealth) {
  const note =
    history.length === 0
      ? 'No history yet. It is recorded while the network has peers.'
      : 'One estimate per minute. Traffic appears when it is reported, and the last point is incomplete.'

  // The current minute has only a part of its traffic, so these charts are headed by the same
  // totals as the Status panel shows.
  const period = `in the last ${duration(traffic.windowMs)}`
  const totals = {
    [MESSAGES_TITLE]: `${count(traffic.messages)} ${period}`,
    [DATA_TITLE]: `${bytes(traffic.bytes)} ${period}`,
    [REFUSED_TITLE]: `${count(traffic.refused)} ${period}`,
  }

  return (
    <ChartPanel
      id="network-history"
      note={note}
      charts={CHARTS}
      points={history}
      tablePoints={history.slice(-TABLE_ROWS)}
      headlineByTitle={totals}
    />
  )
}

// ---- queued messages and refusals ---------------------------------------------------------------

const PRIORITY_NAMES = { critical: 'Critical', high: 'High', normal: 'Normal', low: 'Low' } as const

type Backlog = NetworkHealth['backlog']

interface QueueProps extends PollingProps {
  /** Taken from /network/health, which is polled more often than this panel's own route. */
  readonly backlog: Backlog | undefined
}

export function QueuePanel({ everyMs, backlog, ...resourceOptions }: QueueProps) {
  const queues = useResource<QueueStats>('network/queue/stats', resourceOptions)
  usePolling(queues, everyMs)

  const { value, failure } = queues

  return (
    <Panel id="queues" title="Queued messages">
      {backlog && <p class="empty">{describeBacklog(backlog)}</p>}
      {backlog && backlog.depth > 0 && (
        <Bars bars={priorityBars((kind) => backlog.queueDepth[kind])} />
      )}
      <Note>{failure?.message ?? (value && describeMail(value.mail))}</Note>
      {value && value.mail.total.depth > 0 && (
        <Bars bars={priorityBars((kind) => value.mail.priorities[kind].depth)} />
      )}
    </Panel>
  )
}

function priorityBars(getDepth: (priority: Priority) => number) {
  return PRIORITIES.map((kind) => ({ kind, name: PRIORITY_NAMES[kind], value: getDepth(kind) }))
}

function describeBacklog({ depth, backloggedPeers }: Backlog): string {
  if (depth === 0) {
    return 'No peer has a backlog.'
  }

  return `${plural(depth, 'message')} in the send queues of ${plural(backloggedPeers, 'peer')}.`
}

function describeMail({ mailboxes, total }: QueueStats['mail']): string {
  if (total.depth === 0) {
    return 'No mail is waiting.'
  }

  const where = `in ${count(mailboxes)} ${mailboxes === 1 ? 'mailbox' : 'mailboxes'}`
  const oldest = total.oldestAgeMsMax
    ? ` None is older than ${duration(total.oldestAgeMsMax)}.`
    : ''

  return `${plural(total.depth, 'message')} (${bytes(total.bytes)}) ${where}.${oldest}`
}

const REFUSAL_LABELS: Readonly<Record<string, string>> = {
  'rate-limited': 'Too many requests',
  'too-large': 'Too large',
  'over-quota': 'Mailbox full',
  'bad-access': 'No permission to write to a mailbox',
  'not-logged-in': 'Mail from a guest without a proof of work',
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

export function RefusalsPanel({ refusals, traffic: { refused, windowMs } }: NetworkHealth) {
  const bars = Object.entries(refusals).map(([code, value]) => ({
    kind: 'refused',
    name: code in REFUSAL_LABELS ? `${REFUSAL_LABELS[code]} (${code})` : code,
    value,
  }))

  return (
    <Panel id="refusals" title="Refusals by rooms">
      <p class="empty">
        {refused === 0 ? 'None' : count(refused)} in the last {duration(windowMs)}. Operations also
        counts other networks, and requests that the Worker refused.
      </p>
      <Bars bars={bars.slice(0, REFUSALS_SHOWN_MAX)} />
    </Panel>
  )
}

/** Draws bars that are scaled to the largest value. `kind` selects a bar's colour. */
function Bars({ bars }: { bars: readonly { kind: string; name: string; value: number }[] }) {
  const max = Math.max(1, ...bars.map(({ value }) => value))

  return (
    <ul class="bars">
      {bars.map(({ kind, name, value }) => (
        <li key={name}>
          <span class="bar-name">{name}</span>
          <span class="bar-value">{count(value)}</span>
          <span class="track" aria-hidden="true">
            <span class="fill" data-kind={kind} style={{ width: `${(100 * value) / max}%` }} />
          </span>
        </li>
      ))}
    </ul>
  )
}
