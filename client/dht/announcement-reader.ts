// Looks up other peers' *announcements*, the signed records in which they describe themselves and
// list their *capabilities* (named services). announcer.ts publishes this client's own.

import { NO_BYTES } from '../../protocol/core/base/units.ts'
import type { PeerId } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { DHT_PROVIDERS_ANSWERED_MAX } from '../../protocol/dht/limits.ts'
import { tryDecodeAnnouncement } from '../../protocol/dht/records/announcement.ts'
import type { Key } from '../../protocol/dht/types.ts'
import type { KnownPeer, Provider } from './api.ts'
import { skipMissingOrInvalid, unverifiedError } from './errors.ts'
import type { DhtQueries, QueryOptions } from './queries.ts'
import type { SignedRecords } from './signed-records.ts'

interface CapabilitySearch {
  readonly capability: string
  /** The DHT key under which the peers with this capability list themselves as providers. */
  readonly key: Key
  readonly limit: number
}

export class AnnouncementReader {
  readonly #ownId: PeerId
  readonly #records: SignedRecords
  readonly #queries: DhtQueries

  constructor(ownId: PeerId, records: SignedRecords, queries: DhtQueries) {
    this.#ownId = ownId
    this.#records = records
    this.#queries = queries
  }

  /** Rejects with `not-found` if the peer has no announcement, or `unverified` if it is invalid. */
  async find(peer: Uint8Array, options: QueryOptions): Promise<Omit<KnownPeer, 'peer'>> {
    const found = await this.#records.find('announcement', peer, NO_BYTES, options)
    const announcement = tryDecodeAnnouncement(found.value)
    if (announcement === undefined) {
      throw unverifiedError('the announcement is malformed')
    }

    const { addresses, capabilities, rooms, mailbox, region, edges = [] } = announcement
    const { sequence, expiresAt } = found
    return { addresses, capabilities, rooms, mailbox, region, edges, sequence, expiresAt }
  }

  /**
   * Finds other peers that offer a capability. A peer's entry under the capability's key cannot be
   * withdrawn and may be out of date, so we confirm it by reading the peer's current announcement.
   */
  async findCapable(
    { capability, key, limit }: CapabilitySearch,
    signal: AbortSignal,
  ): Promise<readonly KnownPeer[]> {
    const providers = await this.#queries.findProviders(key, DHT_PROVIDERS_ANSWERED_MAX, { signal })
    const candidates = providers.filter(({ peer }) => peer !== this.#ownId)

    const capable: KnownPeer[] = []
    const addIfCapable = async ({ peer }: Provider) => {
      const announcement = await this.find(parsePeerId(peer), { signal }).catch(
        skipMissingOrInvalid,
      )
      if (announcement?.capabilities.includes(capability)) {
        capable.push({ peer, ...announcement })
      }
    }

    // Look up only as many candidates at a time as are still needed.
    while (capable.length < limit && candidates.length > 0) {
      const batch = candidates.splice(0, limit - capable.length)
      await Promise.all(batch.map(addIfCapable))
    }

    return capable
  }
}
