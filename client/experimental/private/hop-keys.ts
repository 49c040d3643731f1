// The encryption keys of a client that forwards private messages for others (hop.ts). It changes
// its key every *period*, a fixed number of *ticks* of a few seconds, and publishes each key in a
// signed *record*. The keys are never written to storage.

import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { type KemKeyPair, SIZES } from '../../../protocol/core/crypto/suite.ts'
import { signHopRecord } from '../../../protocol/experimental/private/crypto/hop-record.ts'
import { OLD_KEY_TICKS, POLL_TICKS } from '../../../protocol/experimental/private/limits.ts'
import type { FeatureHost } from '../../host/index.ts'

/** The next period's key is published once this fraction of the current period remains. */
const PUBLISH_AHEAD_FRACTION = 1 / 6
/** Even with short periods, a new key needs a few rounds of the directory to reach all senders. */
const PUBLISH_AHEAD_TICKS_MIN = 4 * POLL_TICKS

export class HopKeys {
  readonly #host: FeatureHost
  readonly #periodTicks: number
  readonly #byPeriod = new Map<number, { readonly pair: KemKeyPair; readonly record: string }>()

  constructor(host: FeatureHost, periodTicks: number) {
    this.#host = host
    this.#periodTicks = periodTicks
  }

  /** Returns the key that opens what was sent in this tick. */
  find(tick: number): KemKeyPair | undefined {
    return this.#byPeriod.get(this.#periodAt(tick))?.pair
  }

  /**
   * Deletes expired keys and creates missing ones. Resolves to the records to publish: the current
   * period's, and towards its end also the next period's.
   */
  async rotate(tick: number): Promise<string[]> {
    const { suite, self } = this.#host

    for (const period of this.#byPeriod.keys()) {
      if (period < this.#periodAt(tick - OLD_KEY_TICKS)) {
        this.#byPeriod.delete(period)
      }
    }

    const aheadTicks = Math.max(PUBLISH_AHEAD_FRACTION * this.#periodTicks, PUBLISH_AHEAD_TICKS_MIN)
    const periods = new Set([this.#periodAt(tick), this.#periodAt(tick + aheadTicks)])
    const records: string[] = []

    for (const period of periods) {
      let key = this.#byPeriod.get(period)
      if (key === undefined) {
        const pair = await suite.kem.keyPair(suite.random(SIZES.kemSeed))
        const record = await signHopRecord(self.key, { key: pair.publicKey, period })

        key = { pair, record: toBase64url(record) }
        this.#byPeriod.set(period, key)
      }

      records.push(key.record)
    }

    return records
  }

  clear(): void {
    this.#byPeriod.clear()
  }

  #periodAt(tick: number): number {
    return Math.floor(tick / this.#periodTicks)
  }
}
