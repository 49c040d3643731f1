// Counts a mailbox's events since it was opened, for operators.
//
// To avoid extra row writes, the counters are only saved when envelopes are deleted, and `accepted` is
// recomputed from the deleted and stored envelopes. A restart therefore loses the deliveries, repeated puts
// and refusals since the last deletion.

import { PRIORITIES, type Priority } from '../../core/base/priority-queue.ts'
import { addMetric, type Metrics } from '../../core/edge/metrics.ts'
import { MAIL_REFUSALS, type MailRefusal } from '../frames.ts'

export type ByPriority = Readonly<Record<Priority, number>>
type ByRefusal = Readonly<Record<MailRefusal, number>>

/**
 * The stages of an envelope's life. `delivered` means pushed or returned in a page, and is counted once per
 * envelope until the object restarts.
 */
const ENVELOPE_EVENTS = ['accepted', 'delivered', 'acknowledged', 'expired'] as const
export type EnvelopeEvent = (typeof ENVELOPE_EVENTS)[number]

export type MailCounts = Readonly<Record<EnvelopeEvent, ByPriority>> & {
  /** Repeated puts of known envelopes. */
  readonly known: number
  readonly refused: ByRefusal
}

const byPriority = () => ({ critical: 0, high: 0, normal: 0, low: 0 })

function noCounts() {
  const refused = Object.fromEntries(MAIL_REFUSALS.map((reason) => [reason, 0]))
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

/**
 * Returns the gauges that a mailbox reports to the metrics service. Routes only expose the sum over all
 * mailboxes, which reveals nothing about an owner.
 */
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

  /** Takes the counters saved at the last deletion, if any, and all envelopes that are still stored. */
  constructor(saved: MailCounts | undefined, stored: Iterable<Counted>) {
    this.#counts = copyOf(saved ?? NO_MAIL_COUNTS)
    const { accepted, acknowledged, expired } = this.#counts
    for (const priority of PRIORITIES) accepted[priority] = acknowledged[priority] + expired[priority]
    for (const { priority } of stored) accepted[priority]++
  }

  /** The number of envelopes that were stored or deleted since the object started. The host compares it to detect changes. */
  get events(): number {
    return this.#events
  }

  all(): MailCounts {
    return copyOf(this.#counts)
  }

  /** Returns the counters as they would be after recording the event for these envelopes, without changing them. */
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

  /** The host also calls this for puts with invalid proofs, which never reach the machine. */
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
