// The swarms that one tracker object holds. This class counts their members and chooses who
// receives each offer and answer. A member's socket may be in another object.

import { firstIndex } from '../../core/base/binary-search.ts'
import { TRACKER_WARM_UP } from './limits.ts'
import type { Membership, SwarmRequest } from './requests.ts'

/**
 * How often clients are asked to announce. Each announce wakes the object, so a longer interval is
 * cheaper.
 */
const TRACKER_INTERVAL_SECONDS = 30
/** Maximum number of sockets that receive an answer when several sockets claim the same peer id. */
export const TRACKER_RECEIVERS_MAX = 4

/** Identifies a socket across all tracker objects of a network. */
export type SocketId = string

export interface SwarmCounts {
  readonly complete: number
  readonly incomplete: number
}

export class Swarms {
  readonly #swarms = new Map<string, Swarm>()
  readonly #send: (to: SocketId, frame: string) => void

  constructor(send: (to: SocketId, frame: string) => void) {
    this.#send = send
  }

  get size(): number {
    return this.#swarms.size
  }

  join(hash: string, socket: SocketId, membership: Membership): Swarm {
    const swarm = this.#swarms.get(hash) ?? new Swarm()
    if (swarm.size === 0) {
      this.#swarms.set(hash, swarm)
    }

    swarm.set(socket, membership)
    return swarm
  }

  counts(hash: string): SwarmCounts {
    const { size = 0, seeders = 0 } = this.#swarms.get(hash) ?? {}
    return { complete: seeders, incomplete: size - seeders }
  }

  receive(from: SocketId, request: SwarmRequest): void {
    const { hash } = request
    const swarm = this.#swarms.get(hash)

    if (request.kind === 'announce') {
      const { membership, offers, cursor } = request
      const receivers = this.join(hash, from, membership).others(from, cursor, offers.length)
      const isNew = membership.announces < TRACKER_WARM_UP.announces
      this.#send(
        from,
        this.#reply(hash, isNew ? TRACKER_WARM_UP.intervalSeconds : TRACKER_INTERVAL_SECONDS),
      )

      for (let at = 0; at < receivers.length; at++) {
        this.#send(receivers[at] as SocketId, offers[at] as string)
      }
    } else if (request.kind === 'answer') {
      for (const to of swarm?.withPeerId(request.toPeerId) ?? []) {
        this.#send(to, request.answer)
      }
    } else {
      swarm?.delete(from)

      if (swarm?.size === 0) {
        this.#swarms.delete(hash)
      }

      if (request.kind === 'stop') {
        this.#send(from, this.#reply(hash, TRACKER_INTERVAL_SECONDS))
      }
    }
  }

  #reply(hash: string, interval: number): string {
    const { complete, incomplete } = this.counts(hash)
    return JSON.stringify({ action: 'announce', info_hash: hash, interval, complete, incomplete })
  }
}

interface Member {
  readonly socket: SocketId
  membership: Membership
}

/** The members of one swarm, indexed so that announces stay fast in a swarm of any size. */
class Swarm {
  seeders = 0
  /** Sorted by socket, so that the rotation has the same order after hibernation. */
  readonly #members: Member[] = []
  readonly #byPeerId = new Map<string, readonly Member[]>()

  get size(): number {
    return this.#members.length
  }

  set(socket: SocketId, membership: Membership): void {
    const known = this.#members[this.#indexOf(socket)]
    if (known?.socket === socket && known.membership.peerId === membership.peerId) {
      this.seeders -= Number(known.membership.isSeeder)
      known.membership = membership
    } else {
      this.delete(socket)
      const member = { socket, membership }
      this.#members.splice(this.#indexOf(socket), 0, member)
      this.#byPeerId.set(membership.peerId, [
        ...(this.#byPeerId.get(membership.peerId) ?? []),
        member,
      ])
    }

    this.seeders += Number(membership.isSeeder)
  }

  delete(socket: SocketId): void {
    const at = this.#indexOf(socket)
    const member = this.#members[at]
    if (member?.socket !== socket) {
      return
    }

    const { peerId, isSeeder } = member.membership
    this.#members.splice(at, 1)
    this.seeders -= Number(isSeeder)

    const left = this.#byPeerId.get(peerId)?.filter((other) => other !== member) ?? []
    if (left.length > 0) {
      this.#byPeerId.set(peerId, left)
    } else {
      this.#byPeerId.delete(peerId)
    }
  }

  /** Returns up to `count` other members, beginning at the cursor. */
  others(socket: SocketId, cursor: number, count: number): readonly SocketId[] {
    const own = this.#indexOf(socket)
    const others = this.size - 1
    const chosen: SocketId[] = []

    for (let step = 0; step < Math.min(count, others); step++) {
      chosen.push(
        (this.#members[(own + 1 + ((cursor + step) % others)) % this.size] as Member).socket,
      )
    }

    return chosen
  }

  /**
   * Returns up to `TRACKER_RECEIVERS_MAX` sockets that use a peer id, oldest first. Several sockets
   * can share an id, because a client may reconnect before its old socket closes.
   */
  withPeerId(peerId: string): readonly SocketId[] {
    return (this.#byPeerId.get(peerId) ?? [])
      .toSorted((a, b) => a.membership.sinceMs - b.membership.sinceMs)
      .slice(0, TRACKER_RECEIVERS_MAX)
      .map(({ socket }) => socket)
  }

  /** Returns the socket's index in the sorted list, or the index at which it would be inserted. */
  #indexOf(socket: SocketId): number {
    return firstIndex(this.size, (index) => (this.#members[index] as Member).socket >= socket)
  }
}
