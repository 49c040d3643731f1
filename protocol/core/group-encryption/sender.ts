// Sends our broadcasts: encrypts them, replaces keys, and remembers which members have them.

import type { Suite } from '../crypto/suite.ts'
import { wipe } from '../session/handshake/key-schedule.ts'
import { associatedData, writeFrame, writeService } from './layout.ts'
import { BROADCAST_ANSWER_AGAIN_MS, BROADCAST_GENERATION_MAX, BROADCAST_GENERATION_MS } from './limits.ts'
import { pad } from './padding.ts'
import { SenderChain } from './sender-chain.ts'
import type { BroadcastEffect } from './types.ts'

export interface Place {
  readonly suite: Suite
  readonly tag: Uint8Array
}

export class BroadcastSender {
  readonly #place: Place
  readonly #self: Uint8Array
  /** For each member, the earliest time at which we answer its next key request. */
  readonly #members = new Map<string, number>()
  #chain: SenderChain | undefined
  /** The members to which we gave the key of the current generation. */
  readonly #given = new Set<string>()

  constructor(place: Place, self: Uint8Array) {
    this.#place = place
    this.#self = self
  }

  arrived(member: string): void {
    if (!this.#members.has(member)) this.#members.set(member, Number.NEGATIVE_INFINITY)
  }

  departed(member: string): void {
    this.#members.delete(member)
    if (this.#given.has(member)) this.#end()
  }

  async broadcast(data: Uint8Array, nowMs: number): Promise<readonly BroadcastEffect[]> {
    if (this.#members.size === 0) return []
    const chain = this.#generation(nowMs)
    const keys = [...this.#members.keys()].filter((member) => !this.#given.has(member))
    const effects: BroadcastEffect[] = keys.map((member) => this.#give(member, chain))
    const position = chain.position
    const aad = associatedData(this.#place.tag, this.#self, position)
    const sealed = await chain.seal(aad, pad(data))
    return [...effects, { kind: 'toRoom', payload: writeFrame(position, sealed) }]
  }

  /**
   * Answers a key request with our current position, even if we gave the member a key before: it may have lost its state since. Returns
   * undefined if it must not get a key now.
   */
  wanted(member: string, nowMs: number): BroadcastEffect | undefined {
    const answerAtMs = this.#members.get(member)
    if (this.#chain === undefined || answerAtMs === undefined || nowMs < answerAtMs) return undefined
    this.#members.set(member, nowMs + BROADCAST_ANSWER_AGAIN_MS)
    return this.#give(member, this.#chain)
  }

  erase(): void {
    this.#end()
    this.#members.clear()
  }

  #generation(nowMs: number): SenderChain {
    const { sinceMs = 0, position } = this.#chain ?? {}
    const old = nowMs - sinceMs >= BROADCAST_GENERATION_MS
    if (position !== undefined && (old || position.counter >= BROADCAST_GENERATION_MAX)) this.#end()
    this.#chain ??= new SenderChain(this.#place.suite, nowMs)
    return this.#chain
  }

  #end(): void {
    this.#chain?.erase()
    this.#chain = undefined
    this.#given.clear()
  }

  #give(member: string, chain: SenderChain): BroadcastEffect {
    const { position, key } = chain
    this.#given.add(member)
    const bytes = writeService(this.#place.tag, 'key', position, key)
    wipe(key)
    return { kind: 'toMember', member, bytes }
  }
}
