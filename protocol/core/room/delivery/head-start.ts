// Lets a room's first messages travel while the code of its outbox and inbox is still loading.
//
// It knows only the simplest case: a small room whose links carry every message in order. There it
// predicts what a new outbox and a new inbox will decide, so that the host can act at once. Both
// machines later get every input, and the host skips the effects that it has already performed.
// Whatever cannot be predicted waits for them, together with all that must follow it.

import { type Random, randomU32 } from '../../base/machine-interface.ts'
import { MIB } from '../../base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../webrtc/negotiation/limits.ts'
import type { Position } from './messages.ts'

/**
 * The host keeps delivered messages until the inbox has seen them. Beyond this size, messages wait
 * instead, so that their link's window limits them.
 */
const DELIVERED_BYTES_MAX = 4 * MIB
const MESSAGE_OVERHEAD_BYTES = 512

export class HeadStart {
  /** True once a message has been numbered or received, which the next stay has to continue. */
  hasHistory = false
  readonly #random: Random
  /** The number of our last room-wide message in each stream. */
  readonly #counts: number[] = []
  /** What `#counts` was when each member arrived. */
  readonly #members = new Map<string, readonly number[]>()
  readonly #aliases = new Map<string, number>()
  /** The number of the last room-wide message that was delivered, by sender and stream. */
  readonly #delivered = new Map<string, number | 'waiting'>()
  #deliveredBytes = 0
  #isOnline: boolean | undefined
  #canSend = true

  constructor(random: Random) {
    this.#random = random
  }

  /** Returns the alias that the outbox must use for the member. */
  added(member: string): number {
    const alias = this.#aliases.get(member) ?? randomU32(this.#random)
    this.#aliases.set(member, alias)
    this.#members.set(member, this.#members.get(member) ?? [...this.#counts])
    return alias
  }

  removed(member: string): void {
    this.#members.delete(member)
    // The outbox may keep a member that left while we were reconnecting.
    this.#canSend &&= this.#isOnline !== false
  }

  setOnline(isOnline: boolean): void {
    this.#isOnline = isOnline
  }

  /**
   * Returns the members that get the message over their links, each with its position. Without
   * `to`, the message is for everyone. Returns undefined if it must wait for the outbox.
   */
  send(stream: number, to?: string): [string, Position][] | undefined {
    const { size } = this.#members
    const needsOutbox =
      to === undefined
        ? size >= SMALL_ROOM_PEERS_MAX || (size === 0 && !this.#isOnline)
        : !this.#members.has(to)

    this.hasHistory = true
    this.#canSend &&= !needsOutbox
    if (!this.#canSend) {
      return undefined
    }

    const after = this.#counts[stream] ?? 0
    const isFirstFor = (member: string) => after === (this.#members.get(member)?.[stream] ?? 0)
    if (to !== undefined) {
      const alias = this.#aliases.get(to) as number
      return [[to, { kind: 'addressed', stream, after, isFirst: isFirstFor(to), alias }]]
    }

    const number = after + 1
    if (size > 0) {
      this.#counts[stream] = number
    }
    return [...this.#members.keys()].map((member) => [
      member,
      { kind: 'roomWide', stream, number, isFirst: isFirstFor(member) },
    ])
  }

  /** Returns true if a message from a link is next in order, and may be delivered at once. */
  receive(sender: string, position: Position, bytes: number): boolean {
    const key = `${sender} ${position.stream}`
    const previous = position.kind === 'addressed' ? position.after : position.number - 1
    const last = this.#delivered.get(key)
    const isNext = last === undefined ? position.isFirst : last === previous

    this.hasHistory = true
    this.#deliveredBytes += bytes + MESSAGE_OVERHEAD_BYTES
    if (!isNext || this.#deliveredBytes > DELIVERED_BYTES_MAX) {
      this.#delivered.set(key, 'waiting')
      return false
    }

    this.#delivered.set(key, position.kind === 'addressed' ? position.after : position.number)
    return true
  }
}
