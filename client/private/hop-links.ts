// Manages the links between users and hops. Each hop has a hidden room, which is joined by its
// users and by the hops of the previous layer. Links are direct where possible, and fall back on
// the room's relay.
//
// *Hops* are the peers that forward private messages, and *users* are the peers that send and
// receive them. A route has one hop from each of three layers: entry, middle and delivery. A client
// can have both roles, so user.ts and hop.ts each call `setWantedHops`.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { encodeRouteFrame, type RouteFrame } from '../../protocol/private/frames.ts'
import { type Endpoint, type FeatureHost, type Meeting, meet } from '../core/index.ts'
import { getLinks } from '../core/internals.ts'

interface HopRoom {
  readonly room: Meeting
  /**
   * The hop's endpoint. We remember it because a direct link to the hop keeps working when the
   * room's socket is lost.
   */
  endpoint?: Endpoint
  /** True while we have lost the room's socket, and so cannot tell who is in the room. */
  isInterrupted: boolean
}

export class HopLinks {
  readonly #host: FeatureHost
  readonly #closed: AbortSignal
  readonly #rooms = new Map<PeerId, HopRoom>()
  readonly #hopsByRole = { user: [] as readonly PeerId[], hop: [] as readonly PeerId[] }
  readonly #hopLeftHandlers: ((hop: PeerId) => void)[] = []

  constructor(host: FeatureHost, closed: AbortSignal) {
    this.#host = host
    this.#closed = closed
    closed.addEventListener('abort', () => this.#leaveAllExcept([]))

    // Keep our links to the wanted hops open. If we are a hop ourselves, keep all links open: while
    // the edge is down we cannot tell which peers are our users, so we let them close their links.
    const release = getLinks(host).holdWhile(
      ({ id }) => this.#rooms.has(id) || this.#rooms.has(host.self.id),
    )
    closed.addEventListener('abort', release)
  }

  /**
   * Sets the hops that this client needs to reach in one of its roles. Each call also repairs any
   * broken links to them.
   */
  setWantedHops(role: 'user' | 'hop', hops: readonly PeerId[]): void {
    if (this.#closed.aborted) {
      return
    }

    this.#hopsByRole[role] = hops
    this.#leaveAllExcept([...this.#hopsByRole.user, ...this.#hopsByRole.hop])

    for (const hop of hops) {
      this.#connect(this.#rooms.get(hop) ?? this.#join(hop))
    }
  }

  /** Calls the handler when a hop has left its room. */
  onHopLeft(handler: (hop: PeerId) => void): void {
    this.#hopLeftHandlers.push(handler)
  }

  canReach(hop: PeerId): boolean {
    const endpoint = this.#rooms.get(hop)?.endpoint
    return endpoint !== undefined && getLinks(this.#host).find(endpoint)?.isReachable === true
  }

  isInterrupted(hop: PeerId): boolean {
    return this.#rooms.get(hop)?.isInterrupted === true
  }

  /**
   * Sends a frame without retrying. Hops forward on a fixed schedule of *ticks*, so a frame that we
   * sent again would arrive too late.
   */
  send(to: PeerId, frame: RouteFrame): void {
    if (this.#closed.aborted) {
      return
    }

    // The recipient is either a hop whose room we have joined, or a member of our own hop's room.
    const ownRoom = this.#rooms.get(this.#host.self.id)?.room
    const endpoint = this.#rooms.get(to)?.endpoint ?? ownRoom?.findEndpoint(to)

    this.#host.peers
      .send(endpoint ?? to, encodeRouteFrame(frame), { priority: 'high' })
      .catch((error: unknown) => this.#onSendFailed(error))
  }

  #onSendFailed(error: unknown): void {
    // It is normal to send to a hop before its link is up, or to a user that has just left.
    const isUnreachable = error instanceof WaypostError && error.code === 'peer-unreachable'
    if (!isUnreachable) {
      this.#host.report.failure('sending a frame')(error)
    }
  }

  #connect({ room, endpoint }: HopRoom): void {
    if (endpoint !== undefined) {
      room.connect(endpoint)
    }
  }

  #leaveAllExcept(wanted: readonly PeerId[]): void {
    const links = getLinks(this.#host)
    for (const [hop, { room, endpoint }] of this.#rooms) {
      if (wanted.includes(hop)) {
        continue
      }

      room.leave()
      this.#rooms.delete(hop)

      if (endpoint !== undefined) {
        links.close(endpoint)
      }
    }
  }

  #join(hop: PeerId): HopRoom {
    const isOwn = hop === this.#host.self.id
    const room = meet(this.#host, `waypost/private/${hop}`, {
      keepsLinks: true,
      // In our own hop's room we link to everyone. In another hop's room, only to that hop.
      accept: async (member) => {
        if (!isOwn && member.id === hop) {
          hopRoom.endpoint = member
        }

        return isOwn || member.id === hop
      },
      joined: () => this.#connect(hopRoom),
      interrupted: (isInterrupted) => {
        hopRoom.isInterrupted = isInterrupted
      },
      memberLeft: ({ connectionId }) => {
        if (connectionId === hopRoom.endpoint?.connectionId && !hopRoom.isInterrupted) {
          for (const handler of this.#hopLeftHandlers) {
            handler(hop)
          }
        }
      },
      closed: () => void this.#rooms.delete(hop),
    })

    const hopRoom: HopRoom = { room, isInterrupted: false }
    this.#rooms.set(hop, hopRoom)
    return hopRoom
  }
}
