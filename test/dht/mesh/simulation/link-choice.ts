// Models how a client chooses its links while the edge is available. The client links to two peers
// in its application's room, and to the four closest nodes in its neighbourhood, which is a group
// of about 64 nodes that share an id prefix. For each empty bucket, the client briefly joins a room
// that belongs to that bucket and links to one member.
//
// One in five pairs of peers cannot connect directly, and therefore cannot link without an edge. A
// client has at most 24 links.

import { sharedBits } from '../../../../protocol/dht/key-space.ts'
import { fnv1a, type Random } from '../../../sim/random.ts'
import type { PeerSessions } from './sessions.ts'

export const NEAREST = 4
const OF_APPLICATION = 2
export const LINKS_MAX = 24
const NEIGHBOURHOOD = 64
const UNCONNECTABLE_SHARE = 0.2
const TRIES = 6

export interface Linking {
  has(peer: number, other: number): boolean
  linksOf(peer: number): number
  isFilled(peer: number, bucket: number): boolean
}

export class MeetingPlaces {
  readonly #sessions: PeerSessions
  readonly #linking: Linking
  readonly #random: Random
  /** Length of a neighbourhood's id prefix, in bits. */
  readonly depth: number

  constructor(sessions: PeerSessions, peers: number, linking: Linking, random: Random) {
    this.#sessions = sessions
    this.#linking = linking
    this.#random = random
    this.depth = Math.max(1, Math.floor(Math.log2(peers / NEIGHBOURHOOD)))
  }

  /** Returns the peers that a new peer connects to. */
  atFirst(peer: number): number[] {
    const buckets = Array.from({ length: this.depth }, (_, bucket) => bucket).filter(
      (bucket) => !this.#linking.isFilled(peer, bucket),
    )
    const met = [...this.inNeighbourhood(peer), ...this.inBuckets(peer, buckets)]

    for (let i = 0; i < OF_APPLICATION; i++) {
      const other = this.#visit(peer, 0, this.#sessions.all.length, met)
      if (other !== undefined) {
        met.push(other)
      }
    }

    return met
  }

  /** Returns those of the peer's four closest nodes to which it has no link yet. */
  inNeighbourhood(peer: number): number[] {
    const place = this.#sessions.node(peer)
    const nearest = this.#sessions.nearest(
      place,
      NEAREST,
      (other) => other !== peer && this.#sessions.isThere(other) && isConnectable(peer, other),
    )

    return nearest.filter((other) => this.#isOpen(peer, other))
  }

  inBuckets(peer: number, buckets: readonly number[]): number[] {
    const met: number[] = []
    for (const bucket of buckets) {
      if (bucket >= this.depth) {
        continue
      }

      const place = this.#random.bytes(32)
      const own = this.#sessions.node(peer)

      for (let bit = 0; bit <= bucket; bit++) {
        setBit(place, bit, bitOf(own, bit) !== (bit === bucket))
      }

      const [from, to] = this.#sessions.range(place, this.depth)
      const other = this.#visit(peer, from, to, met)
      if (other !== undefined) {
        met.push(other)
      }
    }

    return met
  }

  #visit(peer: number, from: number, to: number, met: readonly number[]): number | undefined {
    for (let i = 0; i < TRIES && from < to; i++) {
      const other = from + this.#random.below(to - from)
      if (!met.includes(other) && this.#isOpen(peer, other)) {
        return other
      }
    }

    // Random picks may keep failing if few of these peers are connectable, so scan the peers in
    // order from a random starting point.
    const first = this.#random.below(Math.max(1, to - from))
    for (let i = 0; i < Math.min(to - from, NEIGHBOURHOOD * 2); i++) {
      const other = from + ((first + i) % (to - from))
      if (!met.includes(other) && this.#isOpen(peer, other)) {
        return other
      }
    }

    return undefined
  }

  #isOpen(peer: number, other: number): boolean {
    return (
      other !== peer &&
      this.#sessions.isThere(other) &&
      this.#linking.linksOf(peer) < LINKS_MAX &&
      !this.#linking.has(peer, other) &&
      isConnectable(peer, other)
    )
  }
}

/** Decides deterministically, and symmetrically, whether two peers can connect. */
function isConnectable(a: number, b: number): boolean {
  return fnv1a(`${Math.min(a, b)} ${Math.max(a, b)}`) / 0x1_0000_0000 >= UNCONNECTABLE_SHARE
}

function bitOf(place: Uint8Array, bit: number): boolean {
  return (((place[bit >>> 3] as number) >>> (7 - (bit & 7))) & 1) === 1
}

function setBit(place: Uint8Array, bit: number, value: boolean): void {
  const mask = 0x80 >>> (bit & 7)
  const byte = place[bit >>> 3] as number
  place[bit >>> 3] = value ? byte | mask : byte & ~mask
}

export const bucketOf = sharedBits
