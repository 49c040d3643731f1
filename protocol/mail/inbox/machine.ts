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

import { backoffMs, QUOTA_RETRY_MS } from '../../core/base/backoff.ts'
import { PRIORITIES } from '../../core/base/containers/priority-queue.ts'
import { concat } from '../../core/base/formats/bytes.ts'
import type { Machine, ToWallClock } from '../../core/base/machine-interface.ts'
import { KeyedRateLimiter, type Rate } from '../../core/base/token-bucket.ts'
import { HOUR_MS, MIB, MINUTE_MS, NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import {
  findStatus,
  forgetBefore,
  lastNumber,
  type MessageHeader,
  type Predecessor,
  withStatus,
} from '../envelope-content.ts'
import {
  MAIL_ACK_DELAY_MS,
  MAIL_CLOCK_SKEW_MS,
  MAIL_INBOX_BYTES_MAX,
  MAIL_PEERS_MAX,
  MAIL_TTL_MAX_MS,
} from '../limits.ts'
import {
  type AckAttemptEnded,
  type Arrival,
  type HeldPart,
  type InboxEffect,
  type InboxInput,
  type InboxMessage,
  type InboxSequence,
  messageKey,
  partKey,
  partKeyAt,
  type StoredInbox,
  sequenceKey,
} from './types.ts'

/**
 * Anybody can start a sequence, so their number is limited. At this limit, a peer's new sequence
 * replaces its least recently used one, whose unacknowledged messages may then be delivered twice.
 */
export const SEQUENCES_PER_PEER_MAX = 64

/** At this limit, the account with the most sequences loses its least recently used one. */
const SEQUENCES_MAX = 4 * MAIL_PEERS_MAX

/** After this long without a message, a sequence has none left that its sender could repeat. */
const SEQUENCE_IDLE_MS = MAIL_TTL_MAX_MS + MAIL_CLOCK_SKEW_MS

/** Beyond either limit, the account with the most loses its oldest, and is asked to repeat it. */
export const HELD_PARTS_MAX = 1_000
const HELD_BYTES_MAX = 16 * MIB

type AssembledMessage = Pick<InboxMessage, 'data' | 'storedAtMs'>

/** With this many unhandled messages, the host stops reading, and mail waits in the mailbox. */
const INBOX_MESSAGES_MAX = 1_000

/** Evictions reduce the unclaimed messages to this fraction of the inbox's capacity. */
const UNCLAIMED_SHARE_MAX = 0.9

/**
 * The grace period before any unclaimed message is refused. It starts when such messages fill
 * `share` of the inbox, and lasts `waitMs`, so that an application can add its listeners late. It
 * restarts when one of the messages is handled, but not when more arrive, so a flood cannot extend
 * it.
 */
const UNCLAIMED_GRACE = { share: 0.5, waitMs: MINUTE_MS }

type Grace =
  | { readonly kind: 'notStarted' }
  | { readonly kind: 'running'; readonly endsAtMs: number }
  | { readonly kind: 'over' }

const ACK_RETRY_MAX_MS = HOUR_MS

/**
 * We pay for acknowledgements, so one account gets at most 488 a day, which is two fifths of a
 * default allowance. They are cumulative, so one that has to wait covers all messages until then.
 */
const ACK_RATE: Rate = { burst: 200, perSecond: 1_000 / (5 * MINUTE_MS) }

interface PendingAck {
  /** `NEVER` while the request that sends it is in flight. */
  sendAtMs: number
  failures: number
}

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

/** Names the account that a peer's mail counts towards. Peers with the same one share its limits. */
type FindAccount = (peer: PeerId) => string

export class InboxMachine implements Machine<InboxInput, InboxEffect> {
  readonly #toDateMs: ToWallClock
  readonly #findAccount: FindAccount

  /** The least recently used sequence comes first. */
  readonly #sequences = new Map<string, InboxSequence>()

  /** The parts of the messages that are incomplete, or that wait for an earlier message. */
  readonly #heldParts: Map<string, HeldPart>
  /** When a held part next stops waiting for an earlier message, or is dropped. */
  #reviewHeldAtMs = NEVER
  /**
   * An accepted message is in one of these three until the application has handled it. It is
   * unclaimed while the application has no listener on its channel.
   */
  readonly #waiting: InboxMessage[]
  readonly #handling = new Set<InboxMessage>()
  readonly #unclaimed = new Set<InboxMessage>()

  /** Already chosen for eviction. These stay in `#unclaimed` until the host has refused them. */
  readonly #evicted = new WeakSet<InboxMessage>()
  #grace: Grace = { kind: 'notStarted' }
  #effects: InboxEffect[] = []

  /**
   * Each sequence has at most one pending acknowledgement. It waits a moment for further changes,
   * is then put into the sender's mailbox, and is retried with backoff.
   */
  readonly #pendingAcks = new Map<InboxSequence, PendingAck>()
  readonly #ackLimits = new KeyedRateLimiter(MAIL_PEERS_MAX)
  /** The sequences that have changed since the last `#sendDueAcks`. */
  readonly #changed = new Set<InboxSequence>()

  /** The machine resumes the stored work at its first input. */
  constructor(stored: StoredInbox, toDateMs: ToWallClock, findAccount: FindAccount) {
    this.#toDateMs = toDateMs
    this.#findAccount = findAccount
    this.#waiting = stored.messages.toSorted((one, other) => one.number - other.number)
    this.#heldParts = new Map(stored.parts.map((held) => [partKey(held), held]))

    const oldestFirst = stored.sequences.toSorted(
      (one, other) => one.lastArrivalDateMs - other.lastArrivalDateMs,
    )

    for (const sequence of oldestFirst) {
      this.#sequences.set(sequenceKey(sequence.from, sequence.id), sequence)
      if (sequence.isAckOwed) {
        this.#pendingAcks.set(sequence, { sendAtMs: 0, failures: 0 })
      }
    }
  }

  /** The number of messages that the application has not handled. */
  get size(): number {
    return this.#waiting.length + this.#handling.size + this.#unclaimed.size
  }

  get hasRoom(): boolean {
    return inboxShare([...this.#waiting, ...this.#handling, ...this.#unclaimed]) < 1
  }

  get wakeAtMs(): number | undefined {
    const graceEndsAtMs = this.#grace.kind === 'running' ? this.#grace.endsAtMs : NEVER
    const atMs = [...this.#pendingAcks.values()].reduce(
      (min, { sendAtMs }) => Math.min(min, sendAtMs),
      Math.min(this.#reviewHeldAtMs, graceEndsAtMs),
    )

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

    this.#sendDueAcks(nowMs, { isUrgent: input.kind === 'flush' })
    this.#forgetIdleSequences(this.#toDateMs(nowMs))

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
        this.#onAckAttemptEnded(input, nowMs)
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
    const known = this.#findSequence(from, part.header.sequenceId)
    const isNew = known === undefined || !hasStatus(known, number)

    // The sender has already reported such a message as expired, so it must not be delivered.
    if (isNew && hasExpiredInMailbox(expiresAtMs, dateMs)) {
      return
    }

    const sequence = this.#recordArrival(arrival, dateMs)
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
    this.#changed.add(sequence)

    if (isNew) {
      const held = { from, part, storedAtMs }
      this.#heldParts.set(partKey(held), held)
      this.#effects.push({ kind: 'savePart', key: partKey(held), value: held })
    }
  }

  /** Accepts the messages whose turn has come, and drops the parts that are of no more use. */
  #reviewHeld(nowMs: number): void {
    const dateMs = this.#toDateMs(nowMs)
    let nextReviewDateMs = NEVER

    const inOrder = [...this.#heldParts.values()].sort(
      (one, other) => one.part.header.number - other.part.header.number,
    )

    for (const held of inOrder) {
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
    const sequence = this.#findSequence(held.from, header.sequenceId)
    if (sequence === undefined || hasStatus(sequence, header.number)) {
      return { kind: 'drop' }
    }

    // A header lists the earlier messages with their expiry times, so we know how long to wait.
    const awaitedExpiries = missingPredecessors(header, sequence)
      .map(({ expiresAtMs }) => expiresAtMs)
      .filter((expiresAtMs) => expiresAtMs > dateMs)
    const isItsTurn = awaitedExpiries.length === 0

    const assembled = isItsTurn ? this.#assemble(held) : undefined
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

  /** Joins a part with the others of its message. Returns undefined while any is missing. */
  #assemble({ from, part }: HeldPart): AssembledMessage | undefined {
    const pieces = Array.from({ length: part.count }, (_, index) =>
      this.#heldParts.get(partKeyAt(from, part.header, index)),
    )
    if (!pieces.every((piece) => piece !== undefined)) {
      return undefined
    }

    return {
      data: concat(pieces.map((piece) => piece.part.bytes)),
      storedAtMs: Math.max(...pieces.map(({ storedAtMs }) => storedAtMs)),
    }
  }

  #accept(sequence: InboxSequence, { from, part }: HeldPart, assembled: AssembledMessage): void {
    const { id, number, priority } = part.header

    // For the sender, a message is delivered once this device has stored it.
    sequence.ranges = withStatus(sequence.ranges, number, 'delivered')
    this.#changed.add(sequence)

    const message = { from, sequenceId: sequence.id, number, id, priority, ...assembled }
    this.#waiting.push(message)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(from, message), value: message })
  }

  /**
   * Evicts held parts beyond the limits. The next acknowledgement asks the sender to repeat them.
   */
  #limitHeld(): void {
    while (shareOfLimit([...this.#heldParts.values()]) > 1) {
      const held = this.#oldestOfHeaviestAccount(this.#heldParts.values(), shareOfLimit)
      this.#removePart(held)
      this.#effects.push({ kind: 'dropped', reason: 'too-much-held' })

      const sequence = this.#findSequence(held.from, held.part.header.sequenceId)
      if (sequence !== undefined) {
        this.#changed.add(sequence)
      }
    }
  }

  /**
   * Chooses what to evict, so that whoever has filled a shared space makes room in it. A new sender
   * may share an account with invented identities, but what those have left here is older.
   */
  #oldestOfHeaviestAccount<Item extends { readonly from: PeerId }>(
    items: Iterable<Item>,
    weigh: (group: readonly Item[]) => number,
  ): Item {
    const groups = [...Map.groupBy(items, ({ from }) => this.#findAccount(from)).values()]
    const [heaviest] = groups.sort((one, other) => weigh(other) - weigh(one))

    return heaviest?.[0] as Item
  }

  #removePart(held: HeldPart): void {
    this.#heldParts.delete(partKey(held))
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
    const wasUnclaimed = this.#unclaimed.delete(message)

    // The application has added a listener late, so we give it time to add more.
    if (wasUnclaimed && status === 'handled') {
      this.#grace = { kind: 'notStarted' }
    }

    this.#effects.push({ kind: 'deleteMessage', key: messageKey(message.from, message) })

    const sequence = this.#findSequence(message.from, message.sequenceId)
    if (sequence !== undefined && findStatus(sequence.ranges, message.number) === 'delivered') {
      sequence.ranges = withStatus(sequence.ranges, message.number, status)
      this.#changed.add(sequence)
    }
  }

  /**
   * Anybody can send messages that nobody listens for, so those must not keep other mail out for
   * good. Once their grace period is over, a full inbox refuses some, until the rest fit their
   * share.
   */
  #evictUnclaimed(nowMs: number): void {
    this.#updateGrace(nowMs)
    if (this.#grace.kind !== 'over' || this.hasRoom) {
      return
    }

    const remaining = new Set([...this.#unclaimed].filter((message) => !this.#evicted.has(message)))
    while (inboxShare([...remaining]) > UNCLAIMED_SHARE_MAX) {
      // The account whose messages fill the most of the inbox loses its oldest one.
      const message = this.#oldestOfHeaviestAccount(remaining, inboxShare)
      remaining.delete(message)
      this.#evicted.add(message)
      this.#effects.push({ kind: 'evict', message })
    }
  }

  #updateGrace(nowMs: number): void {
    const isPiledUp = inboxShare([...this.#unclaimed]) >= UNCLAIMED_GRACE.share

    if (!isPiledUp) {
      this.#grace = { kind: 'notStarted' }
    } else if (this.#grace.kind === 'notStarted') {
      this.#grace = { kind: 'running', endsAtMs: nowMs + UNCLAIMED_GRACE.waitMs }
    } else if (this.#grace.kind === 'running' && this.#grace.endsAtMs <= nowMs) {
      this.#grace = { kind: 'over' }
    }
  }

  // ---- acknowledgements -------------------------------------------------------------------------

  /** Records the changes, and sends what is due. Urgency skips the delay and the backoff. */
  #sendDueAcks(nowMs: number, { isUrgent }: { readonly isUrgent: boolean }): void {
    for (const sequence of this.#changed) {
      sequence.revision += 1
      sequence.isAckOwed = true
      this.#effects.push(saveSequence(sequence))

      if (!this.#pendingAcks.has(sequence)) {
        this.#pendingAcks.set(sequence, { sendAtMs: nowMs + MAIL_ACK_DELAY_MS, failures: 0 })
      }
    }

    this.#changed.clear()

    for (const [sequence, pending] of this.#pendingAcks) {
      const isInFlight = pending.sendAtMs === NEVER
      if (!isInFlight && (isUrgent || pending.sendAtMs <= nowMs)) {
        this.#sendOrPostponeAck(sequence, pending, nowMs)
      }
    }
  }

  #sendOrPostponeAck(sequence: InboxSequence, pending: PendingAck, nowMs: number): void {
    // A retry was counted at its first attempt.
    const cost = pending.failures === 0 ? 1 : 0
    const permit = this.#ackLimits.take(this.#findAccount(sequence.from), ACK_RATE, cost, nowMs)

    if (permit.ok) {
      pending.sendAtMs = NEVER
      this.#sendAck(sequence)
    } else {
      pending.sendAtMs = nowMs + permit.retryAfterMs
    }
  }

  #onAckAttemptEnded(
    { from, sequenceId, revision, outcome }: AckAttemptEnded,
    nowMs: number,
  ): void {
    const sequence = this.#findSequence(from, sequenceId)
    const pending = sequence && this.#pendingAcks.get(sequence)
    if (sequence === undefined || pending === undefined) {
      return
    }

    const isDone = outcome === 'done'
    if (isDone && revision === sequence.revision) {
      sequence.isAckOwed = false
      this.#pendingAcks.delete(sequence)
      this.#effects.push(saveSequence(sequence))
      return
    }

    // The attempt has failed, or the sequence has changed meanwhile.
    const delayMaxMs = outcome === 'outage' ? QUOTA_RETRY_MS : ACK_RETRY_MAX_MS
    pending.failures = isDone ? 0 : pending.failures + 1
    pending.sendAtMs = nowMs + backoffMs(pending.failures, MAIL_ACK_DELAY_MS, delayMaxMs)
  }

  #sendAck(sequence: InboxSequence): void {
    const { id, revision, ranges } = sequence
    const acknowledgement = { sequenceId: id, revision, hasGap: this.#hasGap(sequence), ranges }

    this.#effects.push({ kind: 'sendAck', sequence: { ...sequence }, acknowledgement })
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
    const firstPart = this.#heldParts.get(partKeyAt(from, newest, 0))
    return (
      firstPart === undefined || missingPredecessors(firstPart.part.header, sequence).length > 0
    )
  }

  // ---- sequences --------------------------------------------------------------------------------

  #findSequence(from: PeerId, id: string): InboxSequence | undefined {
    return this.#sequences.get(sequenceKey(from, id))
  }

  /** Finds or creates the sequence of an arrival, and marks it as the most recently used. */
  #recordArrival({ from, device, accessKey, part }: Arrival, dateMs: number): InboxSequence {
    const { sequenceId: id, ackKey, number } = part.header
    // Each message says which device gets our acknowledgements, and has the keys for mailing them.
    const ackDestination = { device, accessKey, ackKey }

    let sequence = this.#findSequence(from, id)
    if (sequence === undefined) {
      this.#makeRoomForSequence(from)
      sequence = {
        from,
        id,
        ...ackDestination,
        highestSeenNumber: number,
        lastArrivalDateMs: dateMs,
        revision: 0,
        isAckOwed: false,
        ranges: [],
      }
    } else if (number >= sequence.highestSeenNumber) {
      // Only the newest message decides where acknowledgements go, so that a late one cannot bring
      // back an old key.
      Object.assign(sequence, ackDestination)
      sequence.highestSeenNumber = number
    }

    sequence.lastArrivalDateMs = dateMs

    // Inserting the sequence again moves it to the end of the map.
    const key = sequenceKey(from, id)
    this.#sequences.delete(key)
    this.#sequences.set(key, sequence)

    return sequence
  }

  #forgetIdleSequences(dateMs: number): void {
    for (const sequence of this.#sequences.values()) {
      if (dateMs < sequence.lastArrivalDateMs + SEQUENCE_IDLE_MS) {
        return // All further sequences were used even more recently.
      }

      this.#forgetSequence(sequence)
    }
  }

  #makeRoomForSequence(peer: PeerId): void {
    const all = [...this.#sequences.values()]
    const fromPeer = all.filter(({ from }) => from === peer)

    if (fromPeer.length >= SEQUENCES_PER_PEER_MAX) {
      this.#forgetSequence(fromPeer[0] as InboxSequence)
    } else if (all.length >= SEQUENCES_MAX) {
      this.#forgetSequence(this.#oldestOfHeaviestAccount(all, (sequences) => sequences.length))
    }
  }

  #forgetSequence(sequence: InboxSequence): void {
    const key = sequenceKey(sequence.from, sequence.id)
    this.#sequences.delete(key)
    this.#pendingAcks.delete(sequence)
    this.#changed.delete(sequence)
    this.#effects.push({ kind: 'deleteSequence', key })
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

/** Returns the earlier messages that this one must wait for, until they arrive or expire. */
function missingPredecessors(header: MessageHeader, sequence: InboxSequence): Predecessor[] {
  const lastReceived = lastNumber(sequence.ranges)
  return header.predecessors.filter(({ number }) => number > lastReceived)
}

/** Returns the fraction of the available space that these parts take, by number or by size. */
function shareOfLimit(parts: readonly HeldPart[]): number {
  const bytes = parts.reduce((sum, { part }) => sum + part.bytes.length, 0)
  return Math.max(parts.length / HELD_PARTS_MAX, bytes / HELD_BYTES_MAX)
}

/** Returns the fraction of the inbox that these messages take, by number or by size. */
function inboxShare(messages: readonly InboxMessage[]): number {
  const bytes = messages.reduce((sum, { data }) => sum + data.length, 0)
  return Math.max(messages.length / INBOX_MESSAGES_MAX, bytes / MAIL_INBOX_BYTES_MAX)
}

export function saveSequence(sequence: InboxSequence): InboxEffect {
  return { kind: 'saveSequence', key: sequenceKey(sequence.from, sequence.id), value: sequence }
}
