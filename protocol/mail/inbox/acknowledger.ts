// Tells senders what has become of their messages, for the inbox machine.
//
// One acknowledgement covers a whole *sequence*, the numbered messages from one sender at one
// priority. After each change, it goes out at once over a *link* (a live connection), if there is
// one. Unless the sender confirms it there, it is mailed later, when ack-schedule.ts says so.

import type { PeerId } from '../../core/identity/peer-id.ts'
import { lastNumber } from '../acknowledgement.ts'
import type { Path } from '../path.ts'
import { AckSchedule } from './ack-schedule.ts'
import { type HeldParts, missingPredecessors } from './held-parts.ts'
import { sequenceKey } from './record-keys.ts'
import type { SequenceTable } from './sequence-table.ts'
import type { AckAttemptEnded, AckConfirmed, InboxEffect, InboxSequence } from './types.ts'

export class Acknowledger {
  readonly #sequences: SequenceTable
  /** The parts of the messages that are incomplete, or that wait for an earlier message. */
  readonly #heldParts: HeldParts
  readonly #emit: (effect: InboxEffect) => void
  readonly #schedule = new AckSchedule()
  /** The sequences that have changed since the last `sendDue`. */
  readonly #changed = new Set<InboxSequence>()

  constructor(sequences: SequenceTable, heldParts: HeldParts, emit: (effect: InboxEffect) => void) {
    this.#sequences = sequences
    this.#heldParts = heldParts
    this.#emit = emit

    for (const sequence of sequences.all.filter(({ isAckOwed }) => isAckOwed)) {
      this.#schedule.restore(sequence)
    }
  }

  get wakeAtMs(): number {
    return this.#schedule.wakeAtMs
  }

  isOwedTo(peer: PeerId): boolean {
    return [...this.#schedule.sequences()].some(({ from }) => from === peer)
  }

  /** `via` is the path of the message that has caused the change, if there is one. */
  markChanged(sequence: InboxSequence, via?: Path): void {
    this.#changed.add(sequence)

    // Mailing acknowledgements is rate limited, because messages over a link cost their sender
    // nothing. A sender that has mailed its message has paid as much as our answer costs.
    if (via === 'mailbox') {
      this.#schedule.exemptFromRateLimit(sequence)
    }
  }

  forget(sequence: InboxSequence): void {
    this.#schedule.delete(sequence)
    this.#changed.delete(sequence)
  }

  /** Acknowledges each change over the link, and mails what is due. Urgency skips the delays. */
  sendDue(nowMs: number, { isUrgent }: { readonly isUrgent: boolean }): void {
    for (const sequence of this.#changed) {
      sequence.revision += 1
      sequence.isAckOwed = true
      this.#emit(saveSequence(sequence))
      this.#send('sendAckByLink', sequence)
      this.#schedule.schedule(sequence, nowMs)
    }

    this.#changed.clear()

    for (const sequence of this.#schedule.startDue(nowMs, { isUrgent })) {
      this.#send('sendAckByMail', sequence)
    }
  }

  /** A new link can carry the acknowledgements that we owe its peer. */
  onLinkOpened(peer: PeerId): void {
    for (const sequence of this.#schedule.sequences()) {
      if (sequence.from === peer) {
        this.#send('sendAckByLink', sequence)
      }
    }
  }

  /** An attempt to mail has ended. If it was confirmed, nothing is left to retry. */
  onAttemptEnded({ from, sequenceId }: AckAttemptEnded, nowMs: number): void {
    const sequence = this.#sequences.find(from, sequenceId)
    if (sequence !== undefined) {
      this.#schedule.retryLater(sequence, nowMs)
    }
  }

  onConfirmed({ from, sequenceId, revision }: AckConfirmed, nowMs: number): void {
    const sequence = this.#sequences.find(from, sequenceId)
    if (sequence === undefined || !this.#schedule.has(sequence)) {
      return
    }

    if (revision === sequence.revision) {
      sequence.isAckOwed = false
      this.#schedule.delete(sequence)
      this.#emit(saveSequence(sequence))
    } else {
      // The sender has confirmed an older acknowledgement than our latest. It is evidently getting
      // them, so we give it time to confirm the latest one before we mail that.
      this.#schedule.postpone(sequence, nowMs)
    }
  }

  #send(kind: 'sendAckByLink' | 'sendAckByMail', sequence: InboxSequence): void {
    const { id, revision, ranges } = sequence
    const acknowledgement = { sequenceId: id, revision, hasGap: this.#hasGap(sequence), ranges }

    this.#emit({ kind, sequence: { ...sequence }, acknowledgement })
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
