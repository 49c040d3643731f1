// Receives the broadcasts of one member: finds the key of each frame, lets frames wait for missing keys, and asks for them.
// Every frame ends in exactly one `deliver` or `drop` effect, at the latest after `BROADCAST_HELD_MS`.

import { equalBytes, utf8 } from '../base/bytes.ts'
import { wipe } from '../session/handshake/key-schedule.ts'
import type { BroadcastDrop } from './drops.ts'
import { type BufferBudget, FrameBuffer } from './frame-buffer.ts'
import { Generations } from './generations.ts'
import {
  associatedData,
  type Position,
  type SealedFrame,
  type ServiceMessage,
  writeService,
} from './layout.ts'
import {
  BROADCAST_ASK_AGAIN_MS,
  BROADCAST_DEPARTED_MS,
  BROADCAST_EARLY_MS,
  BROADCAST_HELD_MAX,
  BROADCAST_HELD_MS,
} from './limits.ts'
import { unpad } from './padding.ts'
import { ReceiverChain } from './receiver-chain.ts'
import type { Place } from './sender.ts'
import type { BroadcastEffect } from './types.ts'

type Effects = readonly BroadcastEffect[]

/**
 * `early`: messages arrive over the link before the room shows the member. `gone`: the member left,
 * and its link may still deliver messages.
 */
type Presence =
  | { readonly is: 'here' }
  | { readonly is: 'early'; readonly untilMs: number; readonly service: ServiceMessage[] }
  | { readonly is: 'gone'; readonly untilMs: number }

interface Asking {
  readonly position: Position
  readonly atMs: number
}

export class BroadcastReceiver {
  readonly #place: Place
  readonly from: string
  readonly #id: Uint8Array
  readonly #budget: BufferBudget
  readonly #generations = new Generations()
  readonly #held: FrameBuffer
  #presence: Presence
  #asking: Asking | undefined
  #askedAtMs = Number.NEGATIVE_INFINITY

  /** Messages wait until the member arrives. */
  constructor(place: Place, from: string, budget: BufferBudget, nowMs: number) {
    this.#place = place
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
    const times = [untilMs, this.#generations.wakeAtMs, this.#held.wakeAtMs, this.#asking?.atMs]
    const set = times.filter((time) => time !== undefined)
    return set.length === 0 ? undefined : Math.min(...set)
  }

  /** Returns the messages that waited. */
  arrived(): readonly ServiceMessage[] {
    const waited = this.#waited()
    this.#presence = { is: 'here' }
    return waited
  }

  departed(nowMs: number): void {
    if (this.#presence.is === 'here') this.#presence = { is: 'gone', untilMs: nowMs + BROADCAST_DEPARTED_MS }
  }

  /** Keeps a message until the room shows the member. */
  wait(message: ServiceMessage): Effects {
    if (this.#presence.is !== 'early') return []
    const { service } = this.#presence
    if (service.length >= BROADCAST_HELD_MAX || !this.#budget.take(message.body.length))
      return [this.#drop('too-much-held')]
    service.push(message)
    return []
  }

  /** Takes over the key. */
  async key({ id, counter, body }: ServiceMessage, nowMs: number): Promise<Effects> {
    const known = this.#generations.chain(id)
    if (known?.leap(counter, body)) return []
    if (known !== undefined || this.#generations.hasErased(id)) {
      wipe(body)
      return [this.#drop(known === undefined ? 'key-erased' : 'key-known')]
    }
    this.#generations.add(new ReceiverChain(this.#place.suite, { id, counter }, body), nowMs)
    if (this.#asking !== undefined && equalBytes(this.#asking.position.id, id)) this.#asking = undefined
    const effects: BroadcastEffect[] = []
    for (const frame of this.#held.release(id)) effects.push(...(await this.frame(frame, nowMs)))
    return effects
  }

  async frame(frame: SealedFrame, nowMs: number): Promise<Effects> {
    const chain = this.#generations.chain(frame.id)
    if (chain === undefined) return this.#hold(frame, nowMs)
    const opened = await chain.open(associatedData(this.#place.tag, this.#id, frame), frame)
    if (typeof opened === 'string') {
      if (opened === 'too-far') this.#askFor(frame, nowMs)
      return [this.#drop(opened)]
    }
    this.#generations.eraseBefore(chain)
    const data = unpad(opened)
    return [data === undefined ? this.#drop('malformed') : { kind: 'deliver', from: this.from, data }]
  }

  wake(nowMs: number): Effects {
    this.#generations.eraseExpired(nowMs)
    const effects: BroadcastEffect[] = []
    for (let expired = this.#held.expire(nowMs); expired > 0; expired--) effects.push(this.#drop('no-key'))
    const asking = this.#asking
    if (asking !== undefined && asking.atMs <= nowMs) effects.push(...this.#ask(asking, nowMs))
    if (this.isOver(nowMs)) effects.push(...this.#end())
    return effects
  }

  /** Returns true if the member can be forgotten. */
  isOver(nowMs: number): boolean {
    return this.#presence.is !== 'here' && this.#presence.untilMs <= nowMs
  }

  erase(): void {
    this.#end()
  }

  #hold(frame: SealedFrame, nowMs: number): Effects {
    if (this.#generations.hasErased(frame.id)) return [this.#drop('key-erased')]
    this.#askFor(frame, nowMs)
    return this.#held.hold(frame, nowMs) ? [] : [this.#drop('too-much-held')]
  }

  /** Remembers the newest missing key, because the sender gives only that one. */
  #askFor({ id, counter }: Position, nowMs: number): void {
    const soonest = Math.max(nowMs + BROADCAST_HELD_MS, this.#askedAtMs + BROADCAST_ASK_AGAIN_MS)
    this.#asking = { position: { id, counter }, atMs: this.#asking?.atMs ?? soonest }
  }

  #ask({ position }: Asking, nowMs: number): Effects {
    this.#asking = undefined
    const known = this.#generations.chain(position.id)
    if (this.#presence.is !== 'here' || (known !== undefined && !known.lost)) return []
    this.#askedAtMs = nowMs
    const bytes = writeService(this.#place.tag, 'want', position)
    return [{ kind: 'toMember', member: this.from, bytes }]
  }

  #end(): Effects {
    const left = Array.from({ length: this.#held.clear() }, () => this.#drop('no-key'))
    const unheard = this.#waited()
    for (const { body } of unheard) wipe(body)
    this.#generations.eraseAll()
    this.#asking = undefined
    return [...left, ...unheard.map(() => this.#drop('not-a-member'))]
  }

  #waited(): readonly ServiceMessage[] {
    if (this.#presence.is !== 'early') return []
    const messages = this.#presence.service.splice(0)
    for (const { body } of messages) this.#budget.give(body.length)
    return messages
  }

  #drop(reason: BroadcastDrop): BroadcastEffect {
    return { kind: 'drop', from: this.from, reason }
  }
}
