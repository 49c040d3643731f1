// Encrypts and signs our broadcasts, rotates our key, and tracks which members have received it.

import type { Ed25519 } from '../crypto/ed25519.ts'
import { SIZES, type Suite } from '../crypto/suite.ts'
import { wipe } from '../session/handshake/key-schedule.ts'
import { associatedData, type BroadcastEffect, pad, writeFrame, writeService } from './frames.ts'
import { SenderChain } from './key-chain.ts'
import { BROADCAST_HELD_MS } from './limits.ts'

/**
 * A sender replaces its key after `BROADCAST_GENERATION_MS` or after `BROADCAST_GENERATION_MAX`
 * broadcasts, whichever comes first. That limits how long a stolen key is useful. Replacing a key
 * requires one message to every member.
 */
export const BROADCAST_GENERATION_MS = 3_600_000
export const BROADCAST_GENERATION_MAX = 2 ** 14
/**
 * Minimum interval between responses to one member's key requests. More frequent requests are
 * dropped as `unwanted`. An honest member is never refused, because a receiver always waits at
 * least `BROADCAST_HELD_MS` before it sends a request.
 */
export const KEY_RESPONSE_INTERVAL_MS = BROADCAST_HELD_MS / 2

export interface RoomContext {
  readonly suite: Suite
  readonly ed25519: Ed25519
  readonly tag: Uint8Array
}

export class BroadcastSender {
  readonly #context: RoomContext
  readonly #self: Uint8Array
  /** For each member, the earliest time at which we answer its next key request. */
  readonly #members = new Map<string, number>()
  #chain: SenderChain | undefined
  /** The members that have been sent the current key. */
  readonly #keyHolders = new Set<string>()

  constructor(context: RoomContext, self: Uint8Array) {
    this.#context = context
    this.#self = self
  }

  arrived(member: string): void {
    if (!this.#members.has(member)) this.#members.set(member, Number.NEGATIVE_INFINITY)
  }

  departed(member: string): void {
    this.#members.delete(member)
    if (this.#keyHolders.has(member)) this.#end()
  }

  async broadcast(data: Uint8Array, nowMs: number): Promise<readonly BroadcastEffect[]> {
    if (this.#members.size === 0) return []
    const chain = await this.#generation(nowMs)
    const keys = [...this.#members.keys()].filter((member) => !this.#keyHolders.has(member))
    const effects: BroadcastEffect[] = keys.map((member) => this.#sendKey(member, chain))
    const position = chain.position
    const aad = associatedData(this.#context.tag, this.#self, position)
    const sealed = await chain.seal(aad, pad(data))
    return [...effects, { kind: 'toRoom', payload: writeFrame(position, sealed) }]
  }

  /**
   * Responds to a key request with our current key and position. We respond even if the member was
   * sent a key before, because the member may have lost its state since then. Returns undefined if
   * the member must not get a key now.
   */
  respondToKeyRequest(member: string, nowMs: number): BroadcastEffect | undefined {
    const answerAtMs = this.#members.get(member)
    if (this.#chain === undefined || answerAtMs === undefined || nowMs < answerAtMs)
      return undefined
    this.#members.set(member, nowMs + KEY_RESPONSE_INTERVAL_MS)
    return this.#sendKey(member, this.#chain)
  }

  erase(): void {
    this.#end()
    this.#members.clear()
  }

  async #generation(nowMs: number): Promise<SenderChain> {
    const { suite, ed25519 } = this.#context
    const { sinceMs = 0, position } = this.#chain ?? {}
    const old = nowMs - sinceMs >= BROADCAST_GENERATION_MS
    if (position !== undefined && (old || position.counter >= BROADCAST_GENERATION_MAX)) this.#end()
    this.#chain ??= new SenderChain(
      suite,
      await ed25519.signingKey(suite.random(SIZES.signatureSeed)),
      nowMs,
    )
    return this.#chain
  }

  #end(): void {
    this.#chain?.erase()
    this.#chain = undefined
    this.#keyHolders.clear()
  }

  #sendKey(member: string, chain: SenderChain): BroadcastEffect {
    const { position, key } = chain
    this.#keyHolders.add(member)
    const bytes = writeService(this.#context.tag, 'key', position, key)
    wipe(key)
    return { kind: 'toMember', member, bytes }
  }
}
