// Publishes this client's announcement, and looks up those of other peers. The client also lists
// itself as a provider under an address derived from each capability, so that others can search by
// capability. Both are renewed for as long as the client is open.

import { equalBytes, utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { NEVER, NO_BYTES } from '../../protocol/core/base/units.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import {
  DHT_ANNOUNCEMENT_BYTES_MAX,
  DHT_PROVIDERS_ANSWERED_MAX,
} from '../../protocol/dht/limits.ts'
import {
  encodeAnnouncement,
  type NodeClaim,
  tryDecodeAnnouncement,
} from '../../protocol/dht/records/announcement.ts'
import { SHA2_256, type SignedRecord, type Verified } from '../../protocol/dht/types.ts'
import type { FeatureHost } from '../host/index.ts'
import type { AboutPeer, KnownPeer, Provider, Published } from './api.ts'
import { type ContentAddress, createCid, RAW } from './content/cids.ts'
import type { ContentProvider } from './content/content-provider.ts'
import { skipUnavailable, unverifiedError } from './errors.ts'
import type { Mesh } from './mesh/mesh.ts'
import { ownEdges } from './own-edges.ts'
import type { DhtQueries, QueryOptions } from './queries.ts'
import { type Republisher, renewAtMs } from './republisher.ts'
import { type SignedRecords, toPublished } from './signed-records.ts'

interface AnnouncementParts {
  readonly host: FeatureHost
  /** Returns undefined unless the client is in the mesh. */
  readonly getMesh: () => Mesh | undefined
  readonly queries: DhtQueries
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

export class Announcements {
  readonly #parts: AnnouncementParts
  #latest: LocalAnnouncement | undefined

  constructor(parts: AnnouncementParts) {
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
    const { host, getMesh, records, provider, republisher } = this.#parts

    const capabilityAddresses = await Promise.all(
      [...new Set(about.capabilities)].map((name) => capabilityAddress(host, name)),
    )

    // The region, the edges and the node id may have changed since the last renewal.
    const clientFields = { node: await getMesh()?.waitForNodeClaim(), edges: ownEdges(host) }
    const region = await this.#detectRegion()
    const comparedBytes = encodeForComparison(about, region)
    const value = encodeOwnAnnouncement(completeFields(about, region), clientFields)

    const startMs = host.edge.clock.dateMs()
    const listingExpiresAtMs =
      capabilityAddresses.length > 0
        ? await provider.provide(capabilityAddresses, ttlMs, signal)
        : NEVER

    // A write that fails may still have replaced the last announcement, so no call may rely on
    // that.
    this.#latest &&= { ...this.#latest, comparedBytes: NO_BYTES }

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

  // ---- other peers' announcements ---------------------------------------------------------------

  /** Rejects with `not-found` if the peer has no announcement, or `unverified` if it is invalid. */
  async find(peer: Uint8Array, options: QueryOptions): Promise<Omit<KnownPeer, 'peer'>> {
    const found = await this.#parts.records.find('announcement', peer, NO_BYTES, options)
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
    capability: string,
    limit: number,
    signal: AbortSignal,
  ): Promise<readonly KnownPeer[]> {
    const { host, queries } = this.#parts
    const { block } = await capabilityAddress(host, capability)
    const key = block.digest
    const providers = await queries.findProviders(key, DHT_PROVIDERS_ANSWERED_MAX, { signal })
    const candidates = providers.filter(({ peer }) => peer !== host.self.id)

    const capable: KnownPeer[] = []
    const outages: Error[] = []
    const addIfCapable = async ({ peer }: Provider) => {
      const announcement = await this.find(parsePeerId(peer), { signal }).catch(
        skipUnavailable((error) => outages.push(error)),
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

    if (capable.length === 0 && outages.length > 0) {
      throw outages[0]
    }

    return capable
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
async function capabilityAddress(host: FeatureHost, capability: string): Promise<ContentAddress> {
  const digest = await host.suite.hash.sha256(utf8(`waypost/1 capability ${capability}`))
  return { cid: createCid(RAW, digest), codec: RAW, block: { code: SHA2_256, digest } }
}

// ---- the contents of our own announcement -------------------------------------------------------

/** Number of bytes to reserve in the announcement's JSON for the proof of this client's node id. */
const NODE_CLAIM_BYTES = 64

/** The fields that the client adds to those of the application. */
interface ClientFields {
  node?: NodeClaim | undefined
  edges?: readonly string[] | undefined
}

/** Fills in the fields that the application has omitted. */
export function completeFields(about: AboutPeer, detectedRegion = ''): Required<AboutPeer> {
  const { addresses = [], capabilities = [], rooms = [], mailbox = false } = about
  return { addresses, capabilities, rooms, mailbox, region: about.region ?? detectedRegion }
}

/**
 * Encodes the application's fields, and adds those of the client if there is space left. Throws a
 * RangeError if the application's fields are invalid or too long.
 */
export function encodeOwnAnnouncement(
  fields: Required<AboutPeer>,
  { node, edges = [] }: ClientFields = {},
): Uint8Array<ArrayBuffer> {
  const bytes = encodeAnnouncement(fields)

  // The application's fields come first. The node id and then the edges get the remaining space.
  let bytesLeft = DHT_ANNOUNCEMENT_BYTES_MAX - bytes.length
  const tryReserve = (byteCount: number) => {
    if (byteCount > bytesLeft) {
      return false
    }

    bytesLeft -= byteCount
    return true
  }

  const included: ClientFields = {}
  if (node !== undefined && tryReserve(NODE_CLAIM_BYTES)) {
    included.node = node
  }

  if (edges.length > 0 && tryReserve(utf8(JSON.stringify({ edges })).length)) {
    included.edges = edges
  }

  return encodeAnnouncement({ ...fields, ...included })
}
