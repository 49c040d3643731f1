// Remembers the peers that our neighbours in a mesh have introduced to us. Candidates for new links
// normally come from a room's member list. While the edge is unreachable there is none, so our
// neighbours tell us about their own neighbours instead.
//
// We have a limited number of *slots* for links, and each neighbour is the *occupant* of one.

import type { Random } from '../../core/base/machine-interface.ts'
import { pickOne } from '../../core/base/random.ts'
import type { Candidate, Occupant } from './occupant.ts'
import type { Slots } from './slots.ts'
import type { OverlayMember } from './types.ts'

export class Introductions {
  /** Knows our neighbours, and the last member list that we got from the edge. */
  readonly #slots: Slots
  readonly #random: Random
  readonly #peersByIntroducer = new WeakMap<Occupant, readonly string[]>()

  constructor(slots: Slots, random: Random) {
    this.#slots = slots
    this.#random = random
  }

  record(introducer: Occupant, peers: readonly string[]): void {
    this.#peersByIntroducer.set(introducer, peers)
  }

  /** Picks a peer, preferring those introduced by the neighbour with the highest score. */
  pick(isAvailable: (member: OverlayMember) => boolean, nowMs: number): Candidate | undefined {
    // `neighbours` returns a new array, so we may sort it.
    const bestFirst = this.#slots.neighbours.sort((a, b) => b.score(nowMs) - a.score(nowMs))

    for (const introducer of bestFirst) {
      const peers = this.#peersByIntroducer.get(introducer) ?? []
      const members = peers.map((peer) => this.toMember(peer, introducer, nowMs))
      const member = pickOne(members.filter(isAvailable), this.#random)
      if (member !== undefined) {
        // We treat an introduced peer as an ordinary one (a leaf), and never as a hub or supernode.
        return { member, role: 'leaf', introducer: introducer.member.peer }
      }
    }

    return undefined
  }

  /** Returns the peer's entry in our member list, or makes one up if it has none. */
  toMember(peer: string, introducer: Occupant, nowMs: number): OverlayMember {
    const known = this.#slots.home.members.find((member) => member.peer === peer)
    if (known !== undefined) {
      return known
    }

    // We assume that the peer has its introducer's internet provider (`network`). The limit per
    // provider then keeps one neighbour from filling all our slots with the peers that it names.
    return {
      peer,
      network: introducer.member.network,
      cell: 0, // An unknown location.
      joinedAtMs: nowMs,
      isForwarder: true, // Neighbours introduce only peers that forward messages.
      isReachable: false, // It may be behind a strict NAT.
      isServer: false,
    }
  }
}
