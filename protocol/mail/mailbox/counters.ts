// Counts the events in a mailbox since it was opened, for operators. The counts need no row of their own: the store writes them when it
// deletes envelopes (types.ts). `accepted` is computed from the deleted and the stored envelopes. If the object stops, it loses the
// deliveries, repeated puts and refusals since the last deletion.

import { PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'
import { addMetric, type Metrics } from '../../core/edge/metrics.ts'
import { MAIL_REFUSAL, type MailRefusal } from '../frame-types.ts'

export type ByPriority = Readonly<Record<Priority, number>>
type ByRefusal = Readonly<Record<MailRefusal, number>>

/** Events of an envelope, in their order. `delivered`: pushed or read on a page, counted once until the object restarts. */
const ENVELOPE_EVENTS = ['accepted', 'delivered', 'acknowledged', 'expired'] as const
export type EnvelopeEvent = (typeof ENVELOPE_EVENTS)[number]

export type MailCounts = Readonly<Record<EnvelopeEvent, ByPriority>> & {
  /** Repeated puts of known envelopes. */
  readonly known: number
  readonly refused: ByRefusal
}

const byPriority = () => ({ critical: 0, high: 0, normal: 0, low: 0 })

function noCounts() {
  const refused: Partial<Record<MailRefusal, number>> = {}
  for (const reason in MAIL_REFUSAL) refused[reason as MailRefusal] = 0
  return {
    accepted: byPriority(),
    delivered: byPriority(),
    acknowledged: byPriority(),
    expired: byPriority(),
    known: 0,
    refused: refused as Record<MailRefusal, number>,
  }
}

export const NO_MAIL_COUNTS: MailCounts = noCounts()

/** Returns what a mailbox reports to the metrics service. Routes show only the sum of all mailboxes, which reveals nothing about an owner. */
export function mailboxGauges(
  counts: MailCounts,
  {
    bytes,
    byPriority: depth,
    oldestHour,
  }: { bytes: number; byPriority: ByPriority; oldestHour: number | undefined },
): Metrics {
  const { known, ...byLabel } = counts
  const gauges = { bytes, known }
  for (const [kind, values] of Object.entries({ ...byLabel, depth }))
    for (const [label, value] of Object.entries(values)) addMetric(gauges, `${kind} ${label}`, value)
  if (oldestHour !== undefined) addMetric(gauges, `oldestHour ${oldestHour}`)
  return gauges
}

type Counted = { readonly priority: Priority }

export class MailCounters {
  #counts: ReturnType<typeof noCounts>
  #events = 0

  /** `before`: the stored counts, if there are any. `there`: all stored envelopes. */
  constructor(before: MailCounts | undefined, there: Iterable<Counted>) {
    this.#counts = copyOf(before ?? NO_MAIL_COUNTS)
    const { accepted, acknowledged, expired } = this.#counts
    for (const priority of PRIORITIES) accepted[priority] = acknowledged[priority] + expired[priority]
    for (const { priority } of there) accepted[priority]++
  }

  /** Envelopes that were stored or deleted since the object started. The host compares it to detect changes. */
  get events(): number {
    return this.#events
  }

  all(): MailCounts {
    return copyOf(this.#counts)
  }

  /** Returns the counts after an event of these envelopes, without changing anything. */
  after(event: EnvelopeEvent, envelopes: readonly Counted[]): MailCounts {
    const counts = copyOf(this.#counts)
    for (const { priority } of envelopes) counts[event][priority]++
    return counts
  }

  note(event: EnvelopeEvent, priority: Priority): void {
    this.#counts[event][priority]++
    if (event !== 'delivered') this.#events++
  }

  noteKnown(): void {
    this.#counts.known++
  }

  /** Also counts puts with invalid proofs, which the machine never gets. */
  noteRefused(reason: MailRefusal): void {
    this.#counts.refused[reason]++
  }
}

function copyOf(counts: MailCounts): ReturnType<typeof noCounts> {
  const { accepted, delivered, acknowledged, expired, known, refused } = counts
  return {
    accepted: { ...accepted },
    delivered: { ...delivered },
    acknowledged: { ...acknowledged },
    expired: { ...expired },
    known,
    refused: { ...NO_MAIL_COUNTS.refused, ...refused },
  }
}
