// Queues frames for a room. It batches them into messages, sends urgent ones first and unreliable
// ones last, and stays
// within the room's rate limits. The room therefore refuses nothing, unless the network delivers
// several seconds' worth of messages at once. The send window (send-window.ts) limits the size of
// such a backlog.

import { Queue } from '../../base/queue.ts'
import { FULL, type Rate, take } from '../../base/token-bucket.ts'
import { MIB } from '../../base/units.ts'
import { LINK_OVERHEAD_BYTES } from '../../link/limits.ts'
import { BATCH_FRAMES_MAX, MESSAGE_BYTES_MAX, messagesOf } from '../../wire/batch.ts'
import { FRAME } from '../../wire/frame-registry.ts'
import { extraBytesOf, extraTokensOf } from '../prices.ts'
import { TOKEN_COST } from '../server/limits.ts'

/**
 * Maximum number of queued bytes. Further relayed frames are dropped, and their links resend them
 * later.
 */
const WAITING_BYTES_MAX = 16 * MIB
/**
 * The fraction of the room's rate limit that we use. Clocks drift a little, and a refusal costs
 * more than a short wait.
 */
const RATE_SHARE = 0.9
/**
 * The fraction of the room's burst that we use. After a network stall, a second's worth of messages
 * can arrive at once.
 */
const BURST_SHARE = 0.5
/**
 * Maximum token cost of a message. It equals the cost of a full batch of relayed frames. Only a
 * message with a single expensive frame may cost more.
 */
const PART_PRICE_MAX = TOKEN_COST.message + TOKEN_COST.batchedFrame * (BATCH_FRAMES_MAX - 1)

/** Maximum number of queued unreliable broadcasts. Beyond it, the oldest one is dropped. */
const UNRELIABLE_FRAMES_MAX = 64

interface Part {
  readonly frames: Uint8Array[]
  /** The queue that each frame came from. Frames are always taken from the front. */
  readonly from: Queue<Uint8Array>[]
  bytes: number
  /** The bytes that the room charges, which are more than `bytes` for appends. */
  chargedBytes: number
  price: number
}

export class SendQueue {
  readonly #urgent = new Queue<Uint8Array>()
  /** At most one frame, because only the newest metadata needs to be sent. */
  readonly #metadata = new Queue<Uint8Array>()
  /** Relayed frames and appends. */
  readonly #relayed = new Queue<Uint8Array>()
  readonly #unreliable = new Queue<Uint8Array>()
  /** True if the last message had metadata, and no relayed frames. */
  #isRelayedOverdue = false
  #bytes = 0
  #relayedCost = 0
  #tokens: Rate = { perSecond: 1, burst: 1 }
  #bytesRate: Rate = { perSecond: 1, burst: 1 }
  #tokensPaidUntilMs = FULL
  #bytesPaidUntilMs = FULL
  #notBeforeMs = 0

  get waitingBytes(): number {
    return this.#bytes
  }

  /**
   * Sets the rate limits from the room's welcome. Tokens spent on earlier sockets still count,
   * because the room may remember them.
   */
  allow(tokens: Rate, bytes: Rate): void {
    this.#tokens = prudent(tokens)
    this.#bytesRate = prudent(bytes)
  }

  push(frame: Uint8Array, urgent = false): void {
    if (frame[0] === FRAME.metadata) {
      this.#bytes -= this.#metadata.shift()?.length ?? 0
      this.#metadata.push(frame)
    } else if (urgent) {
      this.#urgent.push(frame)
    } else if (frame[0] !== FRAME.relay || this.#relayedCost <= WAITING_BYTES_MAX) {
      this.#relayed.push(frame)
      this.#relayedCost += costOf(frame)
    } else {
      return
    }

    this.#bytes += frame.length
  }

  pushUnreliable(frame: Uint8Array): void {
    if (this.#unreliable.length === UNRELIABLE_FRAMES_MAX) {
      this.#bytes -= this.#unreliable.shift()?.length ?? 0
    }

    this.#unreliable.push(frame)
    this.#bytes += frame.length
  }

  /** Pauses sending, because the room has refused a message as `rate-limited`. */
  holdUntil(ms: number): void {
    this.#notBeforeMs = Math.max(this.#notBeforeMs, ms)
  }

  /**
   * Drops all frames, because they were meant for the lost socket. Their senders retransmit
   * anything that is not acknowledged.
   */
  socketGone(): void {
    this.#urgent.clear()
    this.#metadata.clear()
    this.#relayed.clear()
    this.#unreliable.clear()
    this.#relayedCost = 0
    this.#bytes = 0
  }

  /** Returns the messages that can be sent now, but no more than `limit`. */
  take(members: number, nowMs: number, limit = Number.POSITIVE_INFINITY): Uint8Array[] {
    const messages: Uint8Array[] = []
    while (this.#ready && nowMs >= this.#notBeforeMs && messages.length < limit) {
      const part = this.#nextPart(members, nowMs)
      const tokens = take(this.#tokensPaidUntilMs, this.#tokens, part.price, nowMs)
      const room = take(this.#bytesPaidUntilMs, this.#bytesRate, part.chargedBytes, nowMs)
      if (!tokens.ok || !room.ok) {
        const waitMs = Math.max(
          tokens.ok ? 0 : tokens.retryAfterMs,
          room.ok ? 0 : room.retryAfterMs,
        )
        this.#notBeforeMs = nowMs + Math.max(1, waitMs)
        break
      }

      this.#tokensPaidUntilMs = tokens.paidUntilMs
      this.#bytesPaidUntilMs = room.paidUntilMs
      this.#remove(part)
      messages.push(...messagesOf(part.frames))
    }

    return messages
  }

  wakeAtMs(): number | undefined {
    return this.#ready ? this.#notBeforeMs : undefined
  }

  /** True if any frames are queued. */
  get #ready(): boolean {
    return this.#bytes > 0
  }

  /**
   * Assembles the next message. Frames from a less urgent queue are added only as long as the rate
   * limit would not delay the message. Metadata goes before relayed frames, but not twice in a row,
   * so that a moving cursor cannot starve reliable messages.
   */
  #nextPart(members: number, nowMs: number): Part {
    const part: Part = {
      frames: [],
      from: [],
      bytes: 1,
      chargedBytes: 1,
      price: TOKEN_COST.message,
    }

    const queues = this.#isRelayedOverdue
      ? [this.#urgent, this.#relayed, this.#metadata, this.#unreliable]
      : [this.#urgent, this.#metadata, this.#relayed, this.#unreliable]

    for (const queue of queues) {
      const affordableAtMs = part.frames.length > 0 ? nowMs : undefined
      for (const frame of queue) {
        if (!this.#add(part, frame, queue, members, affordableAtMs)) {
          return part
        }
      }
    }

    return part
  }

  /** Returns false if the frame does not fit into the message, or costs too much. */
  #add(
    part: Part,
    frame: Uint8Array,
    from: Queue<Uint8Array>,
    members: number,
    affordableAtMs?: number,
  ): boolean {
    const alone = part.frames.length === 0
    const bytes = part.bytes + 2 + frame.length
    const chargedBytes = part.chargedBytes + 2 + frame.length + extraBytesOf(frame)
    const extra = extraTokensOf(frame, () => members)
    const price = part.price + (alone ? 0 : TOKEN_COST.batchedFrame) + extra

    if (!alone) {
      if (
        part.frames.length === BATCH_FRAMES_MAX ||
        bytes > MESSAGE_BYTES_MAX ||
        price > PART_PRICE_MAX
      ) {
        return false
      }

      if (affordableAtMs !== undefined && !this.#affordable(price, chargedBytes, affordableAtMs)) {
        return false
      }
    }

    part.frames.push(frame)
    part.from.push(from)
    part.bytes = bytes
    part.chargedBytes = chargedBytes
    part.price = price

    return true
  }

  #affordable(price: number, bytes: number, nowMs: number): boolean {
    return (
      take(this.#tokensPaidUntilMs, this.#tokens, price, nowMs).ok &&
      take(this.#bytesPaidUntilMs, this.#bytesRate, bytes, nowMs).ok
    )
  }

  #remove(part: Part): void {
    for (const queue of part.from) {
      const gone = queue.shift() as Uint8Array
      this.#bytes -= gone.length

      if (queue === this.#relayed) {
        this.#relayedCost -= costOf(gone)
      }
    }

    this.#isRelayedOverdue =
      part.from.includes(this.#metadata) && !part.from.includes(this.#relayed)
  }
}

function costOf(frame: Uint8Array): number {
  return frame.length + LINK_OVERHEAD_BYTES
}

/**
 * Applies the safety margins. The rate is at least 1 per second, because a rate of 0 would lead to
 * an infinite wait.
 */
function prudent({ perSecond, burst }: Rate): Rate {
  return { perSecond: Math.max(1, perSecond) * RATE_SHARE, burst: Math.max(1, burst) * BURST_SHARE }
}
