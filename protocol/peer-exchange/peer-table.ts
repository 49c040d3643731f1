// Stores the newest announcement of each peer. It counts against the first peer that named it. So a referrer that
// names a thousand peers replaces only its own entries.

import type { Random } from '../core/base/machine-interface.ts'
import { compareVersions } from '../dht/records/precedence.ts'
import { INTRODUCTION_MIN_MS, INTRODUCTIONS_KEPT_MAX, INTRODUCTIONS_OF_REFERRER_MAX } from './limits.ts'
import type { Introduced } from './types.ts'

interface Kept {
  readonly introduced: Introduced
  readonly referrer: string
}

export class PeerTable {
  readonly #kept = new Map<string, Kept>()
  readonly #random: Random

  constructor(random: Random) {
    this.#random = random
  }

  get size(): number {
    return this.#kept.size
  }

  /** A newer record replaces a known one, but still counts against the peer that named it first. */
  add(introduced: Introduced, referrer: string): void {
    const { peer } = introduced
    const known = this.#kept.get(peer)
    if (known !== undefined) {
      if (compareVersions(introduced, known.introduced) > 0)
        this.#kept.set(peer, { introduced, referrer: known.referrer })
      return
    }
    const own = this.#of(referrer)
    if (own.length >= INTRODUCTIONS_OF_REFERRER_MAX) this.#forgetOne(own)
    else if (this.#kept.size >= INTRODUCTIONS_KEPT_MAX) this.#forgetOne(this.#most())
    this.#kept.set(peer, { introduced, referrer })
  }

  /** Removes the announcements that count against this referrer. */
  forgetReferrer(referrer: string): void {
    for (const peer of this.#of(referrer)) this.#kept.delete(peer)
  }

  expire(nowMs: number): void {
    for (const [peer, { introduced }] of this.#kept)
      if (introduced.expiresAtMs <= nowMs) this.#kept.delete(peer)
  }

  /** Returns the digests of known announcements, or a random choice of them if there are more than `most`. */
  digests(most: number): readonly Uint8Array[] {
    return this.#shuffled()
      .slice(0, most)
      .map(({ introduced }) => introduced.digest)
  }

  /**
   * Returns a sample from many regions and referrers. Each next announcement has the region and the referrer that are rarest in the sample so
   * far. Ties are broken at random.
   */
  sample(
    most: number,
    nowMs: number,
    isWanted: (kept: Introduced, referrer: string) => boolean,
  ): Introduced[] {
    const left = this.#shuffled().filter(
      ({ introduced, referrer }) =>
        introduced.expiresAtMs - nowMs >= INTRODUCTION_MIN_MS && isWanted(introduced, referrer),
    )
    const seen = new Map<string, number>()
    const countOf = ({ introduced, referrer }: Kept) =>
      (seen.get(`in ${introduced.region}`) ?? 0) + (seen.get(`by ${referrer}`) ?? 0)
    const sample: Introduced[] = []
    while (sample.length < most && left.length > 0) {
      let next = 0
      for (const [at, kept] of left.entries()) if (countOf(kept) < countOf(left[next] as Kept)) next = at
      const [chosen] = left.splice(next, 1)
      const { introduced, referrer } = chosen as Kept
      for (const what of [`in ${introduced.region}`, `by ${referrer}`])
        seen.set(what, (seen.get(what) ?? 0) + 1)
      sample.push(introduced)
    }
    return sample
  }

  #of(referrer: string): string[] {
    return [...this.#kept].flatMap(([peer, kept]) => (kept.referrer === referrer ? [peer] : []))
  }

  /** Returns the peers of the referrer with the most entries. */
  #most(): string[] {
    const counts = new Map<string, number>()
    for (const { referrer } of this.#kept.values()) counts.set(referrer, (counts.get(referrer) ?? 0) + 1)
    const [first] = [...counts].sort(([, one], [, other]) => other - one)
    return first === undefined ? [] : this.#of(first[0])
  }

  #forgetOne(peers: readonly string[]): void {
    const peer = peers[Math.floor(this.#random() * peers.length)]
    if (peer !== undefined) this.#kept.delete(peer)
  }

  #shuffled(): Kept[] {
    return [...this.#kept.values()]
      .map((kept) => ({ kept, at: this.#random() }))
      .sort((one, other) => one.at - other.at)
      .map(({ kept }) => kept)
  }
}
