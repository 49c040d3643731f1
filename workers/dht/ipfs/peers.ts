// Answers with peers, as the Delegated Routing V1 HTTP API wants them: as a list in one JSON object, or as one JSON object a line.

import { base58btc } from 'multiformats/bases/base58'
import { tryDecodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { readSigned } from '../../../protocol/dht/records/signed-record.ts'
import type { EdgeContext } from '../../core/feature.ts'
import { list, object, only, type TypeOf, text } from '../../core/schema.ts'

/** The schema `peer` of the Delegated Routing V1 HTTP API. */
export const RoutedPeer = object(
  { Schema: only('peer'), ID: text(), Addrs: list(text()), Protocols: list(text()) },
  'RoutedPeer',
)
export type PeerEntry = TypeOf<typeof RoutedPeer>

const MULTIHASH_SHA256 = [0x12, 0x20] as const
/** How many seconds an answer may be cached: with peers in it, and without. */
const FOUND_SECONDS = 300
const EMPTY_SECONDS = 15
export const NDJSON = 'application/x-ndjson'
const UNKNOWN = 'unknown'

/** `record`: the peer's announcement, or undefined if only its id is known. */
export function peerEntry(peer: Uint8Array, record: Uint8Array | undefined): PeerEntry {
  const signed = record && readSigned(record)
  const announcement = signed && tryDecodeAnnouncement(signed.value)
  return {
    Schema: 'peer',
    // IPFS writes PeerIds without the multibase prefix.
    ID: base58btc.baseEncode(Uint8Array.from([...MULTIHASH_SHA256, ...peer])),
    Addrs: announcement?.addresses.filter((address) => address.startsWith('/')) ?? [],
    Protocols: announcement?.capabilities ?? [],
  }
}

interface Filters {
  readonly addresses: readonly string[]
  readonly protocols: readonly string[]
}

function filtersOf(c: EdgeContext): Filters {
  const list = (name: string) => (c.req.query(name) ?? '').split(',').filter((word) => word !== '')
  return { addresses: list('filter-addrs'), protocols: list('filter-protocols') }
}

export function filtered(peer: PeerEntry, { addresses, protocols }: Filters): PeerEntry | undefined {
  const { Addrs, Protocols } = peer
  const wantsProtocol =
    protocols.length === 0 ||
    protocols.some((name) => (name === UNKNOWN ? Protocols.length === 0 : Protocols.includes(name)))
  if (!wantsProtocol) return undefined
  if (addresses.length === 0) return peer
  if (Addrs.length === 0) return addresses.includes(UNKNOWN) ? peer : undefined
  const left = Addrs.filter((address) => isWanted(address, addresses))
  return left.length === 0 ? undefined : { ...peer, Addrs: left }
}

/**
 * Returns true if the address has none of the protocols that are marked with `!`. If the filter has other protocols, it must have one of
 * these.
 */
function isWanted(address: string, filters: readonly string[]): boolean {
  const parts = new Set(address.split('/'))
  const wanted = filters.filter((filter) => !filter.startsWith('!') && filter !== UNKNOWN)
  if (filters.some((filter) => filter.startsWith('!') && parts.has(filter.slice(1)))) return false
  return wanted.length === 0 || wanted.some((filter) => parts.has(filter))
}

export function answerPeers(
  c: EdgeContext,
  list: 'Providers' | 'Peers',
  peers: readonly PeerEntry[],
): Response {
  const filters = filtersOf(c)
  const entries = peers.flatMap((peer) => filtered(peer, filters) ?? [])
  const seconds = entries.length === 0 ? EMPTY_SECONDS : FOUND_SECONDS
  const headers = {
    'Cache-Control': `public, max-age=${seconds}, stale-while-revalidate=172800, stale-if-error=172800`,
    Vary: 'Accept',
  }
  if (!(c.req.header('Accept') ?? '').includes(NDJSON)) return c.json({ [list]: entries }, 200, headers)
  const lines = entries.map((entry) => `${JSON.stringify(entry)}\n`).join('')
  return c.body(lines, 200, { ...headers, 'Content-Type': NDJSON })
}
