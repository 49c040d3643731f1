// The receiver's half of the mail protocol. It puts messages in order, drops duplicates and hands
// the messages to the application. The host decrypts what arrives, and stores the machine's state.
//
// A sequence's `ranges` record the status of each number so far: skipped, delivered to this device,
// handled or refused. A part is held while it waits for the others or for an earlier message. The
// message is then accepted, and queued for the application.
//
// Invariants
// 1. A sequence's messages are accepted at most once, and in the order of their numbers.
// 2. A message is skipped only if it has expired, or its sender has given it up or is blocked.
// 3. An accepted message stays stored until the application has handled or refused it.
// 4. An acknowledgement stays pending, across restarts, until the sender's mailbox stores it.

import type { Machine, ToWallClock } from '../../core/base/machine-interface.ts'
import { PRIORITIES } from '../../core/base/priority-queue.ts'
import { HOUR_MS, MINUTE_MS, NEVER } from '../../core/base/units.ts'
import { findStatus, forgetBefore, lastNumber, withStatus } from '../acknowledgement.ts'
import { Acknowledger, saveSequence } from './acknowledger.ts'
import { inboxShare, UnclaimedMessages } from './capacity.ts'
import { type AssembledMessage, HeldParts, missingPredecessors } from './held-parts.ts'
import { SequenceTable } from './sequence-table.ts'
import type {
  Arrival,
  HeldPart,
  InboxEffect,
  InboxInput,
  InboxMessage,
  InboxSequence,
  StoredInbox,
} from './types.ts'
import { messageKey, partKey, sequenceKey } from './types.ts'

/** How many messages the application may be handling at once. */
const HANDLING_MAX = 64

/** How far the clocks of two devices and the edge may differ without either being wrong. */
const CLOCK_TOLERANCE_MS = MINUTE_MS
/** A mailbox rounds each expiry up to the hour, so it can keep a message this much too long. */
const MAILBOX_OVERSTAY_MAX_MS = HOUR_MS + 2 * CLOCK_TOLERANCE_MS
/** The sender's clock may be behind ours, so we wait at least this long for the missing parts. */
const INCOMPLETE_WAIT_MS = HOUR_MS

/** What to do with a held part. */
type Verdict =
  | {
      readonly kind: 'accept'
      readonly sequence: InboxSequence
      readonly assembled: AssembledMessage
    }
  | { readonly kind: 'wait'; readonly untilDateMs: number }
  | { readonly kind: 'drop' }

export class InboxMachine implements Machine<InboxInput, InboxEffect> {
  readonly #toDateMs: ToWallClock
  readonly #sequences: SequenceTable
  readonly #heldParts: HeldParts
  /** When a held part next stops waiting for an earlier message, or is dropped. */
  #reviewHeldAtMs = NEVER
  /**
   * An accepted message is in one of these three until the application has handled it. It is
   * unclaimed while the application has no listener on its channel.
   */
  readonly #waiting: InboxMessage[]
  readonly #handling = new Set<InboxMessage>()
  readonly #unclaimed = new UnclaimedMessages()
  readonly #acks: Acknowledger
  #effects: InboxEffect[] = []

  /** The machine resumes the stored work at its first input. */
  constructor(stored: StoredInbox, toDateMs: ToWallClock) {
    this.#toDateMs = toDateMs
    this.#waiting = stored.messages.toSorted((one, other) => one.number - other.number)
    this.#heldParts = new HeldParts(stored.parts)
    this.#sequences = new SequenceTable(stored.sequences, (sequence) =>
      this.#onSequenceForgotten(sequence),
    )
    this.#acks = new Acknowledger(this.#sequences, this.#heldParts, (effect) =>
      this.#effects.push(effect),
    )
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

  receive(input: InboxInput, nowMs: number): readonly InboxEffect[] {
    this.#effects = []

    // The input only updates the state. Each later step works on the result of those before it:
    // accept the held parts whose turn has come, hand the messages over, and acknowledge changes.
    this.#apply(input, nowMs)

    this.#reviewHeld(nowMs)
    this.#limitHeld()

    this.#handToApplication()
    this.#evictUnclaimed(nowMs)

    this.#acks.sendDue(nowMs, { isUrgent: input.kind === 'flush' })
    this.#sequences.forgetIdle(this.#toDateMs(nowMs))

    return this.#effects
  }

  #apply(input: InboxInput, nowMs: number): void {
    switch (input.kind) {
      case 'arrived':
        for (const arrival of input.arrivals) {
          this.#receivePart(arrival, this.#toDateMs(nowMs))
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

      case 'ackAttemptEnded':
        this.#acks.onAttemptEnded(input, nowMs)
        break

      case 'flush':
      case 'wake':
        // These change no state. They only make `receive` run its later steps.
        break
    }
  }

  // ---- ordering ---------------------------------------------------------------------------------

  #receivePart(arrival: Arrival, dateMs: number): void {
    const { from, part, storedAtMs } = arrival
    const { number, oldestNumber, expiresAtMs } = part.header
    const known = this.#sequences.find(from, part.header.sequenceId)
    const isNew = known === undefined || !hasStatus(known, number)

    // The sender has already reported such a message as expired, so it must not be delivered.
    if (isNew && hasExpiredInMailbox(expiresAtMs, dateMs)) {
      return
    }

    const sequence = this.#sequences.recordArrival(arrival, dateMs)
    forgetOldStatuses(sequence, oldestNumber)

    // A blocked sender's message is skipped, so that it holds up no later one. It is not
    // acknowledged.
    if (arrival.isBlocked) {
      if (isNew) {
        sequence.ranges = withStatus(sequence.ranges, number, 'skipped')
      }

      this.#effects.push(saveSequence(sequence))
      // The client's statistics count every unwanted sender as a stranger.
      this.#effects.push({ kind: 'dropped', reason: 'stranger' })
      return
    }

    // A duplicate is acknowledged too, because the sender has evidently missed the last answer.
    this.#acks.markChanged(sequence)

    if (isNew) {
      const held = { from, part, storedAtMs }
      this.#heldParts.add(held)
      this.#effects.push({ kind: 'savePart', key: partKey(held), value: held })
    }
  }

  /** Accepts the messages whose turn has come, and drops the parts that are of no more use. */
  #reviewHeld(nowMs: number): void {
    const dateMs = this.#toDateMs(nowMs)
    let nextReviewDateMs = NEVER

    for (const held of this.#heldParts.inOrder()) {
      const verdict = this.#judge(held, dateMs)
      if (verdict.kind === 'wait') {
        nextReviewDateMs = Math.min(nextReviewDateMs, verdict.untilDateMs)
        continue
      }

      // One part is enough to accept the whole message. Its others then get the verdict `drop`.
      if (verdict.kind === 'accept') {
        this.#accept(verdict.sequence, held, verdict.assembled)
      }

      this.#removePart(held)
    }

    this.#reviewHeldAtMs = nowMs + (nextReviewDateMs - dateMs)
  }

  /** A message is accepted once it is complete, and each earlier one has arrived or expired. */
  #judge(held: HeldPart, dateMs: number): Verdict {
    const { header } = held.part
    const sequence = this.#sequences.find(held.from, header.sequenceId)
    if (sequence === undefined || hasStatus(sequence, header.number)) {
      return { kind: 'drop' }
    }

    // A header lists the earlier messages with their expiry times, so we know how long to wait.
    const awaitedExpiries = missingPredecessors(header, sequence)
      .map(({ expiresAtMs }) => expiresAtMs)
      .filter((expiresAtMs) => expiresAtMs > dateMs)
    const isItsTurn = awaitedExpiries.length === 0

    const assembled = isItsTurn ? this.#heldParts.assemble(held) : undefined
    if (assembled !== undefined) {
      return { kind: 'accept', sequence, assembled }
    }

    const dropDateMs = Math.max(header.expiresAtMs, sequence.lastArrivalDateMs + INCOMPLETE_WAIT_MS)
    if (dropDateMs <= dateMs) {
      return { kind: 'drop' }
    }

    const allExpiredDateMs = isItsTurn ? NEVER : Math.max(...awaitedExpiries)
    return { kind: 'wait', untilDateMs: Math.min(allExpiredDateMs, dropDateMs) }
  }

  #accept(sequence: InboxSequence, { from, part }: HeldPart, assembled: AssembledMessage): void {
    const { id, number, priority } = part.header

    // For the sender, a message is delivered once this device has stored it.
    sequence.ranges = withStatus(sequence.ranges, number, 'delivered')
    this.#acks.markChanged(sequence)

    const message = { from, sequenceId: sequence.id, number, id, priority, ...assembled }
    this.#waiting.push(message)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(from, message), value: message })
  }

  /**
   * Evicts held parts beyond the limits. The next acknowledgement asks the sender to repeat them.
   */
  #limitHeld(): void {
    while (this.#heldParts.isOverLimit) {
      const held = this.#heldParts.chooseEviction()
      this.#removePart(held)
      this.#effects.push({ kind: 'dropped', reason: 'too-much-held' })

      const sequence = this.#sequences.find(held.from, held.part.header.sequenceId)
      if (sequence !== undefined) {
        this.#acks.markChanged(sequence)
      }
    }
  }

  #removePart(held: HeldPart): void {
    this.#heldParts.delete(held)
    this.#effects.push({ kind: 'deletePart', key: partKey(held) })
  }

  // ---- the application --------------------------------------------------------------------------

  /** Hands waiting messages to the application, most urgent first. */
  #handToApplication(): void {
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
    this.#effects.push({ kind: 'deleteMessage', key: messageKey(message.from, message) })

    const sequence = this.#sequences.find(message.from, message.sequenceId)
    if (sequence !== undefined && findStatus(sequence.ranges, message.number) === 'delivered') {
      sequence.ranges = withStatus(sequence.ranges, message.number, status)
      this.#acks.markChanged(sequence)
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

  #onSequenceForgotten(sequence: InboxSequence): void {
    this.#acks.forget(sequence)
    this.#effects.push({ kind: 'deleteSequence', key: sequenceKey(sequence.from, sequence.id) })
  }
}

/** Returns true if the message has already been accepted or skipped. */
function hasStatus({ ranges }: InboxSequence, messageNumber: number): boolean {
  return messageNumber <= lastNumber(ranges)
}

/**
 * Each message names the oldest one for which its sender still wants an acknowledgement. We forget
 * the statuses before that, but never skip a message that we have yet to accept.
 */
function forgetOldStatuses(sequence: InboxSequence, oldestWanted: number): void {
  const nextExpected = lastNumber(sequence.ranges) + 1
  sequence.ranges = forgetBefore(sequence.ranges, Math.min(oldestWanted, nextExpected))
}

/** Returns true if the message is overdue, unless our own clock is the likelier cause. */
function hasExpiredInMailbox(expiresAtMs: number, dateMs: number): boolean {
  const overdueMs = dateMs - expiresAtMs

  // No mailbox would have kept the message this long, so it must be our clock that is wrong.
  if (overdueMs > MAILBOX_OVERSTAY_MAX_MS) {
    return false
  }

  return overdueMs >= CLOCK_TOLERANCE_MS
}
