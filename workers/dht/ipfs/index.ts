// The IPFS Delegated Routing V1 HTTP API, which lets an unmodified Helia or js-libp2p node use this
// DHT as its router. Paths, field names and status codes follow the specification. This part of the
// DHT is opt-in, under the feature name `ipfs`.

import { base58btc } from 'multiformats/bases/base58'
import { decode as decodeMultihash } from 'multiformats/hashes/digest'
import * as v from 'valibot'
import { unlessThrown } from '../../../protocol/core/base/formats/parsing.ts'
import { ipnsKey } from '../../../protocol/dht/crypto/record-signature.ts'
import {
  DHT_CLOSEST_MAX,
  DHT_IPNS_BYTES_MAX,
  DHT_PROVIDERS_ANSWERED_MAX,
} from '../../../protocol/dht/limits.ts'
import { tryDecodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { encodeIpns, readIpns } from '../../../protocol/dht/records/record.ts'
import { readSignedRecord } from '../../../protocol/dht/records/signed-record.ts'
import type { IpnsRecord, ShardRequest, Verified } from '../../../protocol/dht/types.ts'
import { cacheScope } from '../../core/access/authorization.ts'
import { hash } from '../../core/edge-keys.ts'
import type { EdgeContext, EdgeFeature, Routes } from '../../core/feature.ts'
import { refuse } from '../../core/refusal.ts'
import { type Json, type RouteContext, route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { getRequestRegion } from '../../routing/region.ts'
import { parseCid, parseKey } from '../routes.ts'
import { queryShard, queryShards } from '../shard-client.ts'
import { withAddressTag } from '../verified-requests.ts'

/** The codec of a CID that names a libp2p public key. */
const LIBP2P_KEY = 0x72
const IPNS_TYPE = 'application/vnd.ipfs.ipns-record'
/** Readers cache an IPNS record for at most this long, because its owner may replace it. */
const IPNS_CACHE_SECONDS_MAX = 60

/** The schema `peer` of the Delegated Routing V1 HTTP API. */
const RoutedPeer = s.titled('RoutedPeer', {
  Schema: v.literal('peer'),
  ID: v.string(),
  Addrs: v.array(v.string()),
  Protocols: v.array(v.string()),
})
type PeerEntry = Json<typeof RoutedPeer>

const NDJSON = 'application/x-ndjson'

/** Any other refusal is reported as 422. */
const REFUSAL_STATUS: Readonly<Record<string, 409 | 429 | 500 | 503 | 507>> = {
  stale: 409,
  'rate-limited': 429,
  internal: 500,
  busy: 503,
  'over-quota': 507,
}

const networkQuery = { network: s.network }
const filters = {
  ...networkQuery,
  'filter-addrs': s.described(
    'Comma-separated protocols to filter addresses by. Prefix a protocol with `!` to exclude it',
    v.optional(v.string()),
  ),
  'filter-protocols': s.described(
    'Comma-separated protocols, of which a peer must support at least one',
    v.optional(v.string()),
  ),
}
const peerListBody = <Field extends string>(field: Field) => ({
  description: 'Peers with their addresses',
  content: {
    [s.JSON_TYPE]: v.object(v.entriesFromList([field], v.array(RoutedPeer))),
    [NDJSON]: RoutedPeer,
  },
})
type FilterContext = RouteContext<{ query: typeof filters }>

const keyParam = s.described('A CID or a PeerId', v.string())
const ipnsNameParam = s.described('The name of an IPNS record: the CID of a libp2p key', v.string())

const routes: Routes = {
  'GET /routing/v1/providers/:cid': route({
    summary: 'Find the providers of a CID',
    access: { right: 'dht', anonymous: true },
    path: { cid: s.described('A CID', v.string()) },
    query: filters,
    responses: { 200: peerListBody('Providers') },
    errors: { 422: ['unprocessable'] },
    async handler(c) {
      const key = parseKey(c.req.valid('param').cid)?.key
      if (key === undefined) {
        return refuseBadKey(c)
      }

      const near = getRequestRegion(c.req.raw)
      const answer = await queryShard(c, {
        kind: 'providers',
        key,
        limit: DHT_PROVIDERS_ANSWERED_MAX,
        near,
      })
      if (answer.kind !== 'providers') {
        return refuseUnanswered(c)
      }

      const found = answer.providers.map(({ peer }) => peer)
      return answerPeers(c, await describePeers(c, found), (Providers) => c.json({ Providers }))
    },
  }),
  'GET /routing/v1/peers/:peer': route({
    summary: 'Find the addresses of a peer',
    access: { right: 'dht', anonymous: true },
    path: { peer: s.described('A PeerId, as a CID or in base58', v.string()) },
    query: filters,
    responses: { 200: peerListBody('Peers') },
    errors: { 422: ['unprocessable'] },
    async handler(c) {
      const respond = (peers: PeerEntry[]) => answerPeers(c, peers, (Peers) => c.json({ Peers }))
      const text = c.req.valid('param').peer
      const key = parseKey(text)?.key

      // Most IPFS peer ids use a hash that this DHT cannot store. Such an id is valid, so we
      // respond with "not found" rather than with an error.
      if (key === undefined) {
        return isIpfsPeerId(text) ? respond([]) : refuseBadKey(c)
      }

      const answer = await queryShard(c, signedRecordRequest(key))
      if (answer.kind === 'nothing') {
        return respond([])
      }

      return answer.kind === 'record'
        ? respond([toPeerEntry(key, answer.bytes)])
        : refuseUnanswered(c)
    },
  }),
  'GET /routing/v1/dht/closest/peers/:key': route({
    summary: 'Find the announced peers that are closest to a key',
    access: { right: 'dht', anonymous: true },
    path: { key: keyParam },
    query: filters,
    responses: { 200: peerListBody('Peers') },
    errors: { 422: ['unprocessable'] },
    async handler(c) {
      const target = parseKey(c.req.valid('param').key)?.key
      if (target === undefined) {
        return refuseBadKey(c)
      }

      const answer = await queryShard(c, { kind: 'closest', target, limit: DHT_CLOSEST_MAX })
      if (answer.kind !== 'closest') {
        return refuseUnanswered(c)
      }

      const entries = answer.records.map(({ key, bytes }) => toPeerEntry(key, bytes))
      return answerPeers(c, entries, (Peers) => c.json({ Peers }))
    },
  }),
  'GET /routing/v1/ipns/:name': route({
    summary: 'Resolve an IPNS name',
    access: { right: 'dht', anonymous: true },
    path: { name: ipnsNameParam },
    query: networkQuery,
    responses: { 200: s.bytes('The record', IPNS_TYPE) },
    errors: { 404: ['no-such-record'], 422: ['unprocessable'] },
    async handler(c) {
      const name = parseIpnsName(c.req.valid('param').name)
      if (name === undefined) {
        return refuseBadKey(c)
      }

      const key = await ipnsKey(hash, name)
      const answer = await queryShard(c, signedRecordRequest(key))
      if (answer.kind === 'nothing') {
        return refuse(c, 404, 'no-such-record', 'nothing is published under this name')
      }

      if (answer.kind !== 'record') {
        return refuseUnanswered(c)
      }

      const found = readIpns(answer.bytes)
      if (found === undefined) {
        return refuse(c, 500, 'internal', 'the stored record is not an IPNS record')
      }

      const secondsLeft = Math.floor((answer.expiresAtMs - Date.now()) / 1_000)
      const seconds = Math.max(0, Math.min(IPNS_CACHE_SECONDS_MAX, secondsLeft))
      const headers = {
        'Content-Type': IPNS_TYPE,
        'Cache-Control': `${cacheScope(c)}, max-age=${seconds}`,
      }
      c.header('Vary', 'Accept', { append: true })

      return c.body(found.record.slice() as Uint8Array<ArrayBuffer>, 200, headers)
    },
  }),
  'PUT /routing/v1/ipns/:name': route({
    summary: 'Publish an IPNS name',
    access: { right: 'dht', anonymous: true },
    path: { name: ipnsNameParam },
    query: networkQuery,
    body: s.bytes('The record', IPNS_TYPE),
    bytesMax: DHT_IPNS_BYTES_MAX,
    responses: { 200: { description: 'The record was stored' } },
    errors: {
      409: ['stale'],
      415: ['unsupported-media-type'],
      422: ['unprocessable'],
      503: ['busy'],
      507: ['over-quota'],
    },
    /**
     * Stores an IPNS record. The record's signature proves that its author holds the name's key, so
     * an edge without access control needs no other credential.
     */
    async handler(c) {
      const name = parseIpnsName(c.req.valid('param').name)
      if (name === undefined) {
        return refuseBadKey(c)
      }

      const record = await verifyIpns(name, c.get('bodyBytes'))
      if (record === undefined) {
        const message = 'the record is malformed, expired, or not signed by the key of the name'
        return refuse(c, 422, 'unprocessable', message)
      }

      const request = await withAddressTag(c, { kind: 'put', record, owner: undefined })
      const answer = await queryShard(c, request)
      if (answer.kind === 'stored') {
        return c.body(null, 200)
      }

      if (answer.kind !== 'refused') {
        return refuseUnanswered(c)
      }

      const { reason, retryAfterMs } = answer
      const status = REFUSAL_STATUS[reason] ?? 422
      const code = status === 422 ? 'unprocessable' : reason
      return refuse(c, status, code, `the record was refused: ${reason}`, { retryAfterMs })
    },
  }),
}

export const ipfs: EdgeFeature = { name: 'ipfs', routes }

const refuseBadKey = (c: EdgeContext) =>
  refuse(c, 422, 'unprocessable', 'the path must end with a CID that this DHT can store')
const refuseUnanswered = (c: EdgeContext) =>
  refuse(c, 500, 'internal', 'the DHT did not answer; try again')

/** Asks for the announcement or IPNS record under a key, and ignores any immutable value there. */
function signedRecordRequest(key: Uint8Array): ShardRequest {
  return { kind: 'get', key, of: 'signed' }
}

// ---- providers and peers

/** Looks up the announced addresses of all peers in one batch. */
async function describePeers(
  c: EdgeContext,
  peers: readonly Uint8Array[],
): Promise<readonly PeerEntry[]> {
  const requests = peers.map(signedRecordRequest)
  const answers = await queryShards(c, requests)
  return peers.map((peer, i) => {
    const answer = answers[i]
    return toPeerEntry(peer, answer?.kind === 'record' ? answer.bytes : undefined)
  })
}

/**
 * Returns the multihash of an IPNS name or a PeerId, or undefined if the text is not the CID of a
 * libp2p key.
 */
function parseIpnsName(text: string): Uint8Array | undefined {
  const cid = parseCid(text)
  return cid?.code === LIBP2P_KEY ? cid.multihash.bytes : undefined
}

/**
 * Returns true if the text is an IPFS peer id, either as the CID of a libp2p key or as a base58
 * multihash.
 */
function isIpfsPeerId(text: string): boolean {
  return (
    parseIpnsName(text) !== undefined ||
    unlessThrown(() => decodeMultihash(base58btc.baseDecode(text))) !== undefined
  )
}

// ---- IPNS, the mutable names of IPFS

/**
 * Returns undefined if the record is malformed, expired, or not signed with the name's key. The
 * library is loaded on first use, because most edges never receive an IPNS record.
 */
async function verifyIpns(
  name: Uint8Array,
  recordBytes: Uint8Array,
): Promise<Verified<IpnsRecord> | undefined> {
  const [{ ipnsValidator }, { multihashToIPNSRoutingKey, unmarshalIPNSRecord }] = await Promise.all(
    [import('ipns/validator'), import('ipns')],
  )

  try {
    // The library's type admits only the hash functions of libp2p keys, hence the cast.
    const routingKey = multihashToIPNSRoutingKey(decodeMultihash(name) as never)
    await ipnsValidator(routingKey, recordBytes)
    const { sequence, validity } = unmarshalIPNSRecord(recordBytes)
    const bytes = encodeIpns({ name, record: recordBytes })

    return {
      kind: 'ipns',
      key: await ipnsKey(hash, name),
      sequence,
      digest: await hash.sha256(bytes),
      expiresAtMs: Date.parse(validity),
      bytes,
    } as Verified<IpnsRecord>
  } catch {
    // The library throws for every kind of invalid record, and the caller refuses them all alike.
    return undefined
  }
}

// ---- lists of peers, filtered as the query asks, in one JSON object or as one line for each peer

/** The multihash header of a SHA-256 digest: the function's code and the digest's length. */
const MULTIHASH_SHA256 = [0x12, 0x20] as const
/** Cache lifetimes of non-empty and empty responses. */
const FOUND_CACHE_SECONDS = 300
const EMPTY_CACHE_SECONDS = 15
/** In a filter, this word matches peers that list no protocols or no addresses. */
const UNKNOWN = 'unknown'

/** Describes a peer. `record` is its announcement, or undefined if only its id is known. */
function toPeerEntry(peer: Uint8Array, record: Uint8Array | undefined): PeerEntry {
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

function parseFilters(c: FilterContext): Filters {
  const readWords = (name: keyof typeof filters) =>
    (c.req.valid('query')[name] ?? '').split(',').filter((word) => word !== '')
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

function answerPeers(
  c: FilterContext,
  peers: readonly PeerEntry[],
  toJson: (entries: readonly PeerEntry[]) => Response,
): Response {
  const filters = parseFilters(c)
  const entries = peers.flatMap((peer) => applyFilters(peer, filters) ?? [])
  const seconds = entries.length === 0 ? EMPTY_CACHE_SECONDS : FOUND_CACHE_SECONDS
  c.header(
    'Cache-Control',
    `${cacheScope(c)}, max-age=${seconds}, stale-while-revalidate=172800, stale-if-error=172800`,
  )

  // Appending preserves `Vary: Origin`, which is set if the edge restricts origins.
  c.header('Vary', 'Accept', { append: true })

  const acceptsNdjson = (c.req.header('Accept') ?? '').includes(NDJSON)
  if (!acceptsNdjson) {
    return toJson(entries)
  }

  const lines = entries.map((entry) => `${JSON.stringify(entry)}\n`).join('')
  return c.body(lines, 200, { 'Content-Type': NDJSON })
}
