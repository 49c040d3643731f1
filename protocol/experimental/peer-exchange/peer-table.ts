// Holds the newest *announcement* (a signed record in which a peer describes itself) of each peer
// that peer exchange (machine.ts) has found. The peer that supplied an entry is called its
// "referrer".
//
// An entry counts against the quota of the referrer that supplied it first, so a referrer that
// supplies a thousand peers displaces only its own entries.

import { pickOne, shuffled } from '../../core/base/containers/collections.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import { compareVersions, type Version } from '../../dht/records/precedence.ts'

/**
 * Maximum number of announcements held in memory (450 KB). When the table is full, we find the
 * referrer with the most entries and evict one of them at random.
 */
export const PEX_PEERS_MAX = 64
/**
 * Maximum number of announcements per referrer. This is less than a quarter of the table, so that
 * no referrer can dominate a sample.
 */
export const PEX_PEERS_PER_REFERRER_MAX = 12
/** Minimum remaining lifetime that an announcement needs in order to be passed on. */
const PEX_LIFETIME_MS_MIN = 60_000

/** A verified announcement of a peer. */
export interface AnnouncedPeer extends Version {
  readonly peer: string
  /** The region that the peer announced. */
  readonly region: string
  readonly expiresAtMs: number
  readonly bytes: Uint8Array
}

interface PeerEntry {
  readonly announced: AnnouncedPeer
  readonly referrer: string
}

export class PeerTable {
  readonly #entries = new Map<string, PeerEntry>()
  readonly #random: Random

  constructor(random: Random) {
    this.#random = random
  }

  /**
   * Adds an announcement. A newer version replaces the stored one, but stays attributed to the
   * original referrer.
   */
  add(announced: AnnouncedPeer, referrer: string): void {
    const { peer } = announced
    const known = this.#entries.get(peer)
    if (known !== undefined) {
      if (compareVersions(announced, known.announced) > 0) {
        this.#entries.set(peer, { announced, referrer: known.referrer })
      }

      return
    }

    // Make room, at this referrer's own expense if it has reached its limit.
    const supplied = this.#suppliedBy(referrer)
    if (supplied.length >= PEX_PEERS_PER_REFERRER_MAX) {
      this.#evictOne(supplied)
    } else if (this.#entries.size >= PEX_PEERS_MAX) {
      this.#evictOne(this.#peersOfLargestReferrer())
    }

    this.#entries.set(peer, { announced, referrer })
  }

  /** Removes the announcements that this referrer supplied. */
  forgetReferrer(referrer: string): void {
    for (const peer of this.#suppliedBy(referrer)) {
      this.#entries.delete(peer)
    }
  }

  expire(nowMs: number): void {
    for (const [peer, { announced }] of this.#entries) {
      if (announced.expiresAtMs <= nowMs) {
        this.#entries.delete(peer)
      }
    }
  }

  /** Returns the digests of up to `max` known announcements, chosen at random. */
  digests(max: number): readonly Uint8Array[] {
    return shuffled(this.#entries.values(), this.#random)
      .slice(0, max)
      .map(({ announced }) => announced.digest)
  }

  /**
   * Returns a diverse sample, by repeatedly picking the announcement whose region and referrer are
   * least represented so far. Ties are broken at random.
   */
  sample(
    max: number,
    nowMs: number,
    isWanted: (entry: AnnouncedPeer, referrer: string) => boolean,
  ): AnnouncedPeer[] {
    const candidates = shuffled(this.#entries.values(), this.#random).filter(
      ({ announced, referrer }) =>
        announced.expiresAtMs - nowMs >= PEX_LIFETIME_MS_MIN && isWanted(announced, referrer),
    )

    const regionCounts = new Map<string, number>()
    const referrerCounts = new Map<string, number>()
    const representation = ({ announced, referrer }: PeerEntry) =>
      (regionCounts.get(announced.region) ?? 0) + (referrerCounts.get(referrer) ?? 0)

    const sample: AnnouncedPeer[] = []
    while (sample.length < max && candidates.length > 0) {
      const chosen = candidates.reduce((best, entry) =>
        representation(entry) < representation(best) ? entry : best,
      )
      candidates.splice(candidates.indexOf(chosen), 1)

      const { announced, referrer } = chosen
      regionCounts.set(announced.region, (regionCounts.get(announced.region) ?? 0) + 1)
      referrerCounts.set(referrer, (referrerCounts.get(referrer) ?? 0) + 1)
      sample.push(announced)
    }

    return sample
  }

  /** Returns the peers whose entries count against this referrer. */
  #suppliedBy(referrer: string): string[] {
    return [...this.#entries]
      .filter(([, entry]) => entry.referrer === referrer)
      .map(([peer]) => peer)
  }

  /** Returns the peers of the referrer with the most entries. */
  #peersOfLargestReferrer(): string[] {
    const groups = Map.groupBy(this.#entries.values(), ({ referrer }) => referrer)
    const [largest = []] = [...groups.values()].sort((one, other) => other.length - one.length)
    return largest.map(({ announced }) => announced.peer)
  }

  #evictOne(peers: readonly string[]): void {
    const peer = pickOne(peers, this.#random)
    if (peer !== undefined) {
      this.#entries.delete(peer)
    }
  }
}
