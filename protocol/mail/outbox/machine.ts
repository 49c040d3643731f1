// The sender's half of the mail protocol. It keeps each message until the recipient's devices have
// acknowledged it, and decides when to send it, and to which device.
//
// Most of the work is done in sequence.ts. This file passes each input to the sequences that it
// concerns, and manages what they share: the size limits, and the limit on requests in flight. The
// host (client/mail/sending/outbox.ts) stores the plaintext, encrypts it and makes the requests.
//
// Invariants
// 1. Unless it is cancelled, each message is reported as `delivered`, `failed` or `expired`.
// 2. A message is `delivered` only if a device that was sent it has acknowledged it.
// 3. A message that has left this device expires only after we have checked our mailbox for its
//    acknowledgement.
// 4. A message that a mailbox has accepted never goes to another identity.
// 5. A message that a device may have handled is never `failed`.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'
import { storedBytes } from './pending-messages.ts'
import { newSequenceRecord, OutboxSequence, type SequenceContext } from './sequence.ts'
import {
  hasBeenDelivered,
  type NewMessage,
  OUTBOX_BYTES_MAX,
  OUTBOX_FULL,
  OUTBOX_MESSAGES_MAX,
  type OutboxEffect,
  type OutboxInput,
  type OutboxMessage,
  type OutboxOptions,
  type SequenceRecord,
} from './types.ts'

/** Maximum number of requests in flight, which leaves some connections free for the page. */
const OUTBOX_REQUESTS_MAX = 4
/**
 * Message numbers start at the current time in milliseconds, multiplied by this factor (see
 * `#addAndSend`). It is more than a client can send in a millisecond, so no number is used twice.
 */
const NUMBERS_PER_MS = 1_000
const SEQUENCE_ID_BYTES = 16

export interface StoredOutbox {
  readonly sequences: readonly SequenceRecord[]
  readonly messages: readonly OutboxMessage[]
}

export class OutboxMachine implements Machine<OutboxInput, OutboxEffect> {
  readonly #context: SequenceContext
  readonly #sequences = new Map<string, OutboxSequence>()
  readonly #waitingForRequest = new Set<OutboxSequence>()
  #requestsInFlight = 0
  /** The lowest number that a message gets in this run of the client. */
  #firstNumber: number | undefined
  readonly #ackFetches = new AckFetchSchedule()
  #effects: OutboxEffect[] = []

  /** The machine resumes the stored work at its first `networkChanged`. */
  constructor(stored: StoredOutbox, options: OutboxOptions) {
    this.#context = {
      ...options,
      emit: (effect) => this.#effects.push(effect),
      tryToStartRequest: (sequence) => this.#tryToStartRequest(sequence),
    }

    for (const record of stored.sequences) {
      this.#sequences.set(sequenceKey(record), new OutboxSequence(record, this.#context))
    }

    for (const message of stored.messages.toSorted((one, other) => one.number - other.number)) {
      const sequence = this.#sequences.get(sequenceKey(message)) ?? this.#createSequence(message)
      sequence.restore({ ...message })
    }
  }

  get messages(): OutboxMessage[] {
    return this.#allSequences.flatMap((sequence) => [...sequence.messages])
  }

  /** The keys for incoming acknowledgements, starting with the most recently used sequence's. */
  get ackKeys(): string[] {
    const sequences = this.#allSequences.sort(
      (one, other) => other.lastAddedDateMs - one.lastAddedDateMs,
    )
    return sequences.flatMap(({ devices }) => devices.ackKeys.map(({ secret }) => secret))
  }

  get wakeAtMs(): number | undefined {
    const atMs = this.#allSequences.reduce(
      (min, sequence) => Math.min(min, sequence.wakeAtMs),
      this.#nextAckFetchAtMs,
    )
    return atMs === NEVER ? undefined : atMs
  }

  find(id: string): OutboxMessage | undefined {
    return this.#allSequences.find(({ messages }) => messages.get(id))?.messages.get(id)
  }

  receive(input: OutboxInput, nowMs: number): readonly OutboxEffect[] {
    this.#effects = []
    const dateMs = this.#context.toDateMs(nowMs)

    // `review` reports the outcomes of a sequence's messages, and `advance` sends what is due.
    const affected = this.#apply(input, nowMs)
    for (const sequence of affected) {
      sequence.review(nowMs, this.#ackFetches.completeUntilDateMs)
    }

    // Sequences that have been waiting for a request go first, so that a busy one cannot starve
    // them.
    for (const sequence of this.#waitingForRequest) {
      if (this.#requestsInFlight >= OUTBOX_REQUESTS_MAX) {
        break
      }

      this.#waitingForRequest.delete(sequence)
      sequence.advance(nowMs)
    }

    for (const sequence of affected) {
      sequence.advance(nowMs)
      if (sequence.obsoleteDateMs <= dateMs) {
        this.#sequences.delete(sequenceKey(sequence))
        this.#effects.push({ kind: 'deleteSequence', id: sequence.id })
      }
    }

    if (this.#nextAckFetchAtMs <= nowMs) {
      this.#ackFetches.begin(dateMs)
      this.#effects.push({ kind: 'fetchAcks' })
    }

    return this.#effects
  }

  /** Applies an input, and returns the sequences that must now be reviewed and advanced. */
  #apply(input: OutboxInput, nowMs: number): readonly OutboxSequence[] {
    switch (input.kind) {
      case 'add':
        // A review reads all of a sequence's messages, and a new message has no outcome yet. So
        // `#addAndSend` advances the sequence by itself.
        this.#addAndSend(input.message, nowMs)
        return []

      case 'cancel':
        return this.#cancel(input.id)

      case 'identityReplaced':
        return this.#moveToNewIdentity(input, nowMs)

      case 'failQueued': {
        const sequences = input.to === undefined ? this.#allSequences : this.#sequencesTo(input.to)
        return updateEach(sequences, (sequence) => sequence.failQueued(input.failure))
      }

      case 'acksFetched':
        this.#ackFetches.end(input, nowMs)
        return this.#allSequences.filter(({ messages }) => messages.needsAckFetch)

      case 'mailboxEmptied':
        // Our own mailbox may have lost acknowledgements. Resending makes the devices repeat them.
        return updateEach(this.#allSequences, (sequence) => sequence.resendMailed())

      case 'networkChanged':
        this.#ackFetches.reset(this.#context.toDateMs(nowMs))
        return updateEach(this.#allSequences, ({ devices }) => devices.endBackoffs())

      case 'wake':
        return this.#allSequences.filter((sequence) => sequence.wakeAtMs <= nowMs)

      case 'devicesFetched':
      case 'putEnded':
        this.#requestsInFlight -= 1
        return this.#passToSequence(input, nowMs)

      case 'ackReceived':
        return this.#passToSequence(input, nowMs)

      case 'deviceDiscovered':
      case 'resendNeeded':
        return updateEach(this.#sequencesTo(input.to), (sequence) => sequence.receive(input, nowMs))
    }
  }

  #passToSequence(input: Extract<OutboxInput, { sequenceId: string }>, nowMs: number) {
    const sequences = this.#allSequences.filter(({ id }) => id === input.sequenceId)
    return updateEach(sequences, (sequence) => sequence.receive(input, nowMs))
  }

  /** Moves the unsent messages that were addressed to the user, and not to the old identity. */
  #moveToNewIdentity(
    { userId, former, to }: Extract<OutboxInput, { kind: 'identityReplaced' }>,
    nowMs: number,
  ): readonly OutboxSequence[] {
    const formerSequences = this.#sequencesTo(former)
    for (const message of formerSequences.flatMap((sequence) => sequence.takeUnsent(userId))) {
      this.#addAndSend({ ...message, to }, nowMs)
    }

    return formerSequences
  }

  #addAndSend(message: NewMessage, nowMs: number): void {
    if (!this.#makeRoom(message.bytes)) {
      this.#effects.push({ kind: 'erasePlaintext', id: message.id })
      this.#effects.push({ kind: 'receipt', message, state: 'failed', failure: OUTBOX_FULL })
      return
    }

    // Each run starts counting at the current time. A device that was restored from a backup would
    // otherwise reuse numbers, and its new messages would be acknowledged as duplicates.
    this.#firstNumber ??= this.#context.toDateMs(nowMs) * NUMBERS_PER_MS

    const sequence = this.#sequences.get(sequenceKey(message)) ?? this.#createSequence(message)
    sequence.add(message, this.#firstNumber, nowMs)
    sequence.advance(nowMs)
  }

  #cancel(id: string): readonly OutboxSequence[] {
    for (const sequence of this.#sequences.values()) {
      const message = sequence.messages.get(id)
      if (message !== undefined) {
        sequence.messages.delete(message)
        return [sequence]
      }
    }

    return []
  }

  /**
   * Drops messages that at least one device has acknowledged, until another message fits. Returns
   * false if it still does not.
   */
  #makeRoom(addedBytes: number): boolean {
    const sequences = this.#allSequences

    // Both totals include the new message.
    let count = sequences.reduce((sum, sequence) => sum + sequence.messages.size, 1)
    let bytes = sequences.reduce((sum, sequence) => sum + sequence.messages.bytes, addedBytes)
    const fits = () => count <= OUTBOX_MESSAGES_MAX && bytes <= OUTBOX_BYTES_MAX

    for (const sequence of sequences) {
      for (const message of sequence.messages) {
        if (fits()) {
          return true
        }

        // One device has refused this message, and it stays until we know its outcome.
        if (message.state === 'sent' && message.refusedBy.length > 0) {
          continue
        }

        // Messages are delivered in order, so we stop at a sequence's first undelivered one.
        if (!hasBeenDelivered(message)) {
          break
        }

        count -= 1
        bytes -= storedBytes(message)
        sequence.messages.delete(message)
      }
    }

    return fits()
  }

  #createSequence(message: NewMessage): OutboxSequence {
    const record = newSequenceRecord(this.#context.newSecret(SEQUENCE_ID_BYTES), message)
    const sequence = new OutboxSequence(record, this.#context)
    this.#sequences.set(sequenceKey(record), sequence)

    return sequence
  }

  #tryToStartRequest(sequence: OutboxSequence): boolean {
    if (this.#requestsInFlight >= OUTBOX_REQUESTS_MAX) {
      this.#waitingForRequest.add(sequence)
      return false
    }

    this.#requestsInFlight += 1
    return true
  }

  get #nextAckFetchAtMs(): number {
    const isNeeded = this.#allSequences.some(({ messages }) => messages.needsAckFetch)
    return isNeeded ? this.#ackFetches.readyAtMs : NEVER
  }

  get #allSequences(): OutboxSequence[] {
    return [...this.#sequences.values()]
  }

  #sequencesTo(peer: PeerId): OutboxSequence[] {
    return this.#allSequences.filter(({ to }) => to === peer)
  }
}

function sequenceKey({ to, priority }: Pick<NewMessage, 'to' | 'priority'>): string {
  return `${to} ${priority}`
}

/** Applies a change to each of the sequences, and returns them. */
function updateEach(
  sequences: readonly OutboxSequence[],
  change: (sequence: OutboxSequence) => void,
) {
  sequences.forEach(change)
  return sequences
}

/**
 * A message may have been delivered while we were offline, with its acknowledgement still waiting
 * in our mailbox. So the outbox reads that mailbox before it reports a message as expired. This
 * class tells it when the next such request may begin, and how recent the last result is.
 */
export class AckFetchSchedule {
  #completeUntilDateMs = 0
  #request: { beganDateMs: number } | undefined
  #failures = 0
  #pauseEndsAtMs = 0

  /** We have seen all acknowledgements that reached our mailbox before this date. */
  get completeUntilDateMs(): number {
    return this.#completeUntilDateMs
  }

  /** The earliest time at which `begin` may be called. Requests must not overlap. */
  get readyAtMs(): number {
    return this.#request === undefined ? this.#pauseEndsAtMs : NEVER
  }

  begin(dateMs: number): void {
    this.#request = { beganDateMs: dateMs }
  }

  /** A request is complete if it has read the mailbox to its end. */
  end({ isComplete }: { readonly isComplete: boolean }, nowMs: number): void {
    if (isComplete) {
      this.#completeUntilDateMs = this.#request?.beganDateMs ?? 0
      this.#failures = 0
    } else {
      this.#failures += 1
    }

    this.#request = undefined

    // Even a success is followed by a pause, of the base length. Each failure doubles it.
    const pauseMs = backoffMs(this.#failures, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS)
    this.#pauseEndsAtMs = nowMs + pauseMs
  }

  /** Ends the pause, and forgets the last result, because the clock may have been set back. */
  reset(dateMs: number): void {
    this.#pauseEndsAtMs = 0
    this.#completeUntilDateMs = 0

    // A request that seems to have begun in the future must not vouch for that date.
    if (this.#request !== undefined && this.#request.beganDateMs > dateMs) {
      this.#request.beganDateMs = 0
    }
  }
}
