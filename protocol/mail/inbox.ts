// The receiver's half of the mail protocol. It puts each stream's messages in order, drops
// duplicates, hands messages to the application, and decides when to acknowledge them. It treats a
// part from a link exactly like one from the mailbox.
//
// Invariants
// 1. A stream's messages are accepted at most once, and in the order of their numbers.
// 2. A message is skipped only if it has expired, its sender has given it up, or is blocked.
// 3. An accepted message stays stored until the application has handled or refused it.
// 4. An acknowledgement stays pending, across restarts, until the sender or its mailbox stores it.
//
// A message is *unheard* while the application has no listener on its channel. A part is *held*
// while it waits for the other parts of its message, or for an earlier message.

import { backoffMs } from '../core/base/backoff.ts'
import { concat } from '../core/base/bytes.ts'
import type { DateOf, Machine } from '../core/base/machine-interface.ts'
import { PRIORITIES, type Priority } from '../core/base/priority-queue.ts'
import type { Rate } from '../core/base/token-bucket.ts'
import { HOUR_MS, MIB, MINUTE_MS } from '../core/base/units.ts'
import { BucketTable } from '../core/edge/rate-limit/bucket-table.ts'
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
 * Anybody can send messages for channels without a listener. Once the inbox is full, they may keep
 * only this share of it, so that other mail still flows. The sender with the most loses its oldest.
 */
const UNHEARD_SHARE_MAX = 0.9

/**
 * No unheard message is refused until such messages have filled `share` of the inbox for `waitMs`,
 * and none of them was read. That gives a late listener time, and a flood cannot renew the wait.
 */
const UNHEARD_GRACE = { share: 0.5, waitMs: MINUTE_MS }

/**
 * A mailbox rounds an envelope's expiry up to the hour, so it can still have a message that its
 * sender has reported as expired. We ignore such a message. A smaller delay may be the difference
 * between our clocks, and a larger one means that ours is wrong.
 */
const OVERDUE_MS = { min: MINUTE_MS, max: HOUR_MS + 2 * MINUTE_MS }

/**
 * Limits on the parts that wait for other parts or for earlier messages. Beyond either, the sender
 * with the most loses its oldest, and is asked to repeat it.
 */
export const HELD_PARTS_MAX = 1_000
const HELD_BYTES_MAX = 16 * MIB
/**
 * Beyond either limit, the peer with the most streams loses its least recently used one, whose
 * unacknowledged messages could then arrive twice.
 */
export const STREAMS_PER_PEER_MAX = 64
const STREAMS_MAX = 4 * MAIL_PEERS_MAX
/** After this long without a message, a stream has none left that its sender could repeat. */
const STREAM_IDLE_MS = MAIL_TTL_MAX_MS + MAIL_CLOCK_SKEW_MS
const ACK_RETRY_MAX_MS = HOUR_MS

/**
 * How often we mail a peer the acknowledgement of something that came over a link. That costs us an
 * envelope, and has cost the peer nothing. A sender that misses one falls back on our mailbox, and
 * is then answered regardless.
 */
const LINK_ACK_RATE: Rate = { burst: 8, perSecond: 1_000 / HOUR_MS }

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
  /** When the mailbox stored it, by the edge's clock. A part from a link has no such time. */
  readonly storedAtMs: number | undefined
}

export interface InboxMessage {
  readonly from: PeerId
  readonly stream: string
  readonly number: number
  readonly id: string
  readonly priority: Priority
  readonly via: Path
  /** When the mailbox stored the last of its parts, if they all came from there. */
  readonly storedAtMs: number | undefined
  readonly data: Uint8Array
}

export interface Arrival
  extends Omit<HeldPart, 'storedAtMs'>,
    Pick<InboxStream, 'device' | 'accessKey'> {
  readonly storedAtMs?: number
  readonly isBlocked: boolean
}

export type InboxInput =
  | { readonly kind: 'arrived'; readonly arrivals: readonly Arrival[] }
  | { readonly kind: 'handled'; readonly message: InboxMessage; readonly fate: 'read' | 'refused' }
  /** The application listens for mail, but not on this message's channel. */
  | { readonly kind: 'unheard'; readonly message: InboxMessage }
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
  /** Mails the pending acknowledgements now, because the network is back or the page may close. */
  | { readonly kind: 'flush' }
  | { readonly kind: 'wake' }

/** The host must commit the changes of an input before any of its other effects becomes visible. */
export type InboxEffect =
  /** Each of these deletes its record if the value is missing. */
  | { readonly kind: 'saveStream'; readonly key: string; readonly value?: InboxStream }
  | { readonly kind: 'savePart'; readonly key: string; readonly value?: HeldPart }
  | { readonly kind: 'saveMessage'; readonly key: string; readonly value?: InboxMessage }
  | { readonly kind: 'deliver'; readonly message: InboxMessage }
  /** Unless a listener has taken the message by now, answer that it was handled and `refused`. */
  | { readonly kind: 'withdraw'; readonly message: InboxMessage }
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

type AssembledMessage = Pick<InboxMessage, 'data' | 'storedAtMs'>

interface PendingAck {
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
  readonly #handling = new Set<InboxMessage>()
  readonly #unheard = new Set<InboxMessage>()
  /** The unheard messages that the tabs have been asked to refuse. */
  readonly #withdrawn = new WeakSet<InboxMessage>()
  #graceEndsAtMs = Infinity
  #withdrawAtMs = Infinity
  readonly #pendingAcks = new Map<InboxStream, PendingAck>()
  readonly #changed = new Set<InboxStream>()
  /** The streams whose next acknowledgement answers an envelope, for which the sender has paid. */
  readonly #answersEnvelope = new WeakSet<InboxStream>()
  readonly #linkAckBuckets = new BucketTable(MAIL_PEERS_MAX)
  #reviewHeldAtMs = Infinity
  #effects: InboxEffect[] = []

  /** The machine resumes the stored work at its first input. */
  constructor(stored: StoredInbox, dateMs: DateOf) {
    this.#dateMs = dateMs
    this.#waiting = stored.messages.toSorted((one, other) => one.number - other.number)

    for (const stream of stored.streams.toSorted((one, other) => one.usedAtMs - other.usedAtMs)) {
      this.#streams.set(streamKey(stream.from, stream.id), stream)
      if (stream.isAckOwed) {
        this.#pendingAcks.set(stream, { mailAtMs: 0, attempts: 0 })
      }
    }

    for (const held of stored.parts) {
      this.#held.set(partKey(held), held)
    }
  }

  /** The number of messages that the application has not handled. */
  get size(): number {
    return this.#waiting.length + this.#handling.size + this.#unheard.size
  }

  get hasRoom(): boolean {
    return inboxShare([...this.#waiting, ...this.#handling, ...this.#unheard]) < 1
  }

  get wakeAtMs(): number | undefined {
    let atMs = Math.min(this.#reviewHeldAtMs, this.#withdrawAtMs)
    for (const { mailAtMs } of this.#pendingAcks.values()) {
      atMs = Math.min(atMs, mailAtMs)
    }

    return atMs === Infinity ? undefined : atMs
  }

  owesAckTo(peer: PeerId): boolean {
    return [...this.#pendingAcks.keys()].some(({ from }) => from === peer)
  }

  receive(input: InboxInput, nowMs: number): readonly InboxEffect[] {
    this.#effects = []
    this.#apply(input, nowMs)

    this.#reviewHeld(nowMs)
    this.#limitHeld()

    this.#deliver()
    this.#withdrawUnheard(nowMs)

    this.#acknowledge(nowMs, { isUrgent: input.kind === 'flush' })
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
        if (input.fate === 'read' && this.#unheard.has(input.message)) {
          this.#graceEndsAtMs = Infinity
        }

        this.#handled(input.message, input.fate)
        break

      case 'unheard':
        if (this.#handling.delete(input.message)) {
          this.#unheard.add(input.message)
        }
        break

      case 'ackSettled':
      case 'ackEnded':
        this.#ackAnswered(input, nowMs)
        break

      case 'linked':
        for (const stream of this.#pendingAcks.keys()) {
          if (stream.from === input.from) {
            this.#emitAck('linkAck', stream)
          }
        }
        break
    }
  }

  // ---- ordering ---------------------------------------------------------------------------------

  #arrived(arrival: Arrival, dateMs: number): void {
    const { from, via, part, storedAtMs } = arrival
    const { number, oldest, expiresAtMs } = part.heading
    const known = this.#streams.get(streamKey(from, part.heading.stream))
    const isNew = number > lastNumber(known?.runs ?? [])

    const overdueMs = dateMs - expiresAtMs
    const isOverdue = overdueMs >= OVERDUE_MS.min && overdueMs <= OVERDUE_MS.max
    if (isNew && isOverdue && via === 'mailbox') {
      return
    }

    const stream = this.#touchStream(arrival, dateMs)
    stream.runs = forgetBefore(stream.runs, Math.min(oldest, lastNumber(stream.runs) + 1))

    if (arrival.isBlocked) {
      if (isNew) {
        stream.runs = withFate(stream.runs, number, 'skipped')
      }

      this.#saveStream(stream)
      this.#effects.push({ kind: 'dropped', reason: 'stranger' })
      return
    }

    // A duplicate is acknowledged too, because the sender has evidently missed the last answer.
    this.#noteChange(stream, via)

    if (isNew) {
      const held = { from, via, part, storedAtMs }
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
      const assembled = turnAtMs <= dateMs ? this.#assemble(held) : undefined

      // The sender's clock may be behind ours, so an incomplete message gets some extra time.
      const dropAtMs = Math.max(heading.expiresAtMs, stream.usedAtMs + HOUR_MS)
      if (assembled !== undefined) {
        this.#accept(stream, held, assembled)
        this.#release(held)
      } else if (dropAtMs <= dateMs) {
        this.#release(held)
      } else {
        const nextDateMs = turnAtMs > dateMs ? Math.min(turnAtMs, dropAtMs) : dropAtMs
        this.#reviewHeldAtMs = Math.min(this.#reviewHeldAtMs, nowMs + nextDateMs - dateMs)
      }
    }
  }

  #assemble(held: HeldPart): AssembledMessage | undefined {
    const pieces = Array.from({ length: held.part.count }, (_, index) =>
      this.#held.get(partKey(held, index)),
    )
    if (!pieces.every((piece) => piece !== undefined)) {
      return undefined
    }

    const lastAtMs = Math.max(...pieces.map(({ storedAtMs }) => storedAtMs ?? Infinity))
    return {
      data: concat(pieces.map(({ part }) => part.bytes)),
      storedAtMs: lastAtMs === Infinity ? undefined : lastAtMs,
    }
  }

  #accept(stream: InboxStream, { from, via, part }: HeldPart, assembled: AssembledMessage): void {
    const { id, number, priority } = part.heading
    stream.runs = withFate(stream.runs, number, 'delivered')
    this.#noteChange(stream, via)

    const message = { from, stream: stream.id, number, id, priority, via, ...assembled }
    this.#waiting.push(message)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(from, message), value: message })
  }

  #limitHeld(): void {
    while (heldShare([...this.#held.values()]) > 1) {
      const held = oldestOfHeaviestSender(this.#held.values(), heldShare)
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

  #deliver(): void {
    this.#waiting.sort(
      (one, other) => PRIORITIES.indexOf(one.priority) - PRIORITIES.indexOf(other.priority),
    )

    for (const message of this.#waiting.splice(0, HANDLING_MAX - this.#handling.size)) {
      this.#handling.add(message)
      this.#effects.push({ kind: 'deliver', message })
    }
  }

  #handled(message: InboxMessage, fate: 'read' | 'refused'): void {
    this.#handling.delete(message)
    this.#unheard.delete(message)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(message.from, message) })

    const stream = this.#streams.get(streamKey(message.from, message.stream))
    if (stream !== undefined && findFate(stream.runs, message.number) === 'delivered') {
      stream.runs = withFate(stream.runs, message.number, fate)
      this.#noteChange(stream, message.via)
    }
  }

  #withdrawUnheard(nowMs: number): void {
    const isPiledUp = inboxShare([...this.#unheard]) >= UNHEARD_GRACE.share
    this.#graceEndsAtMs = isPiledUp
      ? Math.min(this.#graceEndsAtMs, nowMs + UNHEARD_GRACE.waitMs)
      : Infinity

    const isInGrace = nowMs < this.#graceEndsAtMs
    this.#withdrawAtMs = isInGrace ? this.#graceEndsAtMs : Infinity

    if (isInGrace || this.hasRoom) {
      return
    }

    const remaining = new Set([...this.#unheard].filter((message) => !this.#withdrawn.has(message)))
    while (inboxShare([...remaining]) > UNHEARD_SHARE_MAX) {
      const message = oldestOfHeaviestSender(remaining, inboxShare)
      remaining.delete(message)
      this.#withdrawn.add(message)
      this.#effects.push({ kind: 'withdraw', message })
    }
  }

  // ---- acknowledging ----------------------------------------------------------------------------

  #noteChange(stream: InboxStream, via: Path): void {
    this.#changed.add(stream)
    if (via === 'mailbox') {
      this.#answersEnvelope.add(stream)
    }
  }

  #acknowledge(nowMs: number, { isUrgent }: { readonly isUrgent: boolean }): void {
    for (const stream of this.#changed) {
      stream.revision += 1
      stream.isAckOwed = true
      this.#saveStream(stream)
      this.#emitAck('linkAck', stream)

      const pending = this.#pendingAcks.get(stream)
      const mailAtMs = nowMs + MAIL_ACK_DELAY_MS

      if (pending === undefined) {
        this.#pendingAcks.set(stream, { mailAtMs, attempts: 0 })
      } else if (pending.attempts === 0 && pending.mailAtMs !== Infinity) {
        pending.mailAtMs = Math.min(pending.mailAtMs, mailAtMs) // It may have been rate-limited.
      }
    }

    this.#changed.clear()

    for (const [stream, pending] of this.#pendingAcks) {
      const isInFlight = pending.mailAtMs === Infinity
      if (pending.mailAtMs <= nowMs || (isUrgent && !isInFlight)) {
        this.#mailAck(stream, pending, nowMs)
      }
    }
  }

  #mailAck(stream: InboxStream, pending: PendingAck, nowMs: number): void {
    const answersEnvelope = this.#answersEnvelope.delete(stream)
    const isLimited = !answersEnvelope && pending.attempts === 0
    const waitMs = isLimited
      ? this.#linkAckBuckets.takeOrWaitMs(stream.from, LINK_ACK_RATE, nowMs)
      : 0
    if (waitMs > 0) {
      pending.mailAtMs = nowMs + waitMs
      return
    }

    pending.mailAtMs = Infinity
    pending.attempts += 1
    this.#emitAck('mailAck', stream)
  }

  #ackAnswered(input: Extract<InboxInput, { stream: string }>, nowMs: number): void {
    const stream = this.#streams.get(streamKey(input.from, input.stream))
    const pending = stream && this.#pendingAcks.get(stream)
    if (stream === undefined || pending === undefined) {
      return
    }

    if (input.kind === 'ackEnded') {
      pending.mailAtMs = nowMs + backoffMs(pending.attempts, MAIL_ACK_DELAY_MS, ACK_RETRY_MAX_MS)
    } else if (input.revision === stream.revision) {
      stream.isAckOwed = false
      this.#pendingAcks.delete(stream)
      this.#saveStream(stream)
    } else {
      // The sender is keeping up, so the newer acknowledgement can wait for its answer too.
      pending.attempts = 0
      pending.mailAtMs = Math.max(pending.mailAtMs, nowMs + MAIL_ACK_DELAY_MS)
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
      this.#forgetStream(oldestOfHeaviestSender(all, ({ length }) => length))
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
    this.#pendingAcks.delete(stream)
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

/** Returns the fraction of the inbox that these messages take, by number or by size. */
function inboxShare(messages: readonly InboxMessage[]): number {
  const bytes = messages.reduce((sum, { data }) => sum + data.length, 0)
  return Math.max(messages.length / INBOX_MESSAGES_MAX, bytes / MAIL_INBOX_BYTES_MAX)
}

function heldShare(parts: readonly HeldPart[]): number {
  const bytes = parts.reduce((sum, { part }) => sum + part.bytes.length, 0)
  return Math.max(parts.length / HELD_PARTS_MAX, bytes / HELD_BYTES_MAX)
}

/** Chooses what to evict, so that whoever has filled a shared space makes room in it. */
function oldestOfHeaviestSender<Item extends { readonly from: PeerId }>(
  items: Iterable<Item>,
  weigh: (group: readonly Item[]) => number,
): Item {
  const groups = [...Map.groupBy(items, ({ from }) => from).values()]
  const [heaviest] = groups.sort((one, other) => weigh(other) - weigh(one))

  return heaviest?.[0] as Item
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
