// The sender's half of the mail protocol. It keeps each message until the recipient's devices have
// acknowledged it, and decides when to send it, to which device, and over which path.
//
// The host (client/mail/outbox.ts) has the plaintext and the sessions. Most of the work is done by
// the streams (stream.ts). This file passes each input to the streams that it concerns, and manages
// what they share: the size limits, the limit on requests in flight, the open links, and catching
// up.
//
// Invariants
// 1. Unless it is cancelled, each message is reported as `delivered`, `failed` or `expired`.
// 2. A message is `delivered` only if a device that was sent it has acknowledged it.
// 3. A transmitted message expires only after our mailbox has been read since its deadline.
// 4. A message that a mailbox has accepted never goes to another identity.
//
// A *stream* is the numbered messages to one identity at one priority. To *catch up* is to read the
// acknowledgements that are waiting in our own mailbox. We do that before we report a message as
// expired, because it may have been delivered while we were offline.

import { backoffMs } from '../../core/base/backoff.ts'
import type { Machine } from '../../core/base/machine-interface.ts'
import { MIB, NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS } from '../limits.ts'
import { OutboxStream, type StreamContext } from './stream.ts'
import {
  type DeviceInput,
  type Failure,
  isConfirmed,
  type NewMessage,
  NO_LIST_VERSION,
  type OutboxEffect,
  type OutboxInput,
  type OutboxMessage,
  type OutboxOptions,
  type StreamRecord,
} from './types.ts'

/**
 * The outbox can fill five mailboxes of the default size. At either limit it drops messages that
 * one device has already confirmed, and if there are none, `send()` fails with `queue-full`.
 */
export const OUTBOX_MESSAGES_MAX = 50_000
export const OUTBOX_BYTES_MAX = 256 * MIB
/** Maximum number of requests in flight, which leaves some connections free for the page. */
const OUTBOX_REQUESTS_MAX = 4
/**
 * Message numbers start at the current time in milliseconds, multiplied by this factor (see
 * `#add`). It is more than a client can send in a millisecond, so no number is used twice.
 */
const NUMBERS_PER_MS = 1_000

export const OUTBOX_FULL: Failure = {
  code: 'queue-full',
  message: `the outbox is full (${OUTBOX_MESSAGES_MAX} messages, or ${OUTBOX_BYTES_MAX} bytes)`,
}

export interface StoredOutbox {
  readonly streams: readonly StreamRecord[]
  readonly messages: readonly OutboxMessage[]
}

export class OutboxMachine implements Machine<OutboxInput, OutboxEffect> {
  readonly #context: StreamContext
  readonly #streams = new Map<string, OutboxStream>()
  /** The open links, which a new stream must be told about. */
  readonly #links = new Map<string, DeviceInput>()
  readonly #waitingForRequest = new Set<OutboxStream>()
  #requestsInFlight = 0
  /** The lowest number that a message gets in this run of the client. */
  #firstNumber: number | undefined
  /** We have seen all acknowledgements that reached our mailbox before this date. */
  #caughtUpAtMs = 0
  #catchUpInFlight: { readonly beganAtMs: number } | undefined
  #catchUpFailures = 0
  #catchUpRetryAtMs = 0
  #effects: OutboxEffect[] = []

  /** The machine resumes the stored work at its first `networkChanged`. */
  constructor(stored: StoredOutbox, options: OutboxOptions) {
    this.#context = {
      ...options,
      emit: (effect) => this.#effects.push(effect),
      startRequest: (stream) => this.#startRequest(stream),
    }

    for (const record of stored.streams) {
      this.#streams.set(streamKey(record), new OutboxStream(record, this.#context))
    }

    for (const message of stored.messages.toSorted((one, other) => one.number - other.number)) {
      const stream = this.#streams.get(streamKey(message)) ?? this.#openStream(message, 0)
      stream.restore({ ...message })
    }
  }

  get messages(): OutboxMessage[] {
    return this.#allStreams.flatMap((stream) => [...stream.messages.values()])
  }

  /** The streams' keys for incoming acknowledgements, with the most recently used stream first. */
  get ackKeys(): string[] {
    const streams = this.#allStreams.sort(
      (one, other) => other.record.usedAtMs - one.record.usedAtMs,
    )
    return streams.flatMap(({ record }) => record.keys.map(({ key }) => key))
  }

  get wakeAtMs(): number | undefined {
    const catchUpAtMs = this.#wantsCatchUp ? this.#catchUpRetryAtMs : NEVER
    const atMs = this.#allStreams.reduce(
      (min, stream) => Math.min(min, stream.wakeAtMs),
      catchUpAtMs,
    )
    return atMs === NEVER ? undefined : atMs
  }

  find(id: string): OutboxMessage | undefined {
    return this.#allStreams.find((stream) => stream.messages.has(id))?.messages.get(id)
  }

  hasMailFor(peer: PeerId): boolean {
    return this.#streamsTo(peer).some((stream) => stream.messages.size > 0)
  }

  receive(input: OutboxInput, nowMs: number): readonly OutboxEffect[] {
    this.#effects = []
    const dateMs = this.#context.dateMs(nowMs)

    // `review` reports the outcomes of a stream's messages, and `advance` sends what is due.
    const changed = this.#apply(input, nowMs)
    for (const stream of changed) {
      stream.review(nowMs, this.#caughtUpAtMs)
    }

    // Streams that have been waiting for a request go first, so that a busy one cannot starve them.
    for (const stream of this.#waitingForRequest) {
      if (this.#requestsInFlight >= OUTBOX_REQUESTS_MAX) {
        break
      }

      this.#waitingForRequest.delete(stream)
      stream.advance(nowMs)
    }

    for (const stream of changed) {
      stream.advance(nowMs)
      if (stream.obsoleteAtMs <= dateMs) {
        this.#streams.delete(streamKey(stream.record))
        this.#effects.push({ kind: 'deleteStream', id: stream.record.id })
      }
    }

    if (this.#wantsCatchUp && this.#catchUpRetryAtMs <= nowMs) {
      this.#catchUpInFlight = { beganAtMs: dateMs }
      this.#effects.push({ kind: 'catchUp' })
    }

    return this.#effects
  }

  /**
   * Applies an input, and returns the streams that it may have changed, for `receive` to review.
   */
  #apply(input: OutboxInput, nowMs: number): readonly OutboxStream[] {
    switch (input.kind) {
      case 'add':
        this.#add(input.message, nowMs)
        return []

      case 'cancel':
        return this.#cancel(input.id)

      case 'replaced': {
        // A recipient has moved to a new identity. The messages that no mailbox has accepted yet
        // are readdressed to it.
        const streams = this.#streamsTo(input.former)
        const unsent = streams.flatMap((stream) => stream.takeUnsent(input.userId))
        for (const message of unsent) {
          this.#add({ ...message, to: input.to }, nowMs)
        }

        return this.#streamsTo(input.former)
      }

      case 'denied': {
        const streams = input.to === undefined ? this.#allStreams : this.#streamsTo(input.to)
        return updateEach(streams, (stream) => stream.deny(input.failure))
      }

      case 'caughtUp':
        this.#endCatchUp(input.isComplete, nowMs)
        return this.#allStreams.filter((stream) => stream.needsCatchUp)

      case 'mailboxEmptied':
        // Our own mailbox may have lost acknowledgements. Resending makes the devices repeat them.
        return updateEach(this.#allStreams, (stream) => stream.repeatStored())

      case 'networkChanged':
        this.#catchUpRetryAtMs = 0
        this.#caughtUpAtMs = 0 // The clock may have been set back.
        return updateEach(this.#allStreams, (stream) => stream.retryNow())

      case 'wake':
        return this.#allStreams.filter((stream) => stream.wakeAtMs <= nowMs)

      case 'listed':
      case 'putEnded':
      case 'acknowledged': {
        // `listed` ends a request for the recipient's devices, and `putEnded` one that stores mail.
        // `#startRequest` has counted both.
        if (input.kind !== 'acknowledged') {
          this.#requestsInFlight -= 1
        }

        const streams = this.#allStreams.filter(({ record }) => record.id === input.stream)
        return updateEach(streams, (stream) => stream.receive(input, nowMs))
      }

      default:
        // The remaining inputs concern one device, and so every stream to its identity.
        if (input.kind === 'linked') {
          this.#links.set(`${input.to} ${input.device}`, input)
        } else if (input.kind === 'unlinked') {
          this.#links.delete(`${input.to} ${input.device}`)
        }

        return updateEach(this.#streamsTo(input.to), (stream) => stream.receive(input, nowMs))
    }
  }

  #add(message: NewMessage, nowMs: number): void {
    if (!this.#makeRoom(message.bytes)) {
      this.#effects.push({ kind: 'erasePlaintext', id: message.id })
      this.#effects.push({ kind: 'receipt', message, state: 'failed', failure: OUTBOX_FULL })
      return
    }

    // Each run starts counting at the current time. A device that was restored from a backup would
    // otherwise reuse numbers, and its new messages would be acknowledged as duplicates.
    this.#firstNumber ??= this.#context.dateMs(nowMs) * NUMBERS_PER_MS

    const stream = this.#streams.get(streamKey(message)) ?? this.#openStream(message, nowMs)
    const number = Math.max(stream.record.lastNumber + 1, this.#firstNumber)
    stream.add(message, number, nowMs)
    stream.advance(nowMs)
  }

  #cancel(id: string): readonly OutboxStream[] {
    const streams = this.#allStreams.filter((stream) => stream.messages.has(id))
    return updateEach(streams, (stream) => stream.delete(stream.messages.get(id) as OutboxMessage))
  }

  /**
   * Drops messages that at least one device has acknowledged, until another message fits. Returns
   * false if it still does not.
   */
  #makeRoom(addedBytes: number): boolean {
    const streams = this.#allStreams

    // Both totals include the new message.
    let count = streams.reduce((sum, stream) => sum + stream.messages.size, 1)
    let bytes = streams.reduce((sum, stream) => sum + stream.bytes, addedBytes)
    const fits = () => count <= OUTBOX_MESSAGES_MAX && bytes <= OUTBOX_BYTES_MAX

    for (const stream of streams) {
      for (const message of stream.messages.values()) {
        if (fits() || !isConfirmed(message)) {
          break
        }

        count -= 1
        bytes -= message.bytes
        stream.delete(message)
      }
    }

    return fits()
  }

  #openStream({ to, priority }: NewMessage, nowMs: number): OutboxStream {
    const record: StreamRecord = {
      id: this.#context.newSecret(16),
      to,
      priority,
      lastNumber: 0,
      usedAtMs: 0,
      listVersion: NO_LIST_VERSION,
      listedAtMs: 0,
      listedThrough: 0,
      keys: [],
      devices: [],
    }

    const stream = new OutboxStream(record, this.#context)
    this.#streams.set(streamKey(record), stream)

    for (const link of this.#links.values()) {
      if (link.to === to) {
        stream.receive(link, nowMs)
      }
    }

    return stream
  }

  #startRequest(stream: OutboxStream): boolean {
    if (this.#requestsInFlight >= OUTBOX_REQUESTS_MAX) {
      this.#waitingForRequest.add(stream)
      return false
    }

    this.#requestsInFlight += 1
    return true
  }

  #endCatchUp(isComplete: boolean, nowMs: number): void {
    if (isComplete) {
      this.#caughtUpAtMs = this.#catchUpInFlight?.beganAtMs ?? 0
      this.#catchUpFailures = 0
    } else {
      this.#catchUpFailures += 1
    }

    const delayMs = backoffMs(this.#catchUpFailures, MAIL_RETRY_BASE_MS, MAIL_RETRY_MAX_MS)
    this.#catchUpInFlight = undefined
    this.#catchUpRetryAtMs = nowMs + delayMs
  }

  get #wantsCatchUp(): boolean {
    return (
      this.#catchUpInFlight === undefined && this.#allStreams.some((stream) => stream.needsCatchUp)
    )
  }

  get #allStreams(): OutboxStream[] {
    return [...this.#streams.values()]
  }

  #streamsTo(peer: PeerId): OutboxStream[] {
    return this.#allStreams.filter(({ record }) => record.to === peer)
  }
}

function streamKey({ to, priority }: Pick<NewMessage, 'to' | 'priority'>): string {
  return `${to} ${priority}`
}

/** Applies a change to each of the streams, and returns them. */
function updateEach(streams: readonly OutboxStream[], change: (stream: OutboxStream) => void) {
  streams.forEach(change)
  return streams
}
