// The swarms that one tracker object holds. This class counts their members and chooses who
// receives each offer and answer. A member's socket may be in another object.
//
// A swarm is the set of WebTorrent clients that have announced the same info hash. A seeder is a
// member that has the complete torrent.

import { firstIndex } from '../../../core/base/containers/collections.ts'
import { type Random, randomU32 } from '../../../core/base/machine-interface.ts'
import { TRACKER_WARM_UP } from './limits.ts'
import type { Announce } from './requests.ts'

/**
 * How often clients are asked to announce. Each announce wakes the object, so a longer interval is
 * cheaper.
 */
const TRACKER_INTERVAL_SECONDS = 30
/** Maximum number of sockets that receive an answer when several sockets claim the same peer id. */
export const TRACKER_RECEIVERS_MAX = 4

/** Identifies a socket across all tracker objects of a network. */
export type SocketId = string

/** What the object with a client's socket asks of the object that holds the swarm. */
export type SwarmRequest =
  | SwarmAnnounce
  /** `answer` is the frame that the other member receives. */
  | {
      readonly kind: 'answer'
      readonly hash: string
      readonly toPeerId: string
      readonly answer: string
    }
  /** `stop` comes from the client, and gets a reply. `leave` means that its socket has closed. */
  | { readonly kind: 'stop' | 'leave'; readonly hash: string }

interface SwarmAnnounce {
  readonly kind: 'announce'
  readonly hash: string
  readonly membership: Membership
  /** The frames for other members, one for each. */
  readonly offers: readonly string[]
  /** The position, among the other members, of the first one that gets an offer. */
  readonly cursor: number
}

/** The numbers of seeders and of other members, under the names that the protocol gives them. */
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

  join(hash: string, socket: SocketId, membership: Membership): Swarm {
    const swarm = this.#swarms.get(hash) ?? new Swarm()
    this.#swarms.set(hash, swarm)
    swarm.set(socket, membership)
    return swarm
  }

  counts(hash: string): SwarmCounts {
    const { size = 0, seeders = 0 } = this.#swarms.get(hash) ?? {}
    return { complete: seeders, incomplete: size - seeders }
  }

  receive(from: SocketId, request: SwarmRequest): void {
    switch (request.kind) {
      case 'announce':
        return this.#announce(from, request)

      case 'answer':
        for (const to of this.#swarms.get(request.hash)?.findSockets(request.toPeerId) ?? []) {
          this.#send(to, request.answer)
        }
        return

      case 'stop':
        this.#leave(from, request.hash)
        return this.#send(from, this.#buildReply(request.hash, TRACKER_INTERVAL_SECONDS))

      case 'leave':
        return this.#leave(from, request.hash)
    }
  }

  /** Adds or updates the member, replies with the swarm's size, and passes its offers on. */
  #announce(from: SocketId, request: SwarmAnnounce): void {
    const { hash, membership, offers, cursor } = request
    const swarm = this.join(hash, from, membership)
    const receivers = swarm.chooseOtherMembers(from, cursor, offers.length)

    // A member's first few announces have an interval of their own.
    const interval = isWarmingUp(membership)
      ? TRACKER_WARM_UP.intervalSeconds
      : TRACKER_INTERVAL_SECONDS
    this.#send(from, this.#buildReply(hash, interval))

    for (let index = 0; index < receivers.length; index++) {
      this.#send(receivers[index] as SocketId, offers[index] as string)
    }
  }

  #leave(socket: SocketId, hash: string): void {
    const swarm = this.#swarms.get(hash)
    swarm?.delete(socket)

    if (swarm?.size === 0) {
      this.#swarms.delete(hash)
    }
  }

  #buildReply(hash: string, interval: number): string {
    const { complete, incomplete } = this.counts(hash)
    return JSON.stringify({ action: 'announce', info_hash: hash, interval, complete, incomplete })
  }
}

interface SwarmMember {
  readonly socket: SocketId
  membership: Membership
}

/** The members of one swarm, indexed so that announces stay fast in a swarm of any size. */
class Swarm {
  #seeders = 0
  /** Sorted by socket, so that offers go round the members in the same order after hibernation. */
  readonly #members: SwarmMember[] = []
  readonly #byPeerId = new Map<string, readonly SwarmMember[]>()

  get size(): number {
    return this.#members.length
  }

  get seeders(): number {
    return this.#seeders
  }

  set(socket: SocketId, membership: Membership): void {
    const existing = this.#members[this.#indexOf(socket)]

    // A socket that keeps its peer id is updated in place. Otherwise, both indexes must change.
    if (existing?.socket === socket && existing.membership.peerId === membership.peerId) {
      if (existing.membership.isSeeder) {
        this.#seeders--
      }

      existing.membership = membership
    } else {
      this.delete(socket)

      const member = { socket, membership }
      const withSameId = this.#byPeerId.get(membership.peerId) ?? []
      this.#members.splice(this.#indexOf(socket), 0, member)
      this.#byPeerId.set(membership.peerId, [...withSameId, member])
    }

    if (membership.isSeeder) {
      this.#seeders++
    }
  }

  delete(socket: SocketId): void {
    const index = this.#indexOf(socket)
    const member = this.#members[index]
    if (member?.socket !== socket) {
      return
    }

    const { peerId, isSeeder } = member.membership
    this.#members.splice(index, 1)

    if (isSeeder) {
      this.#seeders--
    }

    const remaining = this.#byPeerId.get(peerId)?.filter((other) => other !== member) ?? []
    if (remaining.length > 0) {
      this.#byPeerId.set(peerId, remaining)
    } else {
      this.#byPeerId.delete(peerId)
    }
  }

  /** Returns up to `count` other members in turn, after skipping `cursor` of them. */
  chooseOtherMembers(socket: SocketId, cursor: number, count: number): readonly SocketId[] {
    const ownIndex = this.#indexOf(socket)
    const otherCount = this.size - 1
    const chosen: SocketId[] = []

    for (let step = 0; step < Math.min(count, otherCount); step++) {
      // The cursor counts from the member after this one, and wraps around before reaching it.
      const offset = 1 + ((cursor + step) % otherCount)
      const member = this.#members[(ownIndex + offset) % this.size] as SwarmMember
      chosen.push(member.socket)
    }

    return chosen
  }

  /**
   * Returns up to `TRACKER_RECEIVERS_MAX` sockets that use a peer id, oldest first. Several sockets
   * can share an id, because a client may reconnect before its old socket closes.
   */
  findSockets(peerId: string): readonly SocketId[] {
    return (this.#byPeerId.get(peerId) ?? [])
      .toSorted((a, b) => a.membership.sinceMs - b.membership.sinceMs)
      .slice(0, TRACKER_RECEIVERS_MAX)
      .map(({ socket }) => socket)
  }

  /** Returns the socket's index in the sorted list, or the index at which it would be inserted. */
  #indexOf(socket: SocketId): number {
    return firstIndex(this.size, (index) => (this.#members[index] as SwarmMember).socket >= socket)
  }
}

// ---- one socket in one swarm --------------------------------------------------------------------
//
// What the tracker remembers about one socket in one swarm, and how an announce changes that. The
// tracker's Durable Object saves each membership with its socket, so that it survives hibernation.
//
// An announce's offers go to consecutive members of the swarm, beginning at a *cursor* that wraps
// around the list of members. During a client's first announces (its *warm-up*), the cursor
// advances by the number of offers. A client that sends one offer each time therefore reaches
// members 7, 8, 9 and so on, and none of them twice. After the warm-up, the cursor is random, so
// that most announces leave nothing to save.

/** A cursor starts well below 2^30, so that V8 can store it as a small integer while it grows. */
const RANDOM_CURSOR_BITS = 28

export interface Membership {
  readonly peerId: string
  /** When this peer id first announced. Used to order sockets that claim the same id. */
  readonly sinceMs: number
  readonly isSeeder: boolean
  /** The number of announces that we have saved. It tells us when the warm-up is over. */
  readonly announces: number
  /** The cursor of the last announce that we saved. */
  readonly cursor: number
}

interface MembershipUpdate {
  readonly membership: Membership
  /** False if the membership is the same as before. */
  readonly mustSave: boolean
  /** Where the offers of this announce begin. */
  readonly cursor: number
}

function isWarmingUp({ announces }: Membership): boolean {
  return announces < TRACKER_WARM_UP.announces
}

/** `previous` is undefined if the socket is new to the swarm. */
export function updateMembership(
  previous: Membership | undefined,
  { peerId, isSeeder, offers }: Announce,
  nowMs: number,
  random: Random,
): MembershipUpdate {
  const randomCursor = randomU32(random) >>> (32 - RANDOM_CURSOR_BITS)

  const isSamePeer = previous?.peerId === peerId
  if (isSamePeer && previous.isSeeder === isSeeder && !isWarmingUp(previous)) {
    return { membership: previous, mustSave: false, cursor: randomCursor }
  }

  const cursor = (previous?.cursor ?? randomCursor) + offers.length
  const membership = {
    peerId,
    sinceMs: isSamePeer ? previous.sinceMs : nowMs,
    isSeeder,
    announces: (previous?.announces ?? 0) + 1,
    cursor,
  }

  return { membership, mustSave: true, cursor }
}
