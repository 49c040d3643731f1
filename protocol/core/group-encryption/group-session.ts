// Encrypts and decrypts the broadcasts of one room, using sender keys. Each member encrypts with
// its own hash ratchet, and sends the current key to every other member over their pairwise link.
// The edge can then fan out a single ciphertext to the whole room. Frames are signed, so that a
// member cannot use that key to forge them. A sender starts a new chain when a member that has
// received the sender's current key leaves.
//
// Delivery is best effort. A frame that cannot be decrypted is reported with a `drop` effect, and
// the host is responsible for recovering it. Calls are queued and resolve in order, and their
// effects must be performed in that order.

import { equalBytes, utf8 } from '../base/bytes.ts'
import type { DropReason } from '../base/drops.ts'
import { toBase64url } from '../base/encoding.ts'
import { WaypostError } from '../base/errors.ts'
import { SerialQueue } from '../base/promises.ts'
import { MIB } from '../base/units.ts'
import { SIZES } from '../crypto/suite.ts'
import { wipe } from '../session/handshake/key-schedule.ts'
import { type BroadcastEffect, readFrame, readService, type ServiceMessage } from './frames.ts'
import { BROADCAST_BYTES_MAX } from './limits.ts'
import { BroadcastReceiver, BufferBudget } from './receiver.ts'
import { BroadcastSender, type RoomContext } from './sender.ts'

/**
 * Maximum number of bytes that may wait for decryption. This is what a socket can deliver in one
 * second at its rate limit. Further frames are dropped as `overloaded`.
 */
export const BROADCAST_OPENING_BYTES_MAX = 4 * MIB

type Effects = readonly BroadcastEffect[]

export class GroupSession {
  /** Identifies the room in service messages, and matches the result of `roomOfService`. */
  readonly tag: string
  readonly #context: RoomContext
  readonly #self: string
  readonly #sender: BroadcastSender
  readonly #budget = new BufferBudget()
  readonly #members = new Map<string, BroadcastReceiver>()
  /** The receivers that have a deadline. Tracking them avoids a scan of all members. */
  readonly #waking = new Set<BroadcastReceiver>()
  readonly #calls = new SerialQueue()
  #openingBytes = 0
  #closed = false

  /**
   * `self` is our own name. Names must include the peer id, because the edge can give one
   * connection id to different peers.
   */
  constructor(context: RoomContext, self: string) {
    this.#context = context
    this.#self = self
    this.tag = toBase64url(context.tag)
    this.#sender = new BroadcastSender(context, utf8(self))
  }

  /**
   * When `wake` must be called next. The value does not yet reflect calls that are still queued.
   */
  get wakeAtMs(): number | undefined {
    let next: number | undefined
    for (const { wakeAtMs } of this.#waking)
      if (wakeAtMs !== undefined && (next === undefined || wakeAtMs < next)) next = wakeAtMs
    return next
  }

  arrived(member: string, nowMs: number): Promise<Effects> {
    return this.#queue(async () => {
      if (member === this.#self) return []
      this.#sender.arrived(member)
      const receiver = this.#receiver(member, nowMs)
      const effects: BroadcastEffect[] = []
      for (const message of receiver.arrived())
        effects.push(...(await this.#service(member, message, nowMs)))
      return this.#settled(receiver, effects)
    })
  }

  departed(member: string, nowMs: number): Promise<Effects> {
    return this.#queue(async () => {
      this.#sender.departed(member)
      const receiver = this.#members.get(member)
      receiver?.departed(nowMs)
      return receiver === undefined ? [] : this.#settled(receiver, [])
    })
  }

  /**
   * Encrypts a broadcast for the current members, after all earlier calls have run. Throws a
   * `too-large` WaypostError if the data does not fit into one frame.
   */
  broadcast(data: Uint8Array, nowMs: number): Promise<Effects> {
    if (data.length > BROADCAST_BYTES_MAX)
      throw new WaypostError(
        'too-large',
        `a broadcast may contain at most ${BROADCAST_BYTES_MAX} bytes`,
      )
    const ours = data.slice()
    return this.#queue(() => this.#sender.broadcast(ours, nowMs))
  }

  /**
   * Handles a service message from a member's link. The promise never rejects, and the link may
   * acknowledge the message once the promise resolves.
   */
  receiveService(from: string, bytes: Uint8Array, nowMs: number): Promise<Effects> {
    const ours = bytes.slice()
    return this.#queue(async () => {
      const message = readService(ours)
      const isForThisRoom = message !== undefined && equalBytes(message.tag, this.#context.tag)
      wipe(ours)
      if (message === undefined) return [drop(from, 'malformed')]
      if (!isForThisRoom) return [drop(from, 'wrong-room')]
      if (from === this.#self) return [drop(from, 'not-a-member')]
      const receiver = this.#receiver(from, nowMs)
      const effects =
        receiver.presence === 'early'
          ? receiver.wait(message)
          : await this.#service(from, message, nowMs)
      return this.#settled(receiver, effects)
    })
  }

  /** Handles a broadcast frame that the room attributes to `from`. It never rejects. */
  receiveFrame(from: string, bytes: Uint8Array, nowMs: number): Promise<Effects> {
    if (this.#openingBytes + bytes.length > BROADCAST_OPENING_BYTES_MAX)
      return Promise.resolve([drop(from, 'overloaded')])
    this.#openingBytes += bytes.length
    const ours = bytes.slice()
    return this.#queue(async () => {
      this.#openingBytes -= ours.length
      const frame = readFrame(ours)
      if (frame === undefined) return [drop(from, 'malformed')]
      const receiver = this.#members.get(from)
      if (receiver === undefined || receiver.presence === 'early')
        return [drop(from, 'not-a-member')]
      return this.#settled(receiver, await receiver.frame(frame, nowMs))
    })
  }

  /** Erases old keys and drops frames that have waited too long. Call it at `wakeAtMs`. */
  wake(nowMs: number): Promise<Effects> {
    return this.#queue(async () => {
      const effects: BroadcastEffect[] = []
      for (const receiver of [...this.#waking]) {
        effects.push(...this.#settled(receiver, receiver.wake(nowMs)))
        if (!receiver.isOver(nowMs)) continue
        this.#members.delete(receiver.from)
        this.#waking.delete(receiver)
      }
      return effects
    })
  }

  /**
   * Closes the session, so that later calls have no effect. The keys are erased once the calls in
   * progress have finished.
   */
  close(): void {
    this.#closed = true
    void this.#calls.run(() => {
      this.#sender.erase()
      for (const receiver of this.#members.values()) receiver.erase()
      this.#members.clear()
      this.#waking.clear()
    })
  }

  #queue(call: () => Promise<Effects>): Promise<Effects> {
    return this.#calls.run(() => (this.#closed ? [] : call()))
  }

  #receiver(member: string, nowMs: number): BroadcastReceiver {
    const known = this.#members.get(member)
    if (known !== undefined) return known
    const made = new BroadcastReceiver(this.#context, member, this.#budget, nowMs)
    this.#members.set(member, made)
    return made
  }

  async #service(from: string, message: ServiceMessage, nowMs: number): Promise<Effects> {
    if (message.kind === 'key') return this.#receiver(from, nowMs).key(message, nowMs)
    return [this.#sender.respondToKeyRequest(from, nowMs) ?? drop(from, 'unwanted')]
  }

  #settled(receiver: BroadcastReceiver, effects: Effects): Effects {
    if (receiver.wakeAtMs === undefined) this.#waking.delete(receiver)
    else this.#waking.add(receiver)
    return effects
  }
}

/**
 * Returns the `tag` of the room that a service message is for. The session checks the rest of the
 * message.
 */
export function roomOfService(bytes: Uint8Array): string {
  return toBase64url(bytes.subarray(1, 1 + SIZES.hash))
}

function drop(from: string, reason: DropReason): BroadcastEffect {
  return { kind: 'drop', from, reason }
}
