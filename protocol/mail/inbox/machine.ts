// The receiver's half of the mail protocol. It puts each sequence's messages in order, drops
// duplicates, hands messages to the application, and decides when to acknowledge them. It treats
// messages from a link exactly like those from the mailbox. The host decrypts what arrives, and
// stores the machine's state. `nowMs` is the machine's own time, and `dateMs` is the date, which
// expiry times refer to.
//
// Invariants
// 1. A sequence's messages are accepted at most once, and in the order of their numbers.
// 2. A message is skipped only if it has expired, or its sender has given it up or is blocked.
// 3. An accepted message stays stored until the application has handled or refused it.
// 4. An acknowledgement stays pending, across restarts, until the sender or its mailbox stores it.
//
// A *sequence* is the numbered messages from one sender at one priority. A large message arrives in
// several parts, and a part is *held* while it waits for the others, or for an earlier message. A
// message is *unclaimed* while the application has no listener on its channel.

import type { Machine, ToWallClock } from '../../core/base/machine-interface.ts'
import { PRIORITIES } from '../../core/base/priority-queue.ts'
import { HOUR_MS, MINUTE_MS, NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { findStatus, forgetBefore, lastNumber, withStatus } from '../acknowledgement.ts'
import type { MessageHeader, Path, Predecessor } from '../envelope-content.ts'
import { AckSchedule } from './ack-schedule.ts'
import { inboxShare } from './capacity.ts'
import { type AssembledMessage, HeldParts } from './held-parts.ts'
import { messageKey, partKey, sequenceKey } from './record-keys.ts'
import { SequenceTable } from './sequence-table.ts'
import type {
  AckAttemptEnded,
  AckConfirmed,
  Arrival,
  HeldPart,
  InboxEffect,
  InboxInput,
  InboxMessage,
  InboxSequence,
  StoredInbox,
} from './types.ts'
import { UnclaimedMessages } from './unclaimed-messages.ts'

/** How many messages the application may be handling at once. */
const HANDLING_MAX = 64

/**
 * A mailbox rounds each expiry up to the hour, so it can deliver a message that the sender has
 * already reported as expired. We ignore a mailed message that is overdue by a time in this range.
 * Outside it, we trust the message rather than our clock: a little less may be a difference between
 * clocks, and after any longer the mailbox would have deleted the message.
 */
const OVERDUE_MS = { min: MINUTE_MS, max: HOUR_MS + 2 * MINUTE_MS }

export class InboxMachine implements Machine<InboxInput, InboxEffect> {
  readonly #dateMs: ToWallClock
  readonly #sequences: SequenceTable
  readonly #heldParts: HeldParts
  /** When a held part next stops waiting for an earlier message, or is dropped. */
  #reviewHeldAtMs = NEVER
  /** An accepted message is in one of these three until the application has handled it. */
  readonly #waiting: InboxMessage[]
  readonly #handling = new Set<InboxMessage>()
  readonly #unclaimed = new UnclaimedMessages()
  /** The sequences that the current input has changed, and that need a new acknowledgement. */
  readonly #changedSequences = new Set<InboxSequence>()
  readonly #acks = new AckSchedule()
  /** The effects of the current input. A `save…` effect without a value deletes the record. */
  #effects: InboxEffect[] = []

  /** The machine resumes the stored work at its first input. */
  constructor(stored: StoredInbox, dateMs: ToWallClock) {
    this.#dateMs = dateMs
    this.#waiting = stored.messages.toSorted((one, other) => one.number - other.number)
    this.#heldParts = new HeldParts(stored.parts)
    this.#sequences = new SequenceTable(stored.sequences, (sequence) =>
      this.#onSequenceForgotten(sequence),
    )

    for (const sequence of this.#sequences.all) {
      if (sequence.isAckOwed) {
        this.#acks.restore(sequence)
      }
    }
  }

  /** The number of messages that the application has not handled. */
  get size(): number {
    return this.#waiting.length + this.#handling.size + this.#unclaimed.all.size
  }

  get hasRoom(): boolean {
    return inboxShare([...this.#waiting, ...this.#handling, ...this.#unclaimed.all]) < 1
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#reviewHeldAtMs, this.#unclaimed.wakeAtMs, this.#acks.wakeAtMs)
    return atMs === NEVER ? undefined : atMs
  }

  owesAckTo(peer: PeerId): boolean {
    return [...this.#acks.sequences()].some(({ from }) => from === peer)
  }

  receive(input: InboxInput, nowMs: number): readonly InboxEffect[] {
    this.#effects = []
    // The input only updates the state. Each later step works on the result of those before it:
    // accept the held parts whose turn has come, deliver the messages, and acknowledge the changes.
    this.#apply(input, nowMs)

    this.#reviewHeld(nowMs)
    this.#limitHeld()

    this.#deliver()
    this.#evictUnclaimed(nowMs)

    this.#acknowledge(nowMs, { isUrgent: input.kind === 'flush' })
    this.#sequences.forgetIdle(this.#dateMs(nowMs))

    return this.#effects
  }

  #apply(input: InboxInput, nowMs: number): void {
    switch (input.kind) {
      case 'arrived':
        for (const arrival of input.arrivals) {
          this.#receivePart(arrival, this.#dateMs(nowMs))
        }
        break

      case 'finished':
        this.#finishMessage(input.message, input.status)
        break

      case 'unclaimed':
        if (this.#handling.delete(input.message)) {
          this.#unclaimed.add(input.message)
        }
        break

      case 'ackConfirmed':
        this.#onAckConfirmed(input, nowMs)
        break

      case 'ackAttemptEnded':
        this.#onAckAttemptEnded(input, nowMs)
        break

      case 'linkOpened':
        // A link to a sender has opened, and can carry the acknowledgements that we owe it.
        for (const sequence of this.#acks.sequences()) {
          if (sequence.from === input.from) {
            this.#emitAck('sendAckByLink', sequence)
          }
        }
        break
    }
  }

  // ---- ordering ---------------------------------------------------------------------------------

  #receivePart(arrival: Arrival, dateMs: number): void {
    const { from, via, part, storedAtMs } = arrival
    const { number, oldestNumber, expiresAtMs } = part.header
    const known = this.#sequences.find(from, part.header.sequenceId)
    const isNew = number > lastNumber(known?.ranges ?? [])

    const overdueMs = dateMs - expiresAtMs
    const isOverdue = overdueMs >= OVERDUE_MS.min && overdueMs <= OVERDUE_MS.max
    if (isNew && isOverdue && via === 'mailbox') {
      return
    }

    const sequence = this.#sequences.recordArrival(arrival, dateMs)

    // The sender wants no acknowledgement for the messages before `oldestNumber`, so we can forget
    // them. Forgetting beyond the last accepted message would skip some still to come.
    const nextExpected = lastNumber(sequence.ranges) + 1
    sequence.ranges = forgetBefore(sequence.ranges, Math.min(oldestNumber, nextExpected))

    // A blocked sender's message is skipped, so that it holds up no later one. It is not
    // acknowledged.
    if (arrival.isBlocked) {
      if (isNew) {
        sequence.ranges = withStatus(sequence.ranges, number, 'skipped')
      }

      this.#saveSequence(sequence)
      this.#effects.push({ kind: 'dropped', reason: 'stranger' })
      return
    }

    // A duplicate is acknowledged too, because the sender has evidently missed the last answer.
    this.#markChanged(sequence, via)

    if (isNew) {
      const held = { from, via, part, storedAtMs }
      this.#heldParts.add(held)
      this.#effects.push({ kind: 'savePart', key: partKey(held), value: held })
    }
  }

  /** Accepts the messages whose turn has come, and drops the parts that are of no more use. */
  #reviewHeld(nowMs: number): void {
    const dateMs = this.#dateMs(nowMs)
    this.#reviewHeldAtMs = NEVER

    for (const held of this.#heldParts.inOrder()) {
      const { header } = held.part
      const sequence = this.#sequences.find(held.from, header.sequenceId)

      // The sequence has been forgotten, or has already accepted or skipped this message.
      if (sequence === undefined || header.number <= lastNumber(sequence.ranges)) {
        this.#dropPart(held)
        continue
      }

      // A message is accepted once it is complete, and each earlier one has arrived or expired.
      const missing = missingPredecessors(header, sequence)
      const readyAtMs = Math.max(dateMs, ...missing.map(({ expiresAtMs }) => expiresAtMs))
      const assembled = readyAtMs <= dateMs ? this.#heldParts.assemble(held) : undefined

      // The sender's clock may be behind ours, so an incomplete message gets some extra time.
      const dropAtMs = Math.max(header.expiresAtMs, sequence.usedAtMs + HOUR_MS)
      if (assembled !== undefined) {
        this.#accept(sequence, held, assembled)
        this.#dropPart(held)
      } else if (dropAtMs <= dateMs) {
        this.#dropPart(held)
      } else {
        const nextDateMs = readyAtMs > dateMs ? Math.min(readyAtMs, dropAtMs) : dropAtMs
        this.#reviewHeldAtMs = Math.min(this.#reviewHeldAtMs, nowMs + nextDateMs - dateMs)
      }
    }
  }

  #accept(
    sequence: InboxSequence,
    { from, via, part }: HeldPart,
    assembled: AssembledMessage,
  ): void {
    const { id, number, priority } = part.header
    sequence.ranges = withStatus(sequence.ranges, number, 'delivered')
    this.#markChanged(sequence, via)

    const message = { from, sequenceId: sequence.id, number, id, priority, via, ...assembled }
    this.#waiting.push(message)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(from, message), value: message })
  }

  /**
   * Evicts held parts beyond the limits. The next acknowledgement asks the sender to repeat them.
   */
  #limitHeld(): void {
    while (this.#heldParts.isOverLimit) {
      const held = this.#heldParts.chooseEviction()
      this.#dropPart(held)
      this.#effects.push({ kind: 'dropped', reason: 'too-much-held' })

      const sequence = this.#sequences.find(held.from, held.part.header.sequenceId)
      if (sequence !== undefined) {
        this.#changedSequences.add(sequence)
      }
    }
  }

  #dropPart(held: HeldPart): void {
    this.#heldParts.delete(held)
    this.#effects.push({ kind: 'savePart', key: partKey(held) })
  }

  // ---- the application --------------------------------------------------------------------------

  /** Hands waiting messages to the application, most urgent first. */
  #deliver(): void {
    this.#waiting.sort(
      (one, other) => PRIORITIES.indexOf(one.priority) - PRIORITIES.indexOf(other.priority),
    )

    for (const message of this.#waiting.splice(0, HANDLING_MAX - this.#handling.size)) {
      this.#handling.add(message)
      this.#effects.push({ kind: 'deliver', message })
    }
  }

  #finishMessage(message: InboxMessage, status: 'handled' | 'refused'): void {
    this.#handling.delete(message)
    this.#unclaimed.finish(message, status)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(message.from, message) })

    const sequence = this.#sequences.find(message.from, message.sequenceId)
    if (sequence !== undefined && findStatus(sequence.ranges, message.number) === 'delivered') {
      sequence.ranges = withStatus(sequence.ranges, message.number, status)
      this.#markChanged(sequence, message.via)
    }
  }

  /** Makes room in a full inbox by refusing unclaimed messages, once their grace period is over. */
  #evictUnclaimed(nowMs: number): void {
    this.#unclaimed.updateGrace(nowMs)
    if (!this.#unclaimed.isGraceOver || this.hasRoom) {
      return
    }

    for (const message of this.#unclaimed.chooseEvictions()) {
      this.#effects.push({ kind: 'evict', message })
    }
  }

  // ---- acknowledging ----------------------------------------------------------------------------

  #markChanged(sequence: InboxSequence, via: Path): void {
    this.#changedSequences.add(sequence)
    if (via === 'mailbox') {
      this.#acks.exemptFromRateLimit(sequence)
    }
  }

  /**
   * Acknowledges each change over the link at once, and mails the acknowledgements that are due.
   */
  #acknowledge(nowMs: number, { isUrgent }: { readonly isUrgent: boolean }): void {
    for (const sequence of this.#changedSequences) {
      sequence.revision += 1
      sequence.isAckOwed = true
      this.#saveSequence(sequence)
      this.#emitAck('sendAckByLink', sequence)
      this.#acks.schedule(sequence, nowMs)
    }

    this.#changedSequences.clear()

    for (const sequence of this.#acks.startDue(nowMs, { isUrgent })) {
      this.#emitAck('sendAckByMail', sequence)
    }
  }

  #onAckAttemptEnded({ from, sequenceId }: AckAttemptEnded, nowMs: number): void {
    const sequence = this.#sequences.find(from, sequenceId)
    if (sequence !== undefined) {
      this.#acks.retryLater(sequence, nowMs)
    }
  }

  #onAckConfirmed({ from, sequenceId, revision }: AckConfirmed, nowMs: number): void {
    const sequence = this.#sequences.find(from, sequenceId)
    if (sequence === undefined || !this.#acks.has(sequence)) {
      return
    }

    if (revision === sequence.revision) {
      sequence.isAckOwed = false
      this.#acks.delete(sequence)
      this.#saveSequence(sequence)
    } else {
      // The sender has confirmed an older acknowledgement than our latest. It is evidently getting
      // them, so we give it time to confirm the latest one before we mail that.
      this.#acks.postpone(sequence, nowMs)
    }
  }

  #emitAck(kind: 'sendAckByLink' | 'sendAckByMail', sequence: InboxSequence): void {
    const { id, revision, ranges } = sequence
    const acknowledgement = { sequenceId: id, revision, hasGap: this.#hasGap(sequence), ranges }

    this.#effects.push({ kind, sequence: { ...sequence }, acknowledgement })
  }

  /** Returns true if the sender should repeat its messages, because one of them is missing. */
  #hasGap(sequence: InboxSequence): boolean {
    const { from, id, newestNumber, ranges } = sequence
    if (newestNumber <= lastNumber(ranges)) {
      return false
    }

    // We could not accept the newest message. That is fine if it only waits for its own parts.
    const newest = { sequenceId: id, number: newestNumber }
    const firstPart = this.#heldParts.find(from, newest, 0)
    return (
      firstPart === undefined || missingPredecessors(firstPart.part.header, sequence).length > 0
    )
  }

  // ---- storage ----------------------------------------------------------------------------------

  #onSequenceForgotten(sequence: InboxSequence): void {
    this.#acks.delete(sequence)
    this.#changedSequences.delete(sequence)
    this.#effects.push({ kind: 'saveSequence', key: sequenceKey(sequence.from, sequence.id) })
  }

  #saveSequence(sequence: InboxSequence): void {
    this.#effects.push({
      kind: 'saveSequence',
      key: sequenceKey(sequence.from, sequence.id),
      value: sequence,
    })
  }
}

/** Returns the earlier messages that this one must wait for, until they arrive or expire. */
function missingPredecessors(
  { predecessors }: MessageHeader,
  { ranges }: InboxSequence,
): Predecessor[] {
  return predecessors.filter(({ number }) => number > lastNumber(ranges))
}
