// A room where nodes of the mesh meet, with the members that this node has seen in it.

import { compareDistance } from '../../shard-name.ts'
import { DISCOVERY_MEMBERS_MAX, DISCOVERY_NEWCOMER_MS } from './limits.ts'
import { livesIn } from './room-names.ts'
import type { Bits, DiscoveryMember } from './types.ts'

export class RoomView {
  readonly bits: Bits
  readonly #self: Uint8Array
  /** True if this node has tried to connect to a member. */
  hasTriedMember = false
  readonly #members = new Map<string, { readonly member: DiscoveryMember; readonly seenAtMs: number }>()
  /** Cached until a member joins or leaves. There are about a hundred, and every input needs them. */
  #residents: readonly DiscoveryMember[] | undefined
  #nearest: readonly DiscoveryMember[] | undefined
  #enteredAtMs: number | undefined
  #lastSeenAtMs = 0

  constructor(bits: Bits, self: Uint8Array) {
    this.bits = bits
    this.#self = self
  }

  get isIn(): boolean {
    return this.#enteredAtMs !== undefined
  }

  get enteredAtMs(): number | undefined {
    return this.#enteredAtMs
  }

  get members(): readonly DiscoveryMember[] {
    return [...this.#members.values()].map(({ member }) => member)
  }

  /** Members whose node ids begin with the bits of this room. The others are visitors. */
  get residents(): readonly DiscoveryMember[] {
    this.#residents ??= this.members.filter(({ node }) => livesIn(this.bits, node))
    return this.#residents
  }

  /** The residents, nearest to this node first. */
  get nearest(): readonly DiscoveryMember[] {
    this.#nearest ??= this.residents.toSorted((a, b) => compareDistance(a.node, b.node, this.#self))
    return this.#nearest
  }

  markEntered(nowMs: number): void {
    this.#enteredAtMs = nowMs
  }

  setMember(member: DiscoveryMember, nowMs: number): void {
    const known = this.#members.get(member.peer)
    if (known === undefined && this.#members.size >= DISCOVERY_MEMBERS_MAX) return
    this.#members.set(member.peer, { member, seenAtMs: known?.seenAtMs ?? nowMs })
    this.#lastSeenAtMs = nowMs
    this.#clearCache()
  }

  removeMember(peer: string): void {
    if (this.#members.delete(peer)) this.#clearCache()
  }

  /** True if this node should connect to the peer now. Of two nodes, the newcomer connects first. The other waits. */
  shouldConnect(peer: string, nowMs: number): boolean {
    const seenAtMs = this.#members.get(peer)?.seenAtMs
    if (seenAtMs === undefined || this.#enteredAtMs === undefined) return false
    return seenAtMs <= this.#enteredAtMs || nowMs >= seenAtMs + DISCOVERY_NEWCOMER_MS
  }

  #clearCache(): void {
    this.#residents = undefined
    this.#nearest = undefined
  }

  hasNewcomers(nowMs: number): boolean {
    return nowMs < this.#lastSeenAtMs + DISCOVERY_NEWCOMER_MS
  }
}
