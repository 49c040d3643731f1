// Lists of peers in the IPFS Delegated Routing API. A list is filtered as the query string asks,
// and returned either as one JSON object or as newline-delimited JSON.

import { base58btc } from 'multiformats/bases/base58'
import { tryDecodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { readSignedRecord } from '../../../protocol/dht/records/signed-record.ts'
import { cacheScope } from '../../core/access/authorization.ts'
import type { EdgeContext } from '../../core/feature.ts'
import * as s from '../../core/schema.ts'

/** The schema `peer` of the Delegated Routing V1 HTTP API. */
export const RoutedPeer = s.object(
  { Schema: s.only('peer'), ID: s.text(), Addrs: s.list(s.text()), Protocols: s.list(s.text()) },
  'RoutedPeer',
)
export type PeerEntry = s.TypeOf<typeof RoutedPeer>

/** The multihash header of a SHA-256 digest: the function's code and the digest's length. */
const MULTIHASH_SHA256 = [0x12, 0x20] as const
/** Cache lifetimes of non-empty and empty responses. */
const FOUND_CACHE_SECONDS = 300
const EMPTY_CACHE_SECONDS = 15
export const NDJSON = 'application/x-ndjson'
/** In a filter, this word matches peers that list no protocols or no addresses. */
const UNKNOWN = 'unknown'

/** Describes a peer. `record` is its announcement, or undefined if only its id is known. */
export function toPeerEntry(peer: Uint8Array, record: Uint8Array | undefined): PeerEntry {
  const signed = record && readSignedRecord(record)
  const announcement = signed && tryDecodeAnnouncement(signed.value)
  return {
    Schema: 'peer',
    // IPFS writes PeerIds without the multibase prefix.
    ID: base58btc.baseEncode(Uint8Array.from([...MULTIHASH_SHA256, ...peer])),
    // IPFS understands only multiaddrs, which start with a slash.
    Addrs: announcement?.addresses.filter((address) => address.startsWith('/')) ?? [],
    Protocols: announcement?.capabilities ?? [],
  }
}

interface Filters {
  readonly addresses: readonly string[]
  readonly protocols: readonly string[]
}

function parseFilters(c: EdgeContext): Filters {
  const readWords = (name: string) =>
    (c.req.query(name) ?? '').split(',').filter((word) => word !== '')
  return { addresses: readWords('filter-addrs'), protocols: readWords('filter-protocols') }
}

/** Returns the peer with only its wanted addresses, or undefined if it is filtered out. */
function applyFilters(peer: PeerEntry, { addresses, protocols }: Filters): PeerEntry | undefined {
  const { Addrs, Protocols } = peer
  const matchesProtocol = (name: string) =>
    name === UNKNOWN ? Protocols.length === 0 : Protocols.includes(name)
  if (protocols.length > 0 && !protocols.some(matchesProtocol)) {
    return undefined
  }

  if (addresses.length === 0) {
    return peer
  }

  if (Addrs.length === 0) {
    return addresses.includes(UNKNOWN) ? peer : undefined
  }

  const wantedAddresses = Addrs.filter((address) => passesFilters(address, addresses))
  return wantedAddresses.length === 0 ? undefined : { ...peer, Addrs: wantedAddresses }
}

/**
 * Returns true if an address passes the filter. The address must not use any protocol that is
 * prefixed with `!`. If the filter also lists protocols without that prefix, the address must use
 * at least one of them.
 */
function passesFilters(address: string, filters: readonly string[]): boolean {
  const parts = new Set(address.split('/'))
  const wanted = filters.filter((filter) => !filter.startsWith('!') && filter !== UNKNOWN)

  const isExcluded = filters.some((filter) => filter.startsWith('!') && parts.has(filter.slice(1)))
  if (isExcluded) {
    return false
  }

  return wanted.length === 0 || wanted.some((filter) => parts.has(filter))
}

export function answerPeers(
  c: EdgeContext,
  field: 'Providers' | 'Peers',
  peers: readonly PeerEntry[],
): Response {
  const filters = parseFilters(c)
  const entries = peers.flatMap((peer) => applyFilters(peer, filters) ?? [])
  const seconds = entries.length === 0 ? EMPTY_CACHE_SECONDS : FOUND_CACHE_SECONDS
  const headers = {
    'Cache-Control': `${cacheScope(c)}, max-age=${seconds}, stale-while-revalidate=172800, stale-if-error=172800`,
  }

  // Appending preserves `Vary: Origin`, which is set if the edge restricts origins.
  c.header('Vary', 'Accept', { append: true })

  const acceptsNdjson = (c.req.header('Accept') ?? '').includes(NDJSON)
  if (!acceptsNdjson) {
    return c.json({ [field]: entries }, 200, headers)
  }

  const lines = entries.map((entry) => `${JSON.stringify(entry)}\n`).join('')
  return c.body(lines, 200, { ...headers, 'Content-Type': NDJSON })
}
