// The room of one group, with its roster as the topology machine needs it. A member's metadata is
// its origin, which the edge writes, and one byte of flags, which the member writes.

import { keyOf } from '../../protocol/connections/frames.ts'
import type { Member } from '../../protocol/connections/topology/types.ts'
import type { KnownMember } from '../../protocol/core/room/client/roster.ts'
import { isOwnEntry, ORIGIN_BYTES, readOrigin } from '../../protocol/core/room/origin.ts'
import {
  type Endpoint,
  type FeatureHost,
  nowMs,
  oncePerMicrotask,
  type SelectiveRoom,
} from '../core/index.ts'

export type Traits = Pick<Member, 'isCarrier' | 'isReachable' | 'isServer'>

export interface GroupOptions {
  readonly name: string
  /** Visitors connect to residents, but are no candidates themselves. */
  readonly isVisit: boolean
  readonly traits: Traits
  /** The roster or the state has changed. */
  changed(): void
}

const FLAG = { carrier: 1, reachable: 2, server: 4, visitor: 8 } as const
const JOIN_TIMEOUT_MS = 15_000

export class GroupRoom {
  readonly name: string
  state: 'joining' | 'joined' | 'interrupted' | 'closed' = 'joining'
  readonly #host: FeatureHost
  readonly #isVisit: boolean
  readonly #room: SelectiveRoom
  /** With this client's own entry, by peer. Times are those of the edge's clock. */
  readonly #members = new Map<string, Member & { readonly isVisitor: boolean }>()
  readonly #changed: () => void
  #traits: Traits
  /** How far this client's clock is ahead of the edge's. */
  #aheadMs: number | undefined

  constructor(host: FeatureHost, { name, isVisit, traits, changed }: GroupOptions) {
    this.name = name
    this.#host = host
    this.#isVisit = isVisit
    this.#traits = traits
    this.#changed = oncePerMicrotask(changed)
    this.#room = host.links.joinRoom({
      name,
      metadata: this.#flags(),
      joinTimeoutMs: JOIN_TIMEOUT_MS,
      accept: async (member) => this.#seen(member),
      joined: () => this.#become('joined'),
      interrupted: (isInterrupted) => this.#become(isInterrupted ? 'interrupted' : 'joined'),
      memberLeft: (member) => {
        if (this.#members.delete(keyOf(member))) this.#changed()
      },
      closed: () => this.#become('closed'),
    })
  }

  /** Includes this client, unless it is a visitor. */
  get residents(): readonly Member[] {
    return [...this.#members]
      .filter(([, { isVisitor }]) => !isVisitor)
      .map(([peer]) => this.member(peer) as Member)
  }

  member(peer: string): Member | undefined {
    const member = this.#members.get(peer)
    const own = peer === keyOf(this.#host.self) ? this.#traits : undefined
    return member && { ...member, ...own, joinedAtMs: member.joinedAtMs + (this.#aheadMs ?? 0) }
  }

  describe(traits: Traits): void {
    const [before] = this.#flags()
    this.#traits = traits
    if (this.#flags()[0] === before) return
    this.#room.describe(this.#flags())
    this.#changed()
  }

  connect(tab: Endpoint): void {
    this.#room.connect(tab)
  }

  leave(): void {
    this.#room.leave()
  }

  #become(state: GroupRoom['state']): void {
    this.state = state
    this.#changed()
  }

  #seen(known: KnownMember): boolean {
    const origin = readOrigin(known.metadata)
    if (origin === undefined) return false
    const { self } = this.#host
    const isOwn = isOwnEntry(known) && known.id === self.id
    const joinedAtMs = origin.joinedAtSeconds * 1_000
    if (isOwn) this.#aheadMs = Math.min(this.#aheadMs ?? Number.POSITIVE_INFINITY, nowMs() - joinedAtMs)
    const has = (flag: number) => ((known.metadata[ORIGIN_BYTES] ?? 0) & flag) !== 0
    const peer = keyOf(isOwn ? self : known)
    this.#members.set(peer, {
      peer,
      place: origin.place,
      network: origin.network,
      joinedAtMs,
      isCarrier: has(FLAG.carrier),
      isReachable: has(FLAG.reachable),
      isServer: has(FLAG.server),
      isVisitor: has(FLAG.visitor),
    })
    this.#changed()
    return !isOwn
  }

  #flags(): Uint8Array {
    const { isCarrier, isReachable, isServer } = this.#traits
    const flags = [
      isCarrier && FLAG.carrier,
      isReachable && FLAG.reachable,
      isServer && FLAG.server,
      this.#isVisit && FLAG.visitor,
    ]
    return Uint8Array.of(flags.reduce<number>((all, flag) => all | Number(flag), 0))
  }
}
