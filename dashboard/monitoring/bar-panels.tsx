// Bar charts of the messages that are queued in clients and in mailboxes, and of the most frequent
// refusals.

import { PRIORITIES, type Priority } from '../../protocol/core/base/priority-queue.ts'
import { type PollingProps, usePolling, useResource } from '../edge/resource.ts'
import { bytes, count, duration, plural } from '../format.ts'
import { Note, Panel } from '../ui/panel.tsx'
import type { NetworkHealth, QueueStats } from './responses.ts'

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
