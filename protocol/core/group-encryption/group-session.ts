// The encrypted broadcasts of one room. Delivery is best effort: a frame that cannot be decrypted is reported with a `drop` effect, and
// recovering it is up to the host. Calls are queued and resolve in the order in which they were made. Perform their effects in that order.

import { equalBytes, utf8 } from '../base/bytes.ts'
import { toBase64url } from '../base/encoding.ts'
import { WaypostError } from '../base/errors.ts'
import type { Suite } from '../crypto/suite.ts'
import { wipe } from '../session/handshake/key-schedule.ts'
import { type BroadcastDrop, readFrame, readService, roomTag, type ServiceMessage, serviceTag, type BroadcastEffect } from './frames.ts'
import { BufferBudget, BroadcastReceiver } from './receiver.ts'
import { BROADCAST_BYTES_MAX } from './limits.ts'
import { BroadcastSender, type RoomContext } from './sender.ts'
import { MIB } from '../base/units.ts'

/** Frames that wait for decryption: a second of one socket at its full rate. Above: `overloaded`. */
export const BROADCAST_OPENING_BYTES_MAX = 4 * MIB

type Effects = readonly BroadcastEffect[]

export interface GroupSessionOptions {
  readonly network: string
  readonly room: string
  /** Our connection id. Members are identified by theirs. */
  readonly self: string
}

export class GroupSession {
  /** Identifies the room in service messages. `roomOfService` returns the same text. */
  readonly tag: string
  readonly #context: RoomContext
  readonly #self: string
  readonly #sender: BroadcastSender
  readonly #budget = new BufferBudget()
  readonly #members = new Map<string, BroadcastReceiver>()
  /** The few members that need a wake. */
  readonly #waking = new Set<BroadcastReceiver>()
  #calls: Promise<unknown> = Promise.resolve()
  #openingBytes = 0
  #closed = false

  private constructor(context: RoomContext, self: string) {
    this.#context = context
    this.#self = self
    this.tag = toBase64url(context.tag)
    this.#sender = new BroadcastSender(context, utf8(self))
  }

  static async open(suite: Suite, { network, room, self }: GroupSessionOptions): Promise<GroupSession> {
    return new GroupSession({ suite, tag: await roomTag(suite.hash, network, room) }, self)
  }

  /** Counts only calls that have finished. */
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
      for (const message of receiver.arrived()) effects.push(...(await this.#service(member, message, nowMs)))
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

  /** Sends to all members that have arrived and not departed by the earlier calls. Throws WaypostError `too-large`. */
  broadcast(data: Uint8Array, nowMs: number): Promise<Effects> {
    if (data.length > BROADCAST_BYTES_MAX)
      throw new WaypostError('too-large', `a broadcast holds at most ${BROADCAST_BYTES_MAX} bytes`)
    const ours = data.slice()
    return this.#queue(() => this.#sender.broadcast(ours, nowMs))
  }

  /** Receives a service message of a member's link. Never rejects. The link may acknowledge the message when this resolves. */
  receiveService(from: string, bytes: Uint8Array, nowMs: number): Promise<Effects> {
    const ours = bytes.slice()
    return this.#queue(async () => {
      const message = readService(ours)
      const tag = serviceTag(ours)
      const meant = tag !== undefined && equalBytes(tag, this.#context.tag)
      wipe(ours)
      if (message === undefined) return [drop(from, 'malformed')]
      if (!meant) return [drop(from, 'wrong-room')]
      if (from === this.#self) return [drop(from, 'not-a-member')]
      const receiver = this.#receiver(from, nowMs)
      const effects =
        receiver.presence === 'early' ? receiver.wait(message) : await this.#service(from, message, nowMs)
      return this.#settled(receiver, effects)
    })
  }

  /** Receives the payload of a broadcast frame, and the sender that the room names. Never rejects. */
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
      if (receiver === undefined || receiver.presence === 'early') return [drop(from, 'not-a-member')]
      return this.#settled(receiver, await receiver.frame(frame, nowMs))
    })
  }

  /** Erases old keys, and ends expired waits. Call this at `wakeAtMs`. */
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

  /** Later calls have no effects. Keys are erased after the calls in progress. */
  close(): void {
    this.#closed = true
    this.#calls = this.#calls.then(() => {
      this.#sender.erase()
      for (const receiver of this.#members.values()) receiver.erase()
      this.#members.clear()
      this.#waking.clear()
    })
  }

  #queue(call: () => Promise<Effects>): Promise<Effects> {
    const answer = this.#calls.then(() => (this.#closed ? [] : call()))
    this.#calls = answer.catch(() => undefined)
    return answer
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
    return [this.#sender.wanted(from, nowMs) ?? drop(from, 'unwanted')]
  }

  #settled(receiver: BroadcastReceiver, effects: Effects): Effects {
    if (receiver.wakeAtMs === undefined) this.#waking.delete(receiver)
    else this.#waking.add(receiver)
    return effects
  }
}

/** Returns the `tag` of the room that a service message is for. Undefined if it is no message of broadcasts. */
export function roomOfService(bytes: Uint8Array): string | undefined {
  const tag = serviceTag(bytes)
  return tag === undefined ? undefined : toBase64url(tag)
}

function drop(from: string, reason: BroadcastDrop): BroadcastEffect {
  return { kind: 'drop', from, reason }
}
