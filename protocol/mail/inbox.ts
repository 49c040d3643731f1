// The receiver's half of the mail protocol. It puts each stream's messages in order, drops
// duplicates, hands messages to the application, and decides when to acknowledge them. It treats a
// part from a link exactly like one from the mailbox.
//
// Invariants
// 1. A stream's messages are accepted at most once, and in the order of their numbers.
// 2. A message is skipped only if it has expired, its sender has given it up, or is blocked.
// 3. An accepted message stays stored until the application has handled it, or until it has
//    expired and a full inbox needs its space.
// 4. An acknowledgement is owed, across restarts, until the sender or its mailbox has stored it.

import { backoffMs } from '../core/base/backoff.ts'
import { concat } from '../core/base/bytes.ts'
import type { DateOf, Machine } from '../core/base/machine-interface.ts'
import { PRIORITIES, type Priority } from '../core/base/priority-queue.ts'
import { HOUR_MS, MIB, MINUTE_MS } from '../core/base/units.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import {
  type Acknowledgement,
  findFate,
  forgetBefore,
  lastNumber,
  type Run,
  withFate,
} from './acknowledgement.ts'
import type { Heading, Part } from './envelope-content.ts'
import {
  MAIL_ACK_DELAY_MS,
  MAIL_CLOCK_SKEW_MS,
  MAIL_INBOX_BYTES_MAX,
  MAIL_PEERS_MAX,
  MAIL_TTL_MAX_MS,
} from './limits.ts'
import type { Path } from './outbox/types.ts'

/** With this many unhandled messages, the host stops reading, and mail waits in the mailbox. */
const INBOX_MESSAGES_MAX = 1_000
/** How many messages the application may be handling at once. */
const HANDLING_MAX = 64
/**
 * After this long, a message no longer counts towards that limit. Its channel may have no listener,
 * which must not hold up the others.
 */
const HANDLING_TURN_MS = 5_000
/** How long the application gets to handle an expired message before a full inbox drops it. */
const LAST_CHANCE_MS = MINUTE_MS
/**
 * A mailbox rounds an envelope's expiry up to the hour, so it can still have a message that its
 * sender has reported as expired. We ignore such a message. A smaller delay may be the difference
 * between our clocks, and a larger one means that ours is wrong.
 */
const OVERDUE_MS = { min: MINUTE_MS, max: HOUR_MS + 2 * MINUTE_MS }
/**
 * Limits on the parts that wait for other parts or for earlier messages. Beyond either, the oldest
 * is dropped, and its sender is asked to repeat it.
 */
export const HELD_PARTS_MAX = 1_000
const HELD_BYTES_MAX = 16 * MIB
/**
 * Beyond either limit, the least recently used stream is forgotten, so its unacknowledged messages
 * could arrive twice. The first limit keeps one peer from pushing out the streams of others.
 */
export const STREAMS_PER_PEER_MAX = 64
const STREAMS_MAX = 4 * MAIL_PEERS_MAX
/** After this long without a message, a stream has none left that its sender could repeat. */
const STREAM_IDLE_MS = MAIL_TTL_MAX_MS + MAIL_CLOCK_SKEW_MS
const ACK_RETRY_MAX_MS = HOUR_MS

export interface InboxStream {
  readonly from: PeerId
  readonly id: string
  /** The device that gets the acknowledgements, and the key to its mailbox. */
  device: PeerId
  accessKey: Uint8Array | undefined
  ackKey: string
  /** The highest number that has arrived, whether or not it could be accepted. */
  newest: number
  usedAtMs: number
  revision: number
  isAckOwed: boolean
  runs: readonly Run[]
}

export interface HeldPart {
  readonly from: PeerId
  readonly via: Path
  readonly part: Part
}

export interface InboxMessage {
  readonly from: PeerId
  readonly stream: string
  readonly number: number
  readonly id: string
  readonly priority: Priority
  readonly expiresAtMs: number
  readonly via: Path
  readonly data: Uint8Array
}

export interface Arrival extends HeldPart, Pick<InboxStream, 'device' | 'accessKey'> {
  readonly isBlocked: boolean
}

export type InboxInput =
  | { readonly kind: 'arrived'; readonly arrivals: readonly Arrival[] }
  | { readonly kind: 'handled'; readonly message: InboxMessage; readonly fate: 'read' | 'refused' }
  /** The sender or its mailbox has this acknowledgement, or that mailbox is gone for good. */
  | {
      readonly kind: 'ackSettled'
      readonly from: PeerId
      readonly stream: string
      readonly revision: number
    }
  /** Ends a `mailAck`, whether or not it was settled. */
  | { readonly kind: 'ackEnded'; readonly from: PeerId; readonly stream: string }
  | { readonly kind: 'linked'; readonly from: PeerId }
  /** Mails the owed acknowledgements now, because the network is back or the page may close. */
  | { readonly kind: 'flush' }
  | { readonly kind: 'wake' }

/** The host must commit the changes of an input before any of its other effects becomes visible. */
export type InboxEffect =
  /** Each of these deletes its record if the value is missing. */
  | { readonly kind: 'saveStream'; readonly key: string; readonly value?: InboxStream }
  | { readonly kind: 'savePart'; readonly key: string; readonly value?: HeldPart }
  | { readonly kind: 'saveMessage'; readonly key: string; readonly value?: InboxMessage }
  | { readonly kind: 'deliver'; readonly message: InboxMessage }
  /** The inbox has dropped a message that was never handled, and has room for another. */
  | { readonly kind: 'abandoned'; readonly message: InboxMessage }
  /** The host ignores `linkAck` if it has no link to the device. */
  | {
      readonly kind: 'linkAck' | 'mailAck'
      readonly stream: InboxStream
      readonly acknowledgement: Acknowledgement
    }
  | { readonly kind: 'dropped'; readonly reason: 'too-much-held' | 'stranger' }

export interface StoredInbox {
  readonly streams: readonly InboxStream[]
  readonly parts: readonly HeldPart[]
  readonly messages: readonly InboxMessage[]
}

interface OwedAck {
  /** Infinite while a request is in flight. */
  mailAtMs: number
  attempts: number
}

export class InboxMachine implements Machine<InboxInput, InboxEffect> {
  readonly #dateMs: DateOf
  /** The least recently used stream comes first. */
  readonly #streams = new Map<string, InboxStream>()
  readonly #held = new Map<string, HeldPart>()
  readonly #waiting: InboxMessage[]
  /** When the application was given each message that it has not handled yet. */
  readonly #handling = new Map<InboxMessage, number>()
  readonly #owed = new Map<InboxStream, OwedAck>()
  readonly #changed = new Set<InboxStream>()
  #reviewHeldAtMs = Infinity
  #deliverAtMs = Infinity
  #abandonAtMs = Infinity
  #effects: InboxEffect[] = []

  /** The machine resumes the stored work at its first input. */
  constructor(stored: StoredInbox, dateMs: DateOf) {
    this.#dateMs = dateMs
    this.#waiting = stored.messages.toSorted((one, other) => one.number - other.number)

    for (const stream of stored.streams.toSorted((one, other) => one.usedAtMs - other.usedAtMs)) {
      this.#streams.set(streamKey(stream.from, stream.id), stream)
      if (stream.isAckOwed) {
        this.#owed.set(stream, { mailAtMs: 0, attempts: 0 })
      }
    }
    for (const held of stored.parts) {
      this.#held.set(partKey(held), held)
    }
  }

  /** The number of messages that the application has not handled. */
  get size(): number {
    return this.#waiting.length + this.#handling.size
  }

  get hasRoom(): boolean {
    const bytes = [...this.#waiting, ...this.#handling.keys()].reduce(
      (sum, { data }) => sum + data.length,
      0,
    )
    return this.size < INBOX_MESSAGES_MAX && bytes < MAIL_INBOX_BYTES_MAX
  }

  get wakeAtMs(): number | undefined {
    const atMs = [...this.#owed.values()].reduce(
      (min, owed) => Math.min(min, owed.mailAtMs),
      Math.min(this.#reviewHeldAtMs, this.#deliverAtMs, this.#abandonAtMs),
    )
    return atMs === Infinity ? undefined : atMs
  }

  owesAckTo(peer: PeerId): boolean {
    return [...this.#owed.keys()].some(({ from }) => from === peer)
  }

  receive(input: InboxInput, nowMs: number): readonly InboxEffect[] {
    this.#effects = []
    this.#apply(input, nowMs)
    this.#reviewHeld(nowMs)
    this.#limitHeld()
    this.#deliver(nowMs)
    this.#abandonExpired(nowMs)
    this.#acknowledge(nowMs, input.kind === 'flush')
    this.#forgetIdleStreams(this.#dateMs(nowMs))
    return this.#effects
  }

  #apply(input: InboxInput, nowMs: number): void {
    switch (input.kind) {
      case 'arrived':
        for (const arrival of input.arrivals) {
          this.#arrived(arrival, this.#dateMs(nowMs))
        }
        break
      case 'handled':
        this.#handled(input.message, input.fate)
        break
      case 'ackSettled':
      case 'ackEnded':
        this.#ackAnswered(input, nowMs)
        break
      case 'linked':
        for (const stream of this.#owed.keys()) {
          if (stream.from === input.from) {
            this.#emitAck('linkAck', stream)
          }
        }
        break
    }
  }

  // ---- ordering ---------------------------------------------------------------------------------

  #arrived(arrival: Arrival, dateMs: number): void {
    const { from, via, part } = arrival
    const { number, oldest, expiresAtMs } = part.heading
    const overdueMs = dateMs - expiresAtMs
    if (via === 'mailbox' && overdueMs >= OVERDUE_MS.min && overdueMs <= OVERDUE_MS.max) {
      return
    }

    const stream = this.#touchStream(arrival, dateMs)
    stream.runs = forgetBefore(stream.runs, Math.min(oldest, lastNumber(stream.runs) + 1))
    const isNew = number > lastNumber(stream.runs)

    if (arrival.isBlocked) {
      stream.runs = isNew ? withFate(stream.runs, number, 'skipped') : stream.runs
      this.#saveStream(stream)
      this.#effects.push({ kind: 'dropped', reason: 'stranger' })
      return
    }

    // A duplicate is acknowledged too, because the sender has evidently missed the last answer.
    this.#changed.add(stream)
    if (isNew) {
      const held = { from, via, part }
      this.#held.set(partKey(held), held)
      this.#effects.push({ kind: 'savePart', key: partKey(held), value: held })
    }
  }

  /** Accepts the messages whose turn has come, and drops the parts that are of no more use. */
  #reviewHeld(nowMs: number): void {
    const dateMs = this.#dateMs(nowMs)
    const inOrder = [...this.#held.values()].sort(
      (one, other) => one.part.heading.number - other.part.heading.number,
    )
    this.#reviewHeldAtMs = Infinity

    for (const held of inOrder) {
      const { heading } = held.part
      const stream = this.#streams.get(streamKey(held.from, heading.stream))
      if (stream === undefined || heading.number <= lastNumber(stream.runs)) {
        this.#release(held)
        continue
      }

      const turnAtMs = blockedUntilMs(heading, stream)
      const data = turnAtMs <= dateMs ? this.#assemble(held) : undefined
      // The sender's clock may be behind ours, so an incomplete message gets some extra time.
      const dropAtMs = Math.max(heading.expiresAtMs, stream.usedAtMs + HOUR_MS)
      if (data !== undefined) {
        this.#accept(stream, held, data, dateMs)
        this.#release(held)
      } else if (dropAtMs <= dateMs) {
        this.#release(held)
      } else {
        const nextDateMs = turnAtMs > dateMs ? Math.min(turnAtMs, dropAtMs) : dropAtMs
        this.#reviewHeldAtMs = Math.min(this.#reviewHeldAtMs, nowMs + nextDateMs - dateMs)
      }
    }
  }

  #assemble(held: HeldPart): Uint8Array | undefined {
    const pieces = Array.from(
      { length: held.part.count },
      (_, index) => this.#held.get(partKey(held, index))?.part.bytes,
    )
    return pieces.every((piece) => piece !== undefined) ? concat(pieces) : undefined
  }

  #accept(
    stream: InboxStream,
    { from, via, part }: HeldPart,
    data: Uint8Array,
    dateMs: number,
  ): void {
    const { id, number, priority } = part.heading
    const expiresAtMs = Math.min(part.heading.expiresAtMs, dateMs + MAIL_TTL_MAX_MS)
    stream.runs = withFate(stream.runs, number, 'delivered')
    this.#changed.add(stream)

    const message = { from, stream: stream.id, number, id, priority, expiresAtMs, via, data }
    this.#waiting.push(message)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(from, message), value: message })
  }

  #limitHeld(): void {
    let bytes = [...this.#held.values()].reduce((sum, { part }) => sum + part.bytes.length, 0)

    for (const held of this.#held.values()) {
      if (this.#held.size <= HELD_PARTS_MAX && bytes <= HELD_BYTES_MAX) {
        return
      }
      bytes -= held.part.bytes.length
      this.#release(held)
      this.#effects.push({ kind: 'dropped', reason: 'too-much-held' })

      const stream = this.#streams.get(streamKey(held.from, held.part.heading.stream))
      if (stream !== undefined) {
        this.#changed.add(stream)
      }
    }
  }

  #release(held: HeldPart): void {
    this.#held.delete(partKey(held))
    this.#effects.push({ kind: 'savePart', key: partKey(held) })
  }

  // ---- the application --------------------------------------------------------------------------

  #deliver(nowMs: number): void {
    this.#waiting.sort(
      (one, other) => PRIORITIES.indexOf(one.priority) - PRIORITIES.indexOf(other.priority),
    )

    const turnEnds = [...this.#handling.values()]
      .map((sinceMs) => sinceMs + HANDLING_TURN_MS)
      .filter((endMs) => endMs > nowMs)
    for (const message of this.#waiting.splice(0, HANDLING_MAX - turnEnds.length)) {
      this.#handling.set(message, nowMs)
      this.#effects.push({ kind: 'deliver', message })
    }

    const nextTurnAtMs = Math.min(nowMs + HANDLING_TURN_MS, ...turnEnds)
    this.#deliverAtMs = this.#waiting.length > 0 ? nextTurnAtMs : Infinity
  }

  /**
   * Without this, messages for a channel that never gets a listener would stop all mail for good.
   */
  #abandonExpired(nowMs: number): void {
    const offsetMs = this.#dateMs(nowMs) - nowMs
    let isFull = !this.hasRoom
    let nextAtMs = Infinity

    for (const [message, sinceMs] of this.#handling) {
      const dueAtMs = Math.max(message.expiresAtMs - offsetMs, sinceMs + LAST_CHANCE_MS)
      if (isFull && dueAtMs <= nowMs) {
        this.#handled(message, 'refused')
        this.#effects.push({ kind: 'abandoned', message })
        isFull = !this.hasRoom
      } else {
        nextAtMs = Math.min(nextAtMs, dueAtMs)
      }
    }
    this.#abandonAtMs = isFull ? nextAtMs : Infinity
  }

  #handled(message: InboxMessage, fate: 'read' | 'refused'): void {
    this.#handling.delete(message)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(message.from, message) })

    const stream = this.#streams.get(streamKey(message.from, message.stream))
    if (stream !== undefined && findFate(stream.runs, message.number) === 'delivered') {
      stream.runs = withFate(stream.runs, message.number, fate)
      this.#changed.add(stream)
    }
  }

  // ---- acknowledging ----------------------------------------------------------------------------

  #acknowledge(nowMs: number, isUrgent: boolean): void {
    for (const stream of this.#changed) {
      stream.revision += 1
      stream.isAckOwed = true
      this.#saveStream(stream)
      this.#emitAck('linkAck', stream)
      if (!this.#owed.has(stream)) {
        this.#owed.set(stream, { mailAtMs: nowMs + MAIL_ACK_DELAY_MS, attempts: 0 })
      }
    }
    this.#changed.clear()

    for (const [stream, owed] of this.#owed) {
      if (owed.mailAtMs <= nowMs || (isUrgent && owed.mailAtMs !== Infinity)) {
        owed.mailAtMs = Infinity
        owed.attempts += 1
        this.#emitAck('mailAck', stream)
      }
    }
  }

  #ackAnswered(input: Extract<InboxInput, { stream: string }>, nowMs: number): void {
    const stream = this.#streams.get(streamKey(input.from, input.stream))
    const owed = stream && this.#owed.get(stream)
    if (stream === undefined || owed === undefined) {
      return
    }

    if (input.kind === 'ackEnded') {
      owed.mailAtMs = nowMs + backoffMs(owed.attempts, MAIL_ACK_DELAY_MS, ACK_RETRY_MAX_MS)
    } else if (input.revision === stream.revision) {
      stream.isAckOwed = false
      this.#owed.delete(stream)
      this.#saveStream(stream)
    } else {
      // The sender is keeping up, so the newer acknowledgement can wait for its answer too.
      owed.attempts = 0
      owed.mailAtMs = Math.max(owed.mailAtMs, nowMs + MAIL_ACK_DELAY_MS)
    }
  }

  #emitAck(kind: 'linkAck' | 'mailAck', stream: InboxStream): void {
    const { from, id, revision, runs, newest } = stream
    // A large message whose first parts have arrived in turn is not a gap.
    const firstPart = this.#held.get(`${messageKey(from, { stream: id, number: newest })}/0`)
    const isArriving =
      firstPart !== undefined && blockedUntilMs(firstPart.part.heading, stream) === 0
    const hasGap = newest > lastNumber(runs) && !isArriving

    this.#effects.push({
      kind,
      stream: { ...stream },
      acknowledgement: { stream: id, revision, hasGap, runs },
    })
  }

  // ---- streams ----------------------------------------------------------------------------------

  #touchStream({ from, device, accessKey, part }: Arrival, dateMs: number): InboxStream {
    const { stream: id, ackKey, number } = part.heading
    const key = streamKey(from, id)
    const replyTo = { device, accessKey, ackKey, newest: number }

    let stream = this.#streams.get(key)
    if (stream === undefined) {
      this.#makeRoomForStream(from)
      stream = { from, id, ...replyTo, usedAtMs: dateMs, revision: 0, isAckOwed: false, runs: [] }
    } else if (number >= stream.newest) {
      Object.assign(stream, replyTo)
    }

    stream.usedAtMs = dateMs
    this.#streams.delete(key)
    this.#streams.set(key, stream)
    return stream
  }

  #makeRoomForStream(peer: PeerId): void {
    const all = [...this.#streams.values()]
    const fromPeer = all.filter(({ from }) => from === peer)
    if (fromPeer.length >= STREAMS_PER_PEER_MAX) {
      this.#forgetStream(fromPeer[0] as InboxStream)
    } else if (all.length >= STREAMS_MAX) {
      this.#forgetStream(all[0] as InboxStream)
    }
  }

  #forgetIdleStreams(dateMs: number): void {
    for (const stream of this.#streams.values()) {
      if (dateMs < stream.usedAtMs + STREAM_IDLE_MS) {
        return
      }
      this.#forgetStream(stream)
    }
  }

  #forgetStream(stream: InboxStream): void {
    const key = streamKey(stream.from, stream.id)
    this.#streams.delete(key)
    this.#owed.delete(stream)
    this.#changed.delete(stream)
    this.#effects.push({ kind: 'saveStream', key })
  }

  #saveStream(stream: InboxStream): void {
    this.#effects.push({
      kind: 'saveStream',
      key: streamKey(stream.from, stream.id),
      value: stream,
    })
  }
}

/** Returns the date at which the last missing predecessor expires, or 0 if none is missing. */
function blockedUntilMs({ after }: Heading, { runs }: InboxStream): number {
  const missing = after.filter(({ number }) => number > lastNumber(runs))
  return Math.max(0, ...missing.map(({ expiresAtMs }) => expiresAtMs))
}

/** Streams are scoped to their sender, so that one peer cannot disturb those of another. */
function streamKey(from: PeerId, id: string): string {
  return `${from}.${id}`
}

function messageKey(from: PeerId, { stream, number }: Pick<Heading, 'stream' | 'number'>): string {
  return `${streamKey(from, stream)}.${number}`
}

function partKey({ from, part }: HeldPart, index = part.index): string {
  return `${messageKey(from, part.heading)}/${index}`
}
