// Manages this client's links on private routes. *Hops* are the peers that forward private
// messages, and a client may be a sender, a hop, or both.
//
// Each hop has a room that the application does not see. Whoever needs a link to the hop joins that
// room: the senders that have chosen it, and the hops that come before it on a route. Links are
// direct where possible, and fall back on the room's relay.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { encodeRouteFrame, type RouteFrame } from '../../../protocol/experimental/private/frames.ts'
import { type Endpoint, type FeatureHost, getLinks, type Meeting, meet } from '../../host/index.ts'

interface HopRoom {
  readonly room: Meeting
  /**
   * The hop's endpoint. We remember it because a direct link to the hop keeps working when the
   * room's socket is lost.
   */
  readonly endpoint?: Endpoint
  /** True while we have lost the room's socket, and so cannot tell who is in the room. */
  readonly isInterrupted: boolean
}

export class HopLinks {
  readonly #host: FeatureHost
  readonly #closed: AbortSignal
  /** The rooms that we are in, by the id of their hop. */
  readonly #rooms = new Map<PeerId, HopRoom>()
  readonly #wantedRooms = { sender: [] as readonly PeerId[], hop: [] as readonly PeerId[] }
  readonly #hopLeftHandlers: ((hop: PeerId) => void)[] = []

  constructor(host: FeatureHost, closed: AbortSignal) {
    this.#host = host
    this.#closed = closed
    closed.addEventListener('abort', () => this.#leaveAllExcept([]))

    // Keep our links to the wanted hops open. A hop never closes a link for being unused, because
    // it cannot tell who still needs it while the edge is down. It leaves that to the other side.
    const release = getLinks(host).holdWhile(({ id }) => this.#rooms.has(id) || this.#isHop)
    closed.addEventListener('abort', release)
  }

  /** Only a hop is in the room that bears its own id. */
  get #isHop(): boolean {
    return this.#rooms.has(this.#host.self.id)
  }

  /** Links to the hops that we use as a sender. Calling it again repairs any broken links. */
  linkAsSender(hops: readonly PeerId[]): void {
    this.#setWantedRooms('sender', hops)
  }

  /**
   * Opens our own room to others, and links to the hops that we forward to, or repairs the links.
   */
  linkAsHop(nextHops: readonly PeerId[]): void {
    this.#setWantedRooms('hop', [this.#host.self.id, ...nextHops])
  }

  unlinkAsHop(): void {
    this.#setWantedRooms('hop', [])
  }

  #setWantedRooms(role: 'sender' | 'hop', hops: readonly PeerId[]): void {
    if (this.#closed.aborted) {
      return
    }

    this.#wantedRooms[role] = hops
    this.#leaveAllExcept([...this.#wantedRooms.sender, ...this.#wantedRooms.hop])

    for (const hop of hops) {
      if (!this.#rooms.has(hop)) {
        this.#join(hop)
      }

      this.#connect(hop)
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

    // The recipient is either a hop whose room we have joined, or a member of our own room. If it
    // is in neither, we pass its bare id, as a link to it may have outlived the room's socket.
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

  #connect(hop: PeerId): void {
    const hopRoom = this.#rooms.get(hop)
    if (hopRoom?.endpoint !== undefined) {
      hopRoom.room.connect(hopRoom.endpoint)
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

  #join(hop: PeerId): void {
    const isOwnRoom = hop === this.#host.self.id
    const room = meet(this.#host, `waypost/private/${hop}`, {
      keepsLinks: true,
      // This is called for each member that appears, so it is also where we learn the hop's
      // endpoint.
      accept: async (member) => {
        const isTheHop = !isOwnRoom && member.id === hop
        if (isTheHop) {
          this.#updateRoom(hop, { endpoint: member })
        }

        // In our own room we link to everyone. In another hop's room, only to that hop.
        return isOwnRoom || isTheHop
      },
      joined: () => this.#connect(hop),
      interrupted: (isInterrupted) => this.#updateRoom(hop, { isInterrupted }),
      memberLeft: (member) => this.#onMemberLeft(hop, member),
      closed: () => this.#rooms.delete(hop),
    })

    this.#rooms.set(hop, { room, isInterrupted: false })
  }

  #updateRoom(hop: PeerId, changes: Partial<HopRoom>): void {
    const hopRoom = this.#rooms.get(hop)
    if (hopRoom !== undefined) {
      this.#rooms.set(hop, { ...hopRoom, ...changes })
    }
  }

  #onMemberLeft(hop: PeerId, member: Endpoint): void {
    const { endpoint, isInterrupted } = this.#rooms.get(hop) ?? {}

    // If our own socket is down, the edge may have lost everyone's, while the hop is still running.
    if (member.connectionId === endpoint?.connectionId && !isInterrupted) {
      for (const handler of this.#hopLeftHandlers) {
        handler(hop)
      }
    }
  }
}
