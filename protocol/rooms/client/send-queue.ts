// Queues the frames that a client sends to a room, and batches them into messages. Urgent frames go
// first, and unreliable ones last.
//
// The queue stays within the room's rate limits. The room therefore refuses nothing, unless the
// network delivers several seconds' worth of messages at once. `SendWindow` limits the size of
// such a backlog.
//
// The room has two limits: one for bytes, and one for *tokens*, which price each message by the
// work that it causes (../server/limits.ts). A frame that goes to everyone costs more tokens the
// more members there are. One that they all must read, such as an append to the room's log, also
// counts several times its size.

import { Queue } from '../../core/base/containers/queue.ts'
import { FULL_BUCKET, take as previewCharge, type Rate } from '../../core/base/token-bucket.ts'
import { MIB } from '../../core/base/units.ts'
import { LINK_OVERHEAD_BYTES } from '../../core/link/limits.ts'
import {
  BATCH_FRAMES_MAX,
  FRAME_LENGTH_BYTES,
  MESSAGE_BYTES_MAX,
  packMessages,
} from '../../core/wire/batch.ts'
import { FRAME } from '../../core/wire/frame-registry.ts'
import { extraByteCost, extraTokenCost, TOKEN_COST } from '../server/limits.ts'

/**
 * Maximum memory of the queued reliable frames. Further relayed frames are dropped, and their links
 * resend them later.
 */
const RELIABLE_MEMORY_BYTES_MAX = 16 * MIB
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
const BATCH_TOKENS_MAX = TOKEN_COST.message + TOKEN_COST.batchedFrame * (BATCH_FRAMES_MAX - 1)

/** Maximum number of queued unreliable broadcasts. Beyond it, the oldest one is dropped. */
const UNRELIABLE_FRAMES_MAX = 64

/** The frames that are planned for the next message. They stay queued until it is sent. */
interface Batch {
  readonly frames: Uint8Array[]
  /** The queue that each frame came from. Frames are always taken from the front. */
  readonly sources: Queue<Uint8Array>[]
  bytes: number
  /** The bytes that the room charges, which are more than `bytes` for appends. */
  chargedBytes: number
  tokens: number
}

export class SendQueue {
  readonly #urgent = new Queue<Uint8Array>()
  /** What we publish in the room's roster. It holds at most one frame, the newest. */
  readonly #metadata = new Queue<Uint8Array>()
  /** Relayed frames and appends. */
  readonly #reliable = new Queue<Uint8Array>()
  readonly #unreliable = new Queue<Uint8Array>()
  /**
   * Metadata normally goes before reliable frames, so a moving cursor could starve them. This is
   * true after a message with metadata but no reliable frames, and swaps the two for the next one.
   */
  #isReliableOverdue = false
  #waitingBytes = 0
  /** The memory that the reliable frames count against `RELIABLE_MEMORY_BYTES_MAX`. */
  #reliableMemoryBytes = 0
  #tokenRate: Rate = { perSecond: 1, burst: 1 }
  #byteRate: Rate = { perSecond: 1, burst: 1 }
  /** When our allowance under each of the two limits will be full again (token-bucket.ts). */
  #tokensFullAtMs = FULL_BUCKET
  #bytesFullAtMs = FULL_BUCKET
  /** Nothing is sent before this time, because of a rate limit. */
  #notBeforeMs = 0

  get waitingBytes(): number {
    return this.#waitingBytes
  }

  /**
   * Sets the rate limits from the room's welcome. Tokens spent on earlier sockets still count,
   * because the room may remember them.
   */
  setRates(tokens: Rate, bytes: Rate): void {
    this.#tokenRate = withSafetyMargins(tokens)
    this.#byteRate = withSafetyMargins(bytes)
  }

  /** Queues a frame behind the other reliable ones. Metadata replaces the queued metadata. */
  push(frame: Uint8Array): void {
    // Only relayed frames may be dropped, because their links resend them.
    const isFull = this.#reliableMemoryBytes > RELIABLE_MEMORY_BYTES_MAX
    if (isFull && frame[0] === FRAME.relay) {
      return
    }

    if (frame[0] === FRAME.metadata) {
      this.#dropOldest(this.#metadata)
      this.#metadata.push(frame)
    } else {
      this.#reliable.push(frame)
      this.#reliableMemoryBytes += memoryBytes(frame)
    }

    this.#waitingBytes += frame.length
  }

  pushUrgent(frame: Uint8Array): void {
    this.#urgent.push(frame)
    this.#waitingBytes += frame.length
  }

  pushUnreliable(frame: Uint8Array): void {
    if (this.#unreliable.length === UNRELIABLE_FRAMES_MAX) {
      this.#dropOldest(this.#unreliable)
    }

    this.#unreliable.push(frame)
    this.#waitingBytes += frame.length
  }

  /** Pauses sending, because the room has refused a message as `rate-limited`. */
  holdUntil(ms: number): void {
    this.#notBeforeMs = Math.max(this.#notBeforeMs, ms)
  }

  /**
   * Drops all frames, because they were meant for the lost socket. Their senders retransmit
   * anything that is not acknowledged.
   */
  clear(): void {
    this.#urgent.clear()
    this.#metadata.clear()
    this.#reliable.clear()
    this.#unreliable.clear()
    this.#reliableMemoryBytes = 0
    this.#waitingBytes = 0
  }

  /** Returns the messages that can be sent now, but no more than `limit`. */
  take(memberCount: number, nowMs: number, limit = Number.POSITIVE_INFINITY): Uint8Array[] {
    const messages: Uint8Array[] = []

    while (this.#hasFrames && nowMs >= this.#notBeforeMs && messages.length < limit) {
      const batch = this.#planBatch(memberCount, nowMs)
      const tokenCharge = previewCharge(this.#tokensFullAtMs, this.#tokenRate, batch.tokens, nowMs)
      const byteCharge = previewCharge(
        this.#bytesFullAtMs,
        this.#byteRate,
        batch.chargedBytes,
        nowMs,
      )

      if (!tokenCharge.ok || !byteCharge.ok) {
        const tokenWaitMs = tokenCharge.ok ? 0 : tokenCharge.retryAfterMs
        const byteWaitMs = byteCharge.ok ? 0 : byteCharge.retryAfterMs
        this.#notBeforeMs = nowMs + Math.max(1, tokenWaitMs, byteWaitMs)
        break
      }

      this.#tokensFullAtMs = tokenCharge.paidUntilMs
      this.#bytesFullAtMs = byteCharge.paidUntilMs
      this.#dequeue(batch)
      messages.push(...packMessages(batch.frames))
    }

    return messages
  }

  wakeAtMs(): number | undefined {
    return this.#hasFrames ? this.#notBeforeMs : undefined
  }

  get #hasFrames(): boolean {
    return this.#waitingBytes > 0
  }

  /**
   * Assembles the next message. Frames from a less urgent queue are added only as long as the rate
   * limit would not delay the message.
   */
  #planBatch(memberCount: number, nowMs: number): Batch {
    // The first byte of a batch is its type.
    const batch: Batch = {
      frames: [],
      sources: [],
      bytes: 1,
      chargedBytes: 1,
      tokens: TOKEN_COST.message,
    }

    const queues = this.#isReliableOverdue
      ? [this.#urgent, this.#reliable, this.#metadata, this.#unreliable]
      : [this.#urgent, this.#metadata, this.#reliable, this.#unreliable]

    for (const queue of queues) {
      // This queue's frames must not delay those that a more urgent queue has put in the batch.
      const hasMoreUrgentFrames = batch.frames.length > 0

      for (const frame of queue) {
        // The totals if this frame is added. `TOKEN_COST.message` covers the first frame.
        const isFirst = batch.frames.length === 0
        const bytes = batch.bytes + FRAME_LENGTH_BYTES + frame.length
        const chargedBytes =
          batch.chargedBytes + FRAME_LENGTH_BYTES + frame.length + extraByteCost(frame)
        const batchingTokens = isFirst ? 0 : TOKEN_COST.batchedFrame
        const tokens = batch.tokens + batchingTokens + extraTokenCost(frame, () => memberCount)

        // The first frame is always taken, so that a large or expensive one cannot block the queue.
        const fits =
          batch.frames.length < BATCH_FRAMES_MAX &&
          bytes <= MESSAGE_BYTES_MAX &&
          tokens <= BATCH_TOKENS_MAX
        if (!isFirst && !fits) {
          return batch
        }

        if (hasMoreUrgentFrames && !this.#canAfford(tokens, chargedBytes, nowMs)) {
          return batch
        }

        batch.frames.push(frame)
        batch.sources.push(queue)
        batch.bytes = bytes
        batch.chargedBytes = chargedBytes
        batch.tokens = tokens
      }
    }

    return batch
  }

  #canAfford(tokens: number, bytes: number, nowMs: number): boolean {
    return (
      previewCharge(this.#tokensFullAtMs, this.#tokenRate, tokens, nowMs).ok &&
      previewCharge(this.#bytesFullAtMs, this.#byteRate, bytes, nowMs).ok
    )
  }

  #dequeue({ sources }: Batch): void {
    for (const queue of sources) {
      const frame = queue.shift() as Uint8Array
      this.#waitingBytes -= frame.length

      if (queue === this.#reliable) {
        this.#reliableMemoryBytes -= memoryBytes(frame)
      }
    }

    this.#isReliableOverdue = sources.includes(this.#metadata) && !sources.includes(this.#reliable)
  }

  #dropOldest(queue: Queue<Uint8Array>): void {
    const oldest = queue.shift()
    this.#waitingBytes -= oldest?.length ?? 0
  }
}

/** The bytes that a frame counts against `RELIABLE_MEMORY_BYTES_MAX`. */
function memoryBytes(frame: Uint8Array): number {
  return frame.length + LINK_OVERHEAD_BYTES
}

/**
 * Applies the safety margins. We take the room's values to be at least 1, because a rate of 0 would
 * lead to an infinite wait.
 */
function withSafetyMargins({ perSecond, burst }: Rate): Rate {
  return { perSecond: Math.max(1, perSecond) * RATE_SHARE, burst: Math.max(1, burst) * BURST_SHARE }
}

// ---- the send window ----------------------------------------------------------------------------
//
// Limits the number of messages that are on their way to the room.
//
// The send queue paces messages as they leave, but the room counts them as they arrive. On a slow
// uplink, small messages pile up behind large ones and then arrive all at once, which looks like
// flooding. The pile is mostly in buffers that a page cannot see, so we measure it with pings: a
// pong confirms that everything before its ping has arrived. While the window is full, frames wait
// in the send queue, which later packs them into a few batches.
//
// This relies on the platform answering every ping on an open socket. A lost pong would keep the
// window closed for as long as the socket lives.

/**
 * The most messages that may be unconfirmed. This is below the number of refusals that the room
 * tolerates (`REFUSAL_RATE.burst`), so the socket stays open even if it refuses a whole window.
 */
export const WINDOW_MESSAGES = 200
/**
 * A client that is leaving cannot wait for a pong, so it may send this many further messages. The
 * sum is still below `REFUSAL_RATE.burst`.
 */
export const FINAL_MESSAGES = 40

export class SendWindow {
  /** The messages that we have sent and that no pong has confirmed. */
  #unconfirmedCount = 0
  /**
   * The number of messages that the next pong confirms. Pongs all look alike, so only one ping may
   * be unanswered at a time.
   */
  #confirmedByNextPong: number | undefined

  /** The number of messages that may be sent now. */
  get available(): number {
    return WINDOW_MESSAGES - this.#unconfirmedCount
  }

  get awaitsPong(): boolean {
    return this.#confirmedByNextPong !== undefined
  }

  /**
   * We ping when the window is half full, so that on a healthy connection the pong arrives before
   * the sender has to wait.
   */
  get needsPing(): boolean {
    return !this.awaitsPong && this.#unconfirmedCount >= WINDOW_MESSAGES / 2
  }

  onSent(): void {
    this.#unconfirmedCount++
  }

  onPinged(): void {
    this.#confirmedByNextPong = this.#unconfirmedCount
  }

  onPong(): void {
    this.#unconfirmedCount -= this.#confirmedByNextPong ?? 0
    this.#confirmedByNextPong = undefined
  }
}
