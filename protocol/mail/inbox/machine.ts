// The receiver's half of the mail protocol. It puts each stream's messages in order, drops
// duplicates, hands messages to the application, and decides when to acknowledge them. It treats
// messages from a link exactly like those from the mailbox. The host decrypts what arrives, and
// stores the machine's state. `nowMs` is the machine's own time, and `dateMs` is the date, which
// expiry times refer to.
//
// Invariants
// 1. A stream's messages are accepted at most once, and in the order of their numbers.
// 2. A message is skipped only if it has expired, or its sender has given it up or is blocked.
// 3. An accepted message stays stored until the application has handled or refused it.
// 4. An acknowledgement stays pending, across restarts, until the sender or its mailbox stores it.
//
// A *stream* is the numbered messages from one sender at one priority. Its `runs` record each
// message's *fate* (skipped, delivered, handled or refused) as ranges of numbers, and are what an
// acknowledgement reports. A message arrives in one or more parts, and a part is *held* while it
// waits for the others, or for an earlier message. A message is *unheard* while the application has
// no listener on its channel.

import { concat } from '../../core/base/bytes.ts'
import type { Machine, ToWallClock } from '../../core/base/machine-interface.ts'
import { PRIORITIES } from '../../core/base/priority-queue.ts'
import { HOUR_MS, MINUTE_MS, NEVER } from '../../core/base/units.ts'
import type { PeerId } from '../../core/identity/peer-id.ts'
import { findFate, forgetBefore, lastNumber, withFate } from '../acknowledgement.ts'
import type { Heading, Path } from '../envelope-content.ts'
import { MAIL_CLOCK_SKEW_MS, MAIL_PEERS_MAX, MAIL_TTL_MAX_MS } from '../limits.ts'
import { AckSchedule } from './ack-schedule.ts'
import { heldShare, inboxShare, oldestOfHeaviestSender } from './capacity.ts'
import type {
  AckOutcome,
  Arrival,
  HeldPart,
  InboxEffect,
  InboxInput,
  InboxMessage,
  InboxStream,
  StoredInbox,
} from './types.ts'
import { UnheardMessages } from './unheard-messages.ts'

/** How many messages the application may be handling at once. */
const HANDLING_MAX = 64

/**
 * A mailbox rounds each expiry up to the hour, so it can deliver a message that the sender has
 * already reported as expired. We ignore a mailed message that is overdue by a time in this range.
 * Outside it, we trust the message rather than our clock: a little less may be a difference between
 * clocks, and after any longer the mailbox would have deleted the message.
 */
const OVERDUE_MS = { min: MINUTE_MS, max: HOUR_MS + 2 * MINUTE_MS }

/**
 * The number of streams that we remember for one peer, and in total. At the first limit we forget
 * that peer's least recently used stream, and at the second that of the peer with the most streams.
 * The unacknowledged messages of a forgotten stream could be delivered twice.
 */
export const STREAMS_PER_PEER_MAX = 64
const STREAMS_MAX = 4 * MAIL_PEERS_MAX
/** After this long without a message, a stream has none left that its sender could repeat. */
const STREAM_IDLE_MS = MAIL_TTL_MAX_MS + MAIL_CLOCK_SKEW_MS

/** A date in the past, for a message that waits for no earlier one. */
const NO_WAIT = 0

type MessagePosition = Pick<Heading, 'stream' | 'number'>
type AssembledMessage = Pick<InboxMessage, 'data' | 'storedAtMs'>

export class InboxMachine implements Machine<InboxInput, InboxEffect> {
  readonly #dateMs: ToWallClock
  /** The least recently used stream comes first. */
  readonly #streams = new Map<string, InboxStream>()
  readonly #heldParts = new Map<string, HeldPart>()
  /** When a held part next stops waiting for an earlier message, or is dropped. */
  #reviewHeldAtMs = NEVER
  /** An accepted message is in one of these three until the application has handled it. */
  readonly #waiting: InboxMessage[]
  readonly #handling = new Set<InboxMessage>()
  readonly #unheard = new UnheardMessages()
  /** The streams that the current input has changed, and that need a new acknowledgement. */
  readonly #changedStreams = new Set<InboxStream>()
  readonly #acks = new AckSchedule()
  /** The effects of the current input. A `save…` effect without a value deletes the record. */
  #effects: InboxEffect[] = []

  /** The machine resumes the stored work at its first input. */
  constructor(stored: StoredInbox, dateMs: ToWallClock) {
    this.#dateMs = dateMs
    this.#waiting = stored.messages.toSorted((one, other) => one.number - other.number)

    for (const stream of stored.streams.toSorted((one, other) => one.usedAtMs - other.usedAtMs)) {
      this.#streams.set(streamKey(stream.from, stream.id), stream)
      if (stream.isAckOwed) {
        this.#acks.restore(stream)
      }
    }

    for (const held of stored.parts) {
      this.#heldParts.set(partKey(held), held)
    }
  }

  /** The number of messages that the application has not handled. */
  get size(): number {
    return this.#waiting.length + this.#handling.size + this.#unheard.messages.size
  }

  get hasRoom(): boolean {
    return inboxShare([...this.#waiting, ...this.#handling, ...this.#unheard.messages]) < 1
  }

  get wakeAtMs(): number | undefined {
    const atMs = Math.min(this.#reviewHeldAtMs, this.#unheard.wakeAtMs, this.#acks.wakeAtMs)
    return atMs === NEVER ? undefined : atMs
  }

  owesAckTo(peer: PeerId): boolean {
    return [...this.#acks.streams()].some(({ from }) => from === peer)
  }

  receive(input: InboxInput, nowMs: number): readonly InboxEffect[] {
    this.#effects = []
    // The input only updates the state. Each later step works on the result of those before it:
    // accept the held parts whose turn has come, deliver the messages, and acknowledge the changes.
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
          this.#receivePart(arrival, this.#dateMs(nowMs))
        }
        break

      case 'finished':
        // The application has added a listener late, so we give it time to add more.
        if (input.fate === 'handled' && this.#unheard.messages.has(input.message)) {
          this.#unheard.restartGrace()
        }

        this.#finishMessage(input.message, input.fate)
        break

      case 'unheard':
        if (this.#handling.delete(input.message)) {
          this.#unheard.messages.add(input.message)
        }
        break

      case 'ackSettled':
      case 'ackEnded':
        this.#recordAckOutcome(input, nowMs)
        break

      case 'linked':
        // A link to a sender has opened, and can carry the acknowledgements that we owe it.
        for (const stream of this.#acks.streams()) {
          if (stream.from === input.from) {
            this.#emitAck('linkAck', stream)
          }
        }
        break
    }
  }

  // ---- ordering ---------------------------------------------------------------------------------

  #receivePart(arrival: Arrival, dateMs: number): void {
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

    // `oldest` is the first message for which the sender still wants an acknowledgement, so earlier
    // fates can go. Forgetting beyond the last accepted message would skip some still to come.
    const nextExpected = lastNumber(stream.runs) + 1
    stream.runs = forgetBefore(stream.runs, Math.min(oldest, nextExpected))

    // A blocked sender's message is skipped, so that it holds up no later one. It is not
    // acknowledged.
    if (arrival.isBlocked) {
      if (isNew) {
        stream.runs = withFate(stream.runs, number, 'skipped')
      }

      this.#saveStream(stream)
      this.#effects.push({ kind: 'dropped', reason: 'stranger' })
      return
    }

    // A duplicate is acknowledged too, because the sender has evidently missed the last answer.
    this.#markChanged(stream, via)

    if (isNew) {
      const held = { from, via, part, storedAtMs }
      this.#heldParts.set(partKey(held), held)
      this.#effects.push({ kind: 'savePart', key: partKey(held), value: held })
    }
  }

  /** Accepts the messages whose turn has come, and drops the parts that are of no more use. */
  #reviewHeld(nowMs: number): void {
    const dateMs = this.#dateMs(nowMs)
    const inOrder = [...this.#heldParts.values()].sort(
      (one, other) => one.part.heading.number - other.part.heading.number,
    )
    this.#reviewHeldAtMs = NEVER

    for (const held of inOrder) {
      const { heading } = held.part
      const stream = this.#streams.get(streamKey(held.from, heading.stream))

      // The stream has been forgotten, or has already accepted or skipped this message.
      if (stream === undefined || heading.number <= lastNumber(stream.runs)) {
        this.#dropPart(held)
        continue
      }

      // A message is accepted once it is complete, and each earlier one has arrived or expired.
      const readyAtMs = predecessorDeadlineMs(heading, stream)
      const assembled = readyAtMs <= dateMs ? this.#assemble(held) : undefined

      // The sender's clock may be behind ours, so an incomplete message gets some extra time.
      const dropAtMs = Math.max(heading.expiresAtMs, stream.usedAtMs + HOUR_MS)
      if (assembled !== undefined) {
        this.#accept(stream, held, assembled)
        this.#dropPart(held)
      } else if (dropAtMs <= dateMs) {
        this.#dropPart(held)
      } else {
        const nextDateMs = readyAtMs > dateMs ? Math.min(readyAtMs, dropAtMs) : dropAtMs
        this.#reviewHeldAtMs = Math.min(this.#reviewHeldAtMs, nowMs + nextDateMs - dateMs)
      }
    }
  }

  /** Joins the parts of a message. Returns undefined while any of them is missing. */
  #assemble(held: HeldPart): AssembledMessage | undefined {
    const pieces = Array.from({ length: held.part.count }, (_, index) =>
      this.#heldParts.get(partKey(held, index)),
    )
    if (!pieces.every((piece) => piece !== undefined)) {
      return undefined
    }

    const storedTimes = pieces.map(({ storedAtMs }) => storedAtMs)
    const areAllFromMailbox = storedTimes.every((atMs) => atMs !== undefined)

    return {
      data: concat(pieces.map(({ part }) => part.bytes)),
      storedAtMs: areAllFromMailbox ? Math.max(...storedTimes) : undefined,
    }
  }

  #accept(stream: InboxStream, { from, via, part }: HeldPart, assembled: AssembledMessage): void {
    const { id, number, priority } = part.heading
    stream.runs = withFate(stream.runs, number, 'delivered')
    this.#markChanged(stream, via)

    const message = { from, stream: stream.id, number, id, priority, via, ...assembled }
    this.#waiting.push(message)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(from, message), value: message })
  }

  /**
   * Evicts held parts beyond the limits. The next acknowledgement asks the sender to repeat them.
   */
  #limitHeld(): void {
    const isOverLimit = () => heldShare([...this.#heldParts.values()]) > 1

    while (isOverLimit()) {
      const held = oldestOfHeaviestSender(this.#heldParts.values(), heldShare)
      this.#dropPart(held)
      this.#effects.push({ kind: 'dropped', reason: 'too-much-held' })

      const stream = this.#streams.get(streamKey(held.from, held.part.heading.stream))
      if (stream !== undefined) {
        this.#changedStreams.add(stream)
      }
    }
  }

  #dropPart(held: HeldPart): void {
    this.#heldParts.delete(partKey(held))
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

  #finishMessage(message: InboxMessage, fate: 'handled' | 'refused'): void {
    this.#handling.delete(message)
    this.#unheard.messages.delete(message)
    this.#effects.push({ kind: 'saveMessage', key: messageKey(message.from, message) })

    const stream = this.#streams.get(streamKey(message.from, message.stream))
    if (stream !== undefined && findFate(stream.runs, message.number) === 'delivered') {
      stream.runs = withFate(stream.runs, message.number, fate)
      this.#markChanged(stream, message.via)
    }
  }

  /** Makes room in a full inbox by refusing unheard messages, once their grace period is over. */
  #withdrawUnheard(nowMs: number): void {
    this.#unheard.updateGrace(nowMs)
    if (this.#unheard.isInGrace(nowMs) || this.hasRoom) {
      return
    }

    for (const message of this.#unheard.chooseWithdrawals()) {
      this.#effects.push({ kind: 'withdraw', message })
    }
  }

  // ---- acknowledging ----------------------------------------------------------------------------

  #markChanged(stream: InboxStream, via: Path): void {
    this.#changedStreams.add(stream)
    if (via === 'mailbox') {
      this.#acks.exemptFromRateLimit(stream)
    }
  }

  /**
   * Acknowledges each change over the link at once, and mails the acknowledgements that are due.
   */
  #acknowledge(nowMs: number, { isUrgent }: { readonly isUrgent: boolean }): void {
    for (const stream of this.#changedStreams) {
      stream.revision += 1
      stream.isAckOwed = true
      this.#saveStream(stream)
      this.#emitAck('linkAck', stream)
      this.#acks.schedule(stream, nowMs)
    }

    this.#changedStreams.clear()

    for (const stream of this.#acks.startDue(nowMs, { isUrgent })) {
      this.#emitAck('mailAck', stream)
    }
  }

  /** `ackEnded` ends an attempt to mail an acknowledgement, and `ackSettled` confirms one. */
  #recordAckOutcome(input: AckOutcome, nowMs: number): void {
    const stream = this.#streams.get(streamKey(input.from, input.stream))
    if (stream === undefined || !this.#acks.has(stream)) {
      return
    }

    if (input.kind === 'ackEnded') {
      this.#acks.retryLater(stream, nowMs)
    } else if (input.revision === stream.revision) {
      stream.isAckOwed = false
      this.#acks.delete(stream)
      this.#saveStream(stream)
    } else {
      // The sender has confirmed an older acknowledgement than our latest. It is evidently getting
      // them, so we give it time to confirm the latest one before we mail that.
      this.#acks.postpone(stream, nowMs)
    }
  }

  #emitAck(kind: 'linkAck' | 'mailAck', stream: InboxStream): void {
    const { from, id, revision, runs, newest } = stream

    // We report a gap if a message has arrived that we could not accept, and the sender then
    // repeats what is unacknowledged. That is unnecessary if the newest message waits for no
    // earlier one, and only its remaining parts are still on their way.
    const firstPart = this.#heldParts.get(partKeyAt(from, { stream: id, number: newest }, 0))
    const isArriving =
      firstPart !== undefined && predecessorDeadlineMs(firstPart.part.heading, stream) === NO_WAIT
    const hasGap = newest > lastNumber(runs) && !isArriving

    this.#effects.push({
      kind,
      stream: { ...stream },
      acknowledgement: { stream: id, revision, hasGap, runs },
    })
  }

  // ---- streams ----------------------------------------------------------------------------------

  /** Finds or creates the stream of an arrival, and marks it as the most recently used. */
  #touchStream({ from, device, accessKey, part }: Arrival, dateMs: number): InboxStream {
    const { ackKey, number } = part.heading
    const id = part.heading.stream
    const key = streamKey(from, id)
    const replyTo = { device, accessKey, ackKey, newest: number }

    let stream = this.#streams.get(key)
    if (stream === undefined) {
      this.#makeRoomForStream(from)
      stream = { from, id, ...replyTo, usedAtMs: dateMs, revision: 0, isAckOwed: false, runs: [] }
    } else if (number >= stream.newest) {
      // Only the newest message decides where acknowledgements go, so that a late one cannot bring
      // back an old key.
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
      this.#forgetStream(oldestOfHeaviestSender(all, (streams) => streams.length))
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
    this.#acks.delete(stream)
    this.#changedStreams.delete(stream)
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

/** Returns the date at which the last missing predecessor expires, or `NO_WAIT`. */
function predecessorDeadlineMs({ after }: Heading, { runs }: InboxStream): number {
  const missing = after.filter(({ number }) => number > lastNumber(runs))
  return Math.max(NO_WAIT, ...missing.map(({ expiresAtMs }) => expiresAtMs))
}

/** Streams are scoped to their sender, so that one peer cannot disturb those of another. */
function streamKey(from: PeerId, id: string): string {
  return `${from}.${id}`
}

function messageKey(from: PeerId, { stream, number }: MessagePosition): string {
  return `${streamKey(from, stream)}.${number}`
}

function partKey({ from, part }: HeldPart, index = part.index): string {
  return partKeyAt(from, part.heading, index)
}

function partKeyAt(from: PeerId, position: MessagePosition, index: number): string {
  return `${messageKey(from, position)}/${index}`
}
