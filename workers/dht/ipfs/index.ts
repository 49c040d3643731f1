// The IPFS Delegated Routing V1 HTTP API, which lets an unmodified Helia or js-libp2p node use this
// DHT as its router. Paths, field names and status codes follow the specification. This part of the
// DHT is opt-in, under the feature name `ipfs`.

import { base58btc } from 'multiformats/bases/base58'
import { decode } from 'multiformats/hashes/digest'
import { unlessThrown } from '../../../protocol/core/base/unless-thrown.ts'
import { ipnsKey } from '../../../protocol/dht/crypto/record-signature.ts'
import {
  DHT_CLOSEST_MAX,
  DHT_IPNS_BYTES_MAX,
  DHT_PROVIDERS_ANSWERED_MAX,
} from '../../../protocol/dht/limits.ts'
import { tryDecodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { encodeIpns, readIpns } from '../../../protocol/dht/records/record.ts'
import { readSigned } from '../../../protocol/dht/records/signed-record.ts'
import type { IpnsRecord, ShardRequest, Verified } from '../../../protocol/dht/types.ts'
import { hash } from '../../core/admission-context.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import { refuse } from '../../core/refusal.ts'
import { regionOf } from '../../core/region.ts'
import * as s from '../../core/schema.ts'
import { cidOf, namedKey } from '../record-keys.ts'
import { queryShards } from '../shard-client.ts'
import { withSource } from '../verified-requests.ts'

// ---- verifying IPNS records (the library is loaded on first use, because most edges never receive
// such a record)

/** Returns undefined if the record is malformed, expired, or not signed with the name's key. */
async function verifyIpns(
  name: Uint8Array,
  record: Uint8Array,
): Promise<Verified<IpnsRecord> | undefined> {
  const [{ ipnsValidator }, { multihashToIPNSRoutingKey, unmarshalIPNSRecord }, { decode }] =
    await Promise.all([
      import('ipns/validator'),
      import('ipns'),
      import('multiformats/hashes/digest'),
    ])

  try {
    await ipnsValidator(multihashToIPNSRoutingKey(decode(name) as never), record)
    const { sequence, validity } = unmarshalIPNSRecord(record)
    const bytes = encodeIpns({ name, record })

    return {
      kind: 'ipns',
      key: await ipnsKey(hash, name),
      sequence,
      digest: await hash.sha256(bytes),
      expiresAtMs: Date.parse(validity),
      bytes,
    } as Verified<IpnsRecord>
  } catch {
    return undefined
  }
}

// ---- peer lists, which are returned either as one JSON object or as newline-delimited JSON

/** The schema `peer` of the Delegated Routing V1 HTTP API. */
const RoutedPeer = s.object(
  { Schema: s.only('peer'), ID: s.text(), Addrs: s.list(s.text()), Protocols: s.list(s.text()) },
  'RoutedPeer',
)
type PeerEntry = s.TypeOf<typeof RoutedPeer>

const MULTIHASH_SHA256 = [0x12, 0x20] as const
/** Cache lifetimes of non-empty and empty responses. */
const FOUND_SECONDS = 300
const EMPTY_SECONDS = 15
const NDJSON = 'application/x-ndjson'
const UNKNOWN = 'unknown'

/** Describes a peer. `record` is its announcement, or undefined if only its id is known. */
function peerEntry(peer: Uint8Array, record: Uint8Array | undefined): PeerEntry {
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

function filtered(peer: PeerEntry, { addresses, protocols }: Filters): PeerEntry | undefined {
  const { Addrs, Protocols } = peer
  const wantsProtocol =
    protocols.length === 0 ||
    protocols.some((name) => (name === UNKNOWN ? Protocols.length === 0 : Protocols.includes(name)))
  if (!wantsProtocol) {
    return undefined
  }

  if (addresses.length === 0) {
    return peer
  }

  if (Addrs.length === 0) {
    return addresses.includes(UNKNOWN) ? peer : undefined
  }

  const left = Addrs.filter((address) => isWanted(address, addresses))
  return left.length === 0 ? undefined : { ...peer, Addrs: left }
}

/**
 * Returns true if an address passes the filter. The address must not use any protocol that is
 * prefixed with `!`. If the filter also lists protocols without that prefix, the address must use
 * at least one of them.
 */
function isWanted(address: string, filters: readonly string[]): boolean {
  const parts = new Set(address.split('/'))
  const wanted = filters.filter((filter) => !filter.startsWith('!') && filter !== UNKNOWN)

  if (filters.some((filter) => filter.startsWith('!') && parts.has(filter.slice(1)))) {
    return false
  }

  return wanted.length === 0 || wanted.some((filter) => parts.has(filter))
}

function answerPeers(
  c: EdgeContext,
  list: 'Providers' | 'Peers',
  peers: readonly PeerEntry[],
): Response {
  const filters = filtersOf(c)
  const entries = peers.flatMap((peer) => filtered(peer, filters) ?? [])
  const seconds = entries.length === 0 ? EMPTY_SECONDS : FOUND_SECONDS
  const headers = {
    'Cache-Control': `public, max-age=${seconds}, stale-while-revalidate=172800, stale-if-error=172800`,
  }

  // Appending preserves `Vary: Origin`, which is set if the edge restricts origins.
  c.header('Vary', 'Accept', { append: true })

  if (!(c.req.header('Accept') ?? '').includes(NDJSON)) {
    return c.json({ [list]: entries }, 200, headers)
  }

  const lines = entries.map((entry) => `${JSON.stringify(entry)}\n`).join('')
  return c.body(lines, 200, { ...headers, 'Content-Type': NDJSON })
}

const LIBP2P_KEY = 0x72
const IPNS_TYPE = 'application/vnd.ipfs.ipns-record'

const query = { network: s.networkName }
const filters = {
  ...query,
  'filter-addrs': s.described(
    'Comma-separated protocols to filter addresses by. Prefix a protocol with `!` to exclude it',
    s.text(),
  ),
  'filter-protocols': s.described(
    'Comma-separated protocols, of which a peer must support at least one',
    s.text(),
  ),
}
const peers = (field: string): s.Body => ({
  description: 'Peers with their addresses',
  content: { [s.JSON_TYPE]: s.object({ [field]: s.list(RoutedPeer) }), [NDJSON]: RoutedPeer },
})
const key = s.described('A CID or a PeerId', s.text())
const name = s.described('The name of an IPNS record: the CID of a libp2p key', s.text())

export const ipfs: EdgeFeature = {
  name: 'ipfs',
  routes: {
    'GET /routing/v1/providers/:cid': {
      summary: 'Find the providers of a CID',
      access: { right: 'dht', anonymous: true },
      path: { cid: s.described('A CID', s.text()) },
      query: filters,
      responses: { 200: peers('Providers') },
      errors: { 422: ['unprocessable'] },
      handler: findProviders,
    },
    'GET /routing/v1/peers/:peer': {
      summary: 'Find the addresses of a peer',
      access: { right: 'dht', anonymous: true },
      path: { peer: s.described('A PeerId, as a CID or in base58', s.text()) },
      query: filters,
      responses: { 200: peers('Peers') },
      errors: { 422: ['unprocessable'] },
      handler: findPeer,
    },
    'GET /routing/v1/dht/closest/peers/:key': {
      summary: 'Find the announced peers that are closest to a key',
      access: { right: 'dht', anonymous: true },
      path: { key },
      query: filters,
      responses: { 200: peers('Peers') },
      errors: { 422: ['unprocessable'] },
      handler: findClosestPeers,
    },
    'GET /routing/v1/ipns/:name': {
      summary: 'Resolve an IPNS name',
      access: { right: 'dht', anonymous: true },
      path: { name },
      query,
      responses: { 200: s.bytes('The record', IPNS_TYPE) },
      errors: { 404: ['no-such-record'], 422: ['unprocessable'] },
      handler: getIpns,
    },
    'PUT /routing/v1/ipns/:name': {
      summary: 'Publish an IPNS name',
      access: { right: 'dht', anonymous: true },
      path: { name },
      query,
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
      handler: putIpns,
    },
  },
}

const refuseBadKey = (c: EdgeContext) =>
  refuse(c, 422, 'unprocessable', 'the path must end with a CID that this DHT can store')
const refuseFailure = (c: EdgeContext) =>
  refuse(c, 500, 'internal', 'the DHT did not answer; try again')

async function findProviders(c: EdgeContext): Promise<Response> {
  const named = namedKey(c.req.param('cid') ?? '')
  if (named === undefined) {
    return refuseBadKey(c)
  }

  const near = regionOf(c.req.raw)
  const [answer] = await queryShards(c, [
    { kind: 'providers', limit: DHT_PROVIDERS_ANSWERED_MAX, near, ...named },
  ])
  if (answer?.kind !== 'providers') {
    return refuseFailure(c)
  }

  const found = answer.providers.map(({ peer }) => peer)
  return answerPeers(c, 'Providers', await entriesOf(c, found))
}

async function findPeer(c: EdgeContext): Promise<Response> {
  const text = c.req.param('peer') ?? ''
  const key = namedKey(text)?.key

  // Most IPFS peer ids use a hash that this DHT cannot store. Such an id is valid, so we respond
  // with "not found" rather than with an error.
  if (key === undefined) {
    return isPeerOfIpfs(text) ? answerPeers(c, 'Peers', []) : refuseBadKey(c)
  }

  const [answer] = await queryShards(c, [{ kind: 'get', key, of: 'signed' }])
  if (answer?.kind === 'nothing') {
    return answerPeers(c, 'Peers', [])
  }

  return answer?.kind === 'record'
    ? answerPeers(c, 'Peers', [peerEntry(key, answer.bytes)])
    : refuseFailure(c)
}

/**
 * Returns the multihash of an IPNS name or a PeerId, or undefined if the text is not the CID of a
 * libp2p key.
 */
function nameOf(text: string): Uint8Array | undefined {
  const cid = cidOf(text)
  return cid?.code === LIBP2P_KEY ? cid.multihash.bytes : undefined
}

/**
 * Returns true if the text is an IPFS peer id, either as the CID of a libp2p key or as a base58
 * multihash.
 */
function isPeerOfIpfs(text: string): boolean {
  return (nameOf(text) ?? unlessThrown(() => decode(base58btc.baseDecode(text)))) !== undefined
}

async function findClosestPeers(c: EdgeContext): Promise<Response> {
  const target = namedKey(c.req.param('key') ?? '')?.key
  if (target === undefined) {
    return refuseBadKey(c)
  }

  const [answer] = await queryShards(c, [{ kind: 'closest', target, limit: DHT_CLOSEST_MAX }])
  if (answer?.kind !== 'closest') {
    return refuseFailure(c)
  }

  const entries = answer.records.map(({ key, bytes }) => peerEntry(key, bytes))
  return answerPeers(c, 'Peers', entries)
}

async function getIpns(c: EdgeContext): Promise<Response> {
  const name = nameOf(c.req.param('name') ?? '')
  if (name === undefined) {
    return refuseBadKey(c)
  }

  const [answer] = await queryShards(c, [
    { kind: 'get', key: await ipnsKey(hash, name), of: 'signed' },
  ])
  if (answer?.kind === 'nothing') {
    return refuse(c, 404, 'no-such-record', 'nothing is published under this name')
  }

  const found = answer?.kind === 'record' ? readIpns(answer.bytes) : undefined
  if (answer?.kind !== 'record' || found === undefined) {
    return refuseFailure(c)
  }

  const seconds = Math.max(0, Math.min(60, Math.floor((answer.expiresAtMs - Date.now()) / 1_000)))
  const headers = { 'Content-Type': IPNS_TYPE, 'Cache-Control': `public, max-age=${seconds}` }
  c.header('Vary', 'Accept', { append: true })

  return c.body(found.record.slice() as Uint8Array<ArrayBuffer>, 200, headers)
}

/**
 * No pass is required, because the record's signature proves that its author holds the name's key.
 */
async function putIpns(c: EdgeContext): Promise<Response> {
  const name = nameOf(c.req.param('name') ?? '')
  if (name === undefined) {
    return refuseBadKey(c)
  }

  const body = c.get('bytes')
  const record = await verifyIpns(name, body)
  if (record === undefined) {
    return refuse(
      c,
      422,
      'unprocessable',
      'the record is malformed, expired, or not signed by the key of the name',
    )
  }

  const [answer] = await queryShards(c, [
    await withSource(c, { kind: 'put', record, owner: undefined }),
  ])
  if (answer?.kind === 'stored') {
    return c.body(null, 200)
  }

  if (answer?.kind !== 'refused') {
    return refuseFailure(c)
  }

  const { reason, retryAfterMs } = answer
  const status = REFUSAL_STATUS[reason] ?? 422
  return refuse(
    c,
    status,
    status === 422 ? 'unprocessable' : reason,
    `the record was refused: ${reason}`,
    {
      retryAfterMs,
    },
  )
}

const REFUSAL_STATUS: Readonly<Record<string, 409 | 429 | 500 | 503 | 507>> = {
  stale: 409,
  'rate-limited': 429,
  internal: 500,
  busy: 503,
  'over-quota': 507,
}

/** Looks up the announced addresses of all peers in one batch. */
async function entriesOf(
  c: EdgeContext,
  peers: readonly Uint8Array[],
): Promise<readonly PeerEntry[]> {
  const requests = peers.map((key): ShardRequest => ({ kind: 'get', key, of: 'signed' }))
  const answers = await queryShards(c, requests)
  return peers.map((peer, i) => {
    const answer = answers[i]
    return peerEntry(peer, answer?.kind === 'record' ? answer.bytes : undefined)
  })
}
