// Implements `dht.announce`. An *announcement* is the signed record in which a peer tells others
// how to reach it, and which *capabilities* (named services) it offers. The client also lists
// itself as a provider under an address derived from each capability, so that others can search by
// capability. Both are renewed for as long as the client is open.

import { equalBytes, utf8 } from '../../protocol/core/base/bytes.ts'
import { NEVER, NO_BYTES } from '../../protocol/core/base/units.ts'
import { SHA2_256, type SignedRecord, type Verified } from '../../protocol/dht/types.ts'
import type { FeatureHost } from '../core/index.ts'
import type { AboutPeer, Published } from './api.ts'
import { type ContentAddress, createCid, RAW } from './cids.ts'
import type { ContentProvider } from './content-provider.ts'
import type { Mesh } from './mesh/mesh.ts'
import { completeFields, encodeOwnAnnouncement } from './own-announcement.ts'
import { ownEdges } from './own-edges.ts'
import { type Republisher, renewAtMs } from './republisher.ts'
import { type SignedRecords, toPublished } from './signed-records.ts'

interface AnnouncerParts {
  readonly host: FeatureHost
  readonly mesh: Mesh
  readonly records: SignedRecords
  readonly provider: ContentProvider
  readonly republisher: Republisher
}

interface NewAnnouncement {
  readonly about: AboutPeer
  readonly ttlMs: number
}

interface LocalAnnouncement extends Published {
  /** A later call announces the same thing if `encodeForComparison` gives it the same bytes. */
  readonly comparedBytes: Uint8Array
  /** When we began to publish it, which is where its lifetime is measured from. */
  readonly startMs: number
  readonly ttlMs: number
  readonly record: Verified<SignedRecord>
}

export class Announcer {
  readonly #parts: AnnouncerParts
  #latest: LocalAnnouncement | undefined

  constructor(parts: AnnouncerParts) {
    this.#parts = parts
  }

  /** This client's latest announcement, or undefined once it has expired. */
  get current(): Verified<SignedRecord> | undefined {
    const latest = this.#latest
    const dateMs = this.#parts.host.edge.clock.dateMs()
    return latest !== undefined && dateMs < latest.expiresAt ? latest.record : undefined
  }

  /** Publishes the announcement, unless it is unchanged and not yet due for renewal. */
  async announce(announcement: NewAnnouncement, signal: AbortSignal): Promise<Published> {
    const { about, ttlMs } = announcement
    const { host } = this.#parts
    const comparedBytes = encodeForComparison(about, await this.#detectRegion())

    const latest = this.#latest
    const isSame =
      latest !== undefined &&
      equalBytes(latest.comparedBytes, comparedBytes) &&
      latest.ttlMs === ttlMs
    if (isSame && host.edge.clock.dateMs() < renewAtMs(latest.startMs, latest.expiresAt)) {
      return toPublished(latest)
    }

    const published = await this.#publish(announcement, signal)
    return toPublished(published)
  }

  /**
   * Publishes the announcement, lists this client under the addresses of its capabilities, and
   * schedules the renewal of both.
   */
  async #publish(announcement: NewAnnouncement, signal: AbortSignal): Promise<LocalAnnouncement> {
    const { about, ttlMs } = announcement
    const { host, mesh, records, provider, republisher } = this.#parts

    const capabilityAddresses = await Promise.all(
      [...new Set(about.capabilities)].map((name) => capabilityAddress(host, name)),
    )

    // The region, the edges and the node id may have changed since the last renewal.
    const clientFields = { node: await mesh.waitForNodeClaim(), edges: ownEdges(host) }
    const region = await this.#detectRegion()
    const comparedBytes = encodeForComparison(about, region)
    const value = encodeOwnAnnouncement(completeFields(about, region), clientFields)

    const startMs = host.edge.clock.dateMs()
    const listingExpiresAtMs =
      capabilityAddresses.length > 0
        ? await provider.provide(capabilityAddresses, ttlMs, signal)
        : NEVER
    const published = await records.publish(
      { kind: 'announcement', salt: NO_BYTES, value, ttlMs },
      signal,
    )

    const latest = { comparedBytes, startMs, ttlMs, ...published }
    this.#latest = latest

    // Our entries under the capabilities can expire before the announcement does, because the edge
    // does not extend an entry that is renewed early. We renew in time for whichever expires first.
    const expiresAt = Math.min(published.expiresAt, listingExpiresAtMs)
    const renew = async () => {
      await this.#publish(announcement, host.signal)
      return undefined // This renewal need not repeat, because `#publish` has scheduled the next.
    }
    republisher.set('announcement', renewAtMs(startMs, expiresAt), renew)

    return latest
  }

  /** Resolves to this client's region as the edge sees it, or to '' if that is unknown. */
  async #detectRegion(): Promise<string> {
    const edgeInfo = await this.#parts.host.edge.info()
    return edgeInfo?.region ?? ''
  }
}

/**
 * Encodes an announcement without the fields that the client adds (its edges and node id). A change
 * in those does not cause a new publication, and is picked up by the next renewal.
 */
function encodeForComparison(about: AboutPeer, region: string): Uint8Array {
  return encodeOwnAnnouncement(completeFields(about, region))
}

/**
 * Maps a capability to the address under which the peers that announce it list themselves as
 * providers.
 */
export async function capabilityAddress(
  host: FeatureHost,
  capability: string,
): Promise<ContentAddress> {
  const digest = await host.suite.hash.sha256(utf8(`waypost/1 capability ${capability}`))
  return { cid: createCid(RAW, digest), codec: RAW, block: { code: SHA2_256, digest } }
}
