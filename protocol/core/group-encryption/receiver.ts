// Receives the broadcasts of one member. It finds the key for each frame, buffers frames whose key
// is missing, and requests that key. Every frame results in exactly one `deliver` or `drop` effect
// within `BROADCAST_HELD_MS`.

import { equalBytes, utf8 } from '../base/bytes.ts'
import type { DropReason } from '../base/drops.ts'
import { Queue } from '../base/queue.ts'
import { FULL, type Rate, take } from '../base/token-bucket.ts'
import { MIB } from '../base/units.ts'
import { DEPARTED_GRACE_MS, LINK_OVERHEAD_BYTES } from '../link/limits.ts'
import { wipe } from '../session/handshake/key-schedule.ts'
import {
  associatedData,
  type BroadcastEffect,
  type Position,
  type SealedFrame,
  type ServiceMessage,
  unpad,
  writeService,
} from './frames.ts'
import { BROADCAST_STEPS_MAX, ReceiverChain } from './key-chain.ts'
import { BROADCAST_HELD_MS } from './limits.ts'
import type { RoomContext } from './sender.ts'

/**
 * Maximum number of keys retained per sender for late frames. The same limit applies to the erased
 * keys whose ids the receiver remembers.
 */
export const BROADCAST_GENERATIONS_MAX = 8
/**
 * How long a receiver keeps a key after its replacement arrived. Frames encrypted with the old key
 * may still be in transit, because clients hold broadcasts for 3 s after a reconnect. Later frames
 * are dropped as `key-erased`.
 */
export const BROADCAST_REPLACED_MS = 5_000
/**
 * How long a service message waits for the room to announce its sender. After that, the message is
 * dropped as `not-a-member`.
 */
export const BROADCAST_EARLY_MS = 30_000
/**
 * Maximum number of frames per sender that may wait for a key. This covers a busy sender's burst
 * while its link is being set up.
 */
export const BROADCAST_HELD_MAX = 128
/**
 * Maximum number of bytes per room that may wait for keys. This is half of the burst that the edge
 * allows one socket to send.
 */
export const BROADCAST_HELD_BYTES_MAX = 4 * MIB
/**
 * The minimum interval between key requests to the same sender, because the response can take as
 * long as the original key did.
 */
export const KEY_REQUEST_INTERVAL_MS = 10_000
/**
 * Messages from a member that has left are accepted for this long, because some may still be in
 * transit on its link.
 */
export const BROADCAST_DEPARTED_MS = DEPARTED_GRACE_MS
/**
 * How many lost frames we skip per sender, across all its chains. Otherwise a member could make
 * each of its tiny frames cost hundreds of hashes, while the frames of all other members wait.
 */
const SKIP_RATE: Rate = { perSecond: BROADCAST_STEPS_MAX, burst: 2 * BROADCAST_STEPS_MAX }

interface Generation {
  readonly chain: ReceiverChain
  /** Set when the next generation arrives. */
  eraseAtMs?: number
}

/**
 * The key chains of one sender, oldest first. A replaced chain is kept only for frames that are
 * still in flight. It is erased once a frame of a newer chain has been decrypted, or after
 * `BROADCAST_REPLACED_MS`.
 */
class Generations {
  readonly #generations: Generation[] = []
  #erasedIds: Uint8Array[] = []

  get wakeAtMs(): number | undefined {
    return this.#generations[0]?.eraseAtMs
  }

  chain(id: Uint8Array): ReceiverChain | undefined {
    return this.#generations.find(({ chain }) => equalBytes(chain.id, id))?.chain
  }

  hasErased(id: Uint8Array): boolean {
    return this.#erasedIds.some((erased) => equalBytes(erased, id))
  }

  add(chain: ReceiverChain, nowMs: number): void {
    const replaced = this.#generations.at(-1)
    if (replaced !== undefined) replaced.eraseAtMs = nowMs + BROADCAST_REPLACED_MS
    this.#generations.push({ chain })
    if (this.#generations.length > BROADCAST_GENERATIONS_MAX) this.#eraseOldest(1)
  }

  /**
   * The room relays a sender's frames in order, so once this chain is in use, no frames of older
   * chains will follow.
   */
  eraseBefore(chain: ReceiverChain): void {
    this.#eraseOldest(this.#generations.findIndex((generation) => generation.chain === chain))
  }

  eraseExpired(nowMs: number): void {
    while (this.wakeAtMs !== undefined && this.wakeAtMs <= nowMs) this.#eraseOldest(1)
  }

  eraseAll(): void {
    this.#eraseOldest(this.#generations.length)
  }

  #eraseOldest(count: number): void {
    for (const { chain } of this.#generations.splice(0, count)) {
      chain.erase()
      this.#erasedIds = [...this.#erasedIds, chain.id].slice(-BROADCAST_GENERATIONS_MAX)
    }
  }
}

/**
 * Limits the bytes that a room buffers. All senders share one limit, because a malicious edge could
 * bypass per-sender limits by attributing frames to different members.
 */
export class BufferBudget {
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  /**
   * Reserves space, or returns false if the limit is reached. A fixed overhead is added for each
   * item, so that empty items count too.
   */
  take(bytes: number): boolean {
    if (this.#bytes + bytes + LINK_OVERHEAD_BYTES > BROADCAST_HELD_BYTES_MAX) return false
    this.#bytes += bytes + LINK_OVERHEAD_BYTES
    return true
  }

  release(bytes: number): void {
    this.#bytes -= bytes + LINK_OVERHEAD_BYTES
  }
}

interface Held {
  readonly frame: SealedFrame
  readonly untilMs: number
}

/** Holds one sender's frames, in order of arrival, until their key arrives. */
export class FrameBuffer {
  readonly #budget: BufferBudget
  readonly #held = new Queue<Held>()

  constructor(budget: BufferBudget) {
    this.#budget = budget
  }

  get wakeAtMs(): number | undefined {
    return this.#held.at(0)?.untilMs
  }

  /** Returns false if the buffer is full. */
  hold(frame: SealedFrame, nowMs: number): boolean {
    if (this.#held.length >= BROADCAST_HELD_MAX || !this.#budget.take(frame.sealed.length))
      return false
    this.#held.push({ frame, untilMs: nowMs + BROADCAST_HELD_MS })
    return true
  }

  /** Removes and returns the frames for this key, sorted by counter. */
  release(id: Uint8Array): readonly SealedFrame[] {
    const frames = [...this.#held]
      .map(({ frame }) => frame)
      .filter((frame) => equalBytes(frame.id, id))
    this.#held.retain(({ frame }) => !equalBytes(frame.id, id))
    for (const { sealed } of frames) this.#budget.release(sealed.length)
    return frames.sort((one, other) => one.counter - other.counter)
  }

  /** Removes expired frames, and returns their number. */
  expire(nowMs: number): number {
    let expired = 0
    for (; this.wakeAtMs !== undefined && this.wakeAtMs <= nowMs; expired++)
      this.#budget.release((this.#held.shift() as Held).frame.sealed.length)
    return expired
  }

  clear(): number {
    return this.expire(Number.POSITIVE_INFINITY)
  }
}

type Effects = readonly BroadcastEffect[]

/**
 * `early` means that messages have arrived over the link before the room announced the member.
 * `gone` means that the member has left, but its link may still deliver messages.
 */
type Presence =
  | { readonly is: 'here' }
  | { readonly is: 'early'; readonly untilMs: number; readonly service: ServiceMessage[] }
  | { readonly is: 'gone'; readonly untilMs: number }

interface KeyRequest {
  readonly position: Position
  readonly atMs: number
}

export class BroadcastReceiver {
  readonly #context: RoomContext
  readonly from: string
  readonly #id: Uint8Array
  readonly #budget: BufferBudget
  readonly #generations = new Generations()
  readonly #held: FrameBuffer
  #presence: Presence
  #keyRequest: KeyRequest | undefined
  #requestedAtMs = Number.NEGATIVE_INFINITY
  #skipsPaidUntilMs = FULL

  /**
   * A new receiver buffers service messages until `arrived` is called, which happens when the room
   * announces the member.
   */
  constructor(context: RoomContext, from: string, budget: BufferBudget, nowMs: number) {
    this.#context = context
    this.from = from
    this.#id = utf8(from)
    this.#budget = budget
    this.#held = new FrameBuffer(budget)
    this.#presence = { is: 'early', untilMs: nowMs + BROADCAST_EARLY_MS, service: [] }
  }

  get presence(): Presence['is'] {
    return this.#presence.is
  }

  get wakeAtMs(): number | undefined {
    const { untilMs } = { untilMs: undefined, ...this.#presence }
    const times = [untilMs, this.#generations.wakeAtMs, this.#held.wakeAtMs, this.#keyRequest?.atMs]
    const set = times.filter((time) => time !== undefined)
    return set.length === 0 ? undefined : Math.min(...set)
  }

  /** Returns the service messages that were held until now. */
  arrived(): readonly ServiceMessage[] {
    const waited = this.#waited()
    this.#presence = { is: 'here' }
    return waited
  }

  departed(nowMs: number): void {
    if (this.#presence.is === 'here')
      this.#presence = { is: 'gone', untilMs: nowMs + BROADCAST_DEPARTED_MS }
  }

  /** Holds a service message until the room announces the member. */
  wait(message: ServiceMessage): Effects {
    if (this.#presence.is !== 'early') return []
    const { service } = this.#presence
    if (service.length >= BROADCAST_HELD_MAX || !this.#budget.take(message.body.length))
      return [this.#drop('too-much-held')]
    service.push(message)
    return []
  }

  /**
   * Installs a key from the sender, taking ownership of it, and decrypts the frames that were
   * waiting for it.
   */
  async key({ id, counter, body }: ServiceMessage, nowMs: number): Promise<Effects> {
    const known = this.#generations.chain(id)
    if (known?.skipTo(counter, body)) return []
    if (known !== undefined || this.#generations.hasErased(id)) {
      wipe(body)
      return [this.#drop(known === undefined ? 'key-erased' : 'key-known')]
    }
    const { suite, ed25519 } = this.#context
    this.#generations.add(new ReceiverChain(suite, ed25519, { id, counter }, body), nowMs)
    if (this.#keyRequest !== undefined && equalBytes(this.#keyRequest.position.id, id))
      this.#keyRequest = undefined
    const effects: BroadcastEffect[] = []
    for (const frame of this.#held.release(id)) effects.push(...(await this.frame(frame, nowMs)))
    return effects
  }

  async frame(frame: SealedFrame, nowMs: number): Promise<Effects> {
    const chain = this.#generations.chain(frame.id)
    if (chain === undefined) return this.#hold(frame, nowMs)
    const opened = await chain.open(
      associatedData(this.#context.tag, this.#id, frame),
      frame,
      (steps) => {
        const taken = take(this.#skipsPaidUntilMs, SKIP_RATE, steps, nowMs)
        if (taken.ok) this.#skipsPaidUntilMs = taken.paidUntilMs
        return taken.ok
      },
    )
    if (typeof opened === 'string') {
      if (opened === 'too-far') this.#scheduleKeyRequest(frame, nowMs)
      return [this.#drop(opened)]
    }
    this.#generations.eraseBefore(chain)
    const data = unpad(opened)
    return [
      data === undefined ? this.#drop('malformed') : { kind: 'deliver', from: this.from, data },
    ]
  }

  wake(nowMs: number): Effects {
    this.#generations.eraseExpired(nowMs)
    const effects: BroadcastEffect[] = []
    for (let expired = this.#held.expire(nowMs); expired > 0; expired--)
      effects.push(this.#drop('no-key'))
    const keyRequest = this.#keyRequest
    if (keyRequest !== undefined && keyRequest.atMs <= nowMs)
      effects.push(...this.#requestKey(keyRequest, nowMs))
    if (this.isOver(nowMs)) effects.push(...this.erase())
    return effects
  }

  /** Returns true if the member can be forgotten. */
  isOver(nowMs: number): boolean {
    return this.#presence.is !== 'here' && this.#presence.untilMs <= nowMs
  }

  #hold(frame: SealedFrame, nowMs: number): Effects {
    if (this.#generations.hasErased(frame.id)) return [this.#drop('key-erased')]
    this.#scheduleKeyRequest(frame, nowMs)
    return this.#held.hold(frame, nowMs) ? [] : [this.#drop('too-much-held')]
  }

  /**
   * Schedules a key request. Only the newest missing key is requested, because the sender never
   * sends any key but its current one.
   */
  #scheduleKeyRequest({ id, counter }: Position, nowMs: number): void {
    const soonest = Math.max(
      nowMs + BROADCAST_HELD_MS,
      this.#requestedAtMs + KEY_REQUEST_INTERVAL_MS,
    )
    this.#keyRequest = { position: { id, counter }, atMs: this.#keyRequest?.atMs ?? soonest }
  }

  #requestKey({ position }: KeyRequest, nowMs: number): Effects {
    this.#keyRequest = undefined
    const known = this.#generations.chain(position.id)
    if (this.#presence.is !== 'here' || (known !== undefined && !known.lost)) return []
    this.#requestedAtMs = nowMs
    const bytes = writeService(this.#context.tag, 'want', position)
    return [{ kind: 'toMember', member: this.from, bytes }]
  }

  /** Erases all keys, and drops the frames and service messages that are still waiting. */
  erase(): Effects {
    const left = Array.from({ length: this.#held.clear() }, () => this.#drop('no-key'))
    const undelivered = this.#waited()
    for (const { body } of undelivered) wipe(body)
    this.#generations.eraseAll()
    this.#keyRequest = undefined
    return [...left, ...undelivered.map(() => this.#drop('not-a-member'))]
  }

  #waited(): readonly ServiceMessage[] {
    if (this.#presence.is !== 'early') return []
    const messages = this.#presence.service.splice(0)
    for (const { body } of messages) this.#budget.release(body.length)
    return messages
  }

  #drop(reason: DropReason): BroadcastEffect {
    return { kind: 'drop', from: this.from, reason }
  }
}
