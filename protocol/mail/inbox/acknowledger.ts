// Tells senders what has become of their messages, for the inbox machine.
//
// Each sequence has at most one pending acknowledgement. It waits a moment for further changes, is
// then put into the sender's mailbox, and is retried with backoff.

import { backoffMs } from '../../core/base/backoff.ts'
import { HOUR_MS, NEVER } from '../../core/base/units.ts'
import { lastNumber } from '../acknowledgement.ts'
import { MAIL_ACK_DELAY_MS } from '../limits.ts'
import { type HeldParts, missingPredecessors } from './held-parts.ts'
import type { SequenceTable } from './sequence-table.ts'
import type { AckAttemptEnded, InboxEffect, InboxSequence } from './types.ts'
import { sequenceKey } from './types.ts'

const ACK_RETRY_MAX_MS = HOUR_MS

interface PendingAck {
  /** `NEVER` while the request that sends it is in flight. */
  sendAtMs: number
  failures: number
}

export class Acknowledger {
  readonly #sequences: SequenceTable
  /** The parts of the messages that are incomplete, or that wait for an earlier message. */
  readonly #heldParts: HeldParts
  readonly #emit: (effect: InboxEffect) => void
  readonly #pending = new Map<InboxSequence, PendingAck>()
  /** The sequences that have changed since the last `sendDue`. */
  readonly #changed = new Set<InboxSequence>()

  constructor(sequences: SequenceTable, heldParts: HeldParts, emit: (effect: InboxEffect) => void) {
    this.#sequences = sequences
    this.#heldParts = heldParts
    this.#emit = emit

    for (const sequence of sequences.all.filter(({ isAckOwed }) => isAckOwed)) {
      this.#pending.set(sequence, { sendAtMs: 0, failures: 0 })
    }
  }

  get wakeAtMs(): number {
    return [...this.#pending.values()].reduce((min, { sendAtMs }) => Math.min(min, sendAtMs), NEVER)
  }

  markChanged(sequence: InboxSequence): void {
    this.#changed.add(sequence)
  }

  forget(sequence: InboxSequence): void {
    this.#pending.delete(sequence)
    this.#changed.delete(sequence)
  }

  /** Records the changes, and sends what is due. Urgency skips the delay and the backoff. */
  sendDue(nowMs: number, { isUrgent }: { readonly isUrgent: boolean }): void {
    for (const sequence of this.#changed) {
      sequence.revision += 1
      sequence.isAckOwed = true
      this.#emit(saveSequence(sequence))

      if (!this.#pending.has(sequence)) {
        this.#pending.set(sequence, { sendAtMs: nowMs + MAIL_ACK_DELAY_MS, failures: 0 })
      }
    }

    this.#changed.clear()

    for (const [sequence, pending] of this.#pending) {
      const isInFlight = pending.sendAtMs === NEVER
      if (!isInFlight && (isUrgent || pending.sendAtMs <= nowMs)) {
        pending.sendAtMs = NEVER
        this.#send(sequence)
      }
    }
  }

  onAttemptEnded({ from, sequenceId, revision, isDone }: AckAttemptEnded, nowMs: number): void {
    const sequence = this.#sequences.find(from, sequenceId)
    const pending = sequence && this.#pending.get(sequence)
    if (sequence === undefined || pending === undefined) {
      return
    }

    if (isDone && revision === sequence.revision) {
      sequence.isAckOwed = false
      this.#pending.delete(sequence)
      this.#emit(saveSequence(sequence))
      return
    }

    // The attempt has failed, or the sequence has changed meanwhile.
    pending.failures = isDone ? 0 : pending.failures + 1
    pending.sendAtMs = nowMs + backoffMs(pending.failures, MAIL_ACK_DELAY_MS, ACK_RETRY_MAX_MS)
  }

  #send(sequence: InboxSequence): void {
    const { id, revision, ranges } = sequence
    const acknowledgement = { sequenceId: id, revision, hasGap: this.#hasGap(sequence), ranges }

    this.#emit({ kind: 'sendAck', sequence: { ...sequence }, acknowledgement })
  }

  /** Returns true if the sender should repeat its messages, because one of them is missing. */
  #hasGap(sequence: InboxSequence): boolean {
    const { from, id, highestSeenNumber, ranges } = sequence
    const lastWithStatus = lastNumber(ranges)
    if (highestSeenNumber <= lastWithStatus) {
      return false
    }

    // The newest message has no status yet. That is fine if it only waits for its own parts.
    const newest = { sequenceId: id, number: highestSeenNumber }
    const firstPart = this.#heldParts.find(from, newest, 0)
    return (
      firstPart === undefined || missingPredecessors(firstPart.part.header, sequence).length > 0
    )
  }
}

export function saveSequence(sequence: InboxSequence): InboxEffect {
  return { kind: 'saveSequence', key: sequenceKey(sequence.from, sequence.id), value: sequence }
}
