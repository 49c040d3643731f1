// The sender's half of the mail protocol. It keeps each message until the recipient's devices have
// acknowledged it, and decides when to send it, and to which device.
//
// The numbered messages to one identity at one priority form a *sequence*, and most of the work is
// done there (sequence.ts). This file passes each input to the sequences that it concerns, and
// manages what they share: the size limits, and the limit on requests in flight.
// The host (client/mail/outbox.ts) stores the plaintext, encrypts it and makes the requests.
//
// A message is `queued` at first, `sent` once it is in the recipient's mailboxes, and `delivered`
// once a device has acknowledged it. Names that end in `DateMs` are wall-clock times, whereas
// `nowMs` and `AtMs` are monotonic.
//
// Invariants
// 1. Unless it is cancelled, each message is reported as `delivered`, `failed` or `expired`.
// 2. A message is `delivered` only if a device that was sent it has acknowledged it.
// 3. A message that has left this device expires only after we have checked our mailbox for its
//    acknowledgement.
// 4. A message that a mailbox has accepted never goes to another identity.
// 5. A message that a device may have handled is never `failed`.

import type { Machine } from '../../core/base/machine-interface.ts'
import { MIB, NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { AckFetchSchedule } from './ack-fetch-schedule.ts'
import { storedBytes } from './pending-messages.ts'
import { newSequenceRecord, OutboxSequence, type SequenceContext } from './sequence.ts'
import {
  type Failure,
  hasBeenDelivered,
  type NewMessage,
  type OutboxEffect,
  type OutboxInput,
  type OutboxMessage,
  type OutboxOptions,
  type SequenceRecord,
} from './types.ts'

/**
 * The outbox can fill five mailboxes of the default size. At either limit it drops messages that
 * have been delivered to one device, and if there are none, `send()` fails with `queue-full`.
 */
export const OUTBOX_MESSAGES_MAX = 50_000
export const OUTBOX_BYTES_MAX = 256 * MIB
/** Maximum number of requests in flight, which leaves some connections free for the page. */
const OUTBOX_REQUESTS_MAX = 4
/**
 * Message numbers start at the current time in milliseconds, multiplied by this factor (see
 * `#addAndSend`). It is more than a client can send in a millisecond, so no number is used twice.
 */
const NUMBERS_PER_MS = 1_000
const SEQUENCE_ID_BYTES = 16

export const OUTBOX_FULL: Failure = {
  code: 'queue-full',
  message: `the outbox is full (${OUTBOX_MESSAGES_MAX} messages, or ${OUTBOX_BYTES_MAX} bytes)`,
}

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
    return sequences.flatMap(({ devices }) => devices.ackKeys.all.map(({ secret }) => secret))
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
