// The links between users and hops. Each hop has a hidden room, which its users and the hops
// before it join. A link is direct where that works. Otherwise the room relays it.

import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { JOIN_WITHIN_MS } from '../../protocol/core/room/client/limits.ts'
import { encodeRouteFrame, type RouteFrame } from '../../protocol/private/frames.ts'
import type { Endpoint, FeatureHost, SelectiveRoom } from '../core/index.ts'

interface HopRoom {
  readonly room: SelectiveRoom
  /** The hop's tab. A direct link to it outlasts the room's socket. */
  tab?: Endpoint
  isInterrupted: boolean
}

export class HopLinks {
  /** Called when a hop has left its room. */
  onGone: (hop: PeerId) => void = () => {}
  readonly #host: FeatureHost
  readonly #closed: AbortSignal
  readonly #rooms = new Map<PeerId, HopRoom>()
  readonly #wanted = { user: [] as readonly PeerId[], hop: [] as readonly PeerId[] }

  constructor(host: FeatureHost, closed: AbortSignal) {
    this.#host = host
    this.#closed = closed
    closed.addEventListener('abort', () => this.#leaveOthers([]))
  }

  /** Names the hops whose rooms one role of this client needs. Each call also repairs their links. */
  want(role: 'user' | 'hop', hops: readonly PeerId[]): void {
    if (this.#closed.aborted) return
    this.#wanted[role] = hops
    this.#leaveOthers([...this.#wanted.user, ...this.#wanted.hop])
    for (const hop of hops) this.#connect(this.#rooms.get(hop) ?? this.#join(hop))
  }

  reaches(hop: PeerId): boolean {
    const tab = this.#rooms.get(hop)?.tab
    return tab !== undefined && this.#host.links.of(tab)?.isReachable === true
  }

  isInterrupted(hop: PeerId): boolean {
    return this.#rooms.get(hop)?.isInterrupted === true
  }

  /** A frame that cannot leave now is lost. It would be too late for its tick. */
  send(to: PeerId, frame: RouteFrame): void {
    if (this.#closed.aborted) return
    const tab = this.#rooms.get(to)?.tab ?? this.#rooms.get(this.#host.self.id)?.room.tabOf(to)
    this.#host.send(tab ?? to, encodeRouteFrame(frame), { priority: 'high' }).catch(() => {})
  }

  #connect({ room, tab }: HopRoom): void {
    if (tab !== undefined) room.connect(tab)
  }

  #leaveOthers(kept: readonly PeerId[]): void {
    const { links } = this.#host
    for (const [hop, { room, tab }] of this.#rooms) {
      if (kept.includes(hop)) continue
      room.leave()
      this.#rooms.delete(hop)
      if (tab !== undefined && links.of(tab)?.isUsed === false) links.close(tab)
    }
  }

  #join(hop: PeerId): HopRoom {
    const isOwn = hop === this.#host.self.id
    const room = this.#host.links.joinRoom({
      name: `waypost/private/${hop}`,
      metadata: new Uint8Array(),
      joinTimeoutMs: JOIN_WITHIN_MS,
      keepsLinks: true,
      accept: async (member) => {
        if (!isOwn && member.id === hop) joined.tab = member
        return isOwn || member.id === hop
      },
      joined: () => this.#connect(joined),
      interrupted: (isInterrupted) => {
        joined.isInterrupted = isInterrupted
      },
      memberLeft: ({ connectionId }) => {
        if (connectionId === joined.tab?.connectionId && !joined.isInterrupted) this.onGone(hop)
      },
      closed: () => void this.#rooms.delete(hop),
    })
    const joined: HopRoom = { room, isInterrupted: false }
    this.#rooms.set(hop, joined)
    return joined
  }
}
