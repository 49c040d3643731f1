// The DHT over HTTP: records by key, the peers closest to a target, and the providers of a key. Reads need no pass.
// Writes are verified before a shard sees them.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { REGIONS, type Region } from '../../protocol/core/edge/regions.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import {
  DHT_CLOSEST_MAX,
  DHT_PROVIDERS_ANSWERED_MAX,
  DHT_TTL_SECONDS_MAX,
  DHT_VALUE_BYTES_MAX,
} from '../../protocol/dht/limits.ts'
import { PROVIDED_LIST_BYTES_MAX, readProvidedList } from '../../protocol/dht/records/provider-list.ts'
import { RECORD_BYTES_MAX } from '../../protocol/dht/records/record.ts'
import { encodeValue, readValue } from '../../protocol/dht/records/value.ts'
import type { DhtAnswer, DhtQuestion, DhtRefusal } from '../../protocol/dht/types.ts'
import { type EdgeContext, type Route, type Routes, reportOffence } from '../core/feature.ts'
import { type ErrorStatus, refuse } from '../core/refusal.ts'
import { regionOf } from '../core/region.ts'
import { readAtMost } from '../core/request-body.ts'
import {
  base64url,
  bytes,
  count,
  described,
  flag,
  integer,
  json,
  list,
  ms,
  networkName,
  OCTETS,
  object,
  oneOf,
  peerId,
  type TypeOf,
  text,
} from '../core/schema.ts'
import { type NamedKey, namedKey } from './record-keys.ts'
import { ask } from './verified-requests.ts'

/** A name or an announcement, signed by its owner. Other bodies are values. */
const RECORD_TYPE = 'application/vnd.waypost.record'

const Stored = object({ expiresAt: ms, isNew: flag }, 'Stored')
const ClosestPeers = object({ peers: list(object({ id: peerId, record: base64url })) }, 'ClosestPeers')
const Providers = object(
  {
    heads: described('Signed announcements', list(base64url)),
    providers: list(
      object({
        peer: peerId,
        head: described('Which of the announcements', count),
        index: count,
        path: described('Proves that the key is in the announcement', base64url),
        expiresAt: ms,
      }),
    ),
  },
  'Providers',
)

const network = networkName
const key = described('A CID, a PeerId, or the multihash of any key', text())
const limit = (most: number) =>
  described('How many at most', integer({ minimum: 1, maximum: most, default: most }))

const READ_ERRORS = { 400: ['bad-name'], 503: ['busy'] }
const WRITE: Pick<Route, 'access' | 'answers' | 'errors'> = {
  access: { right: 'dht' },
  answers: { 200: json('It was stored before', Stored), 201: json('It is stored', Stored) },
  errors: {
    400: ['bad-name', 'malformed'],
    403: ['wrong-key', 'wrong-signature'],
    409: ['stale'],
    410: ['expired'],
    415: ['unsupported-media-type'],
    503: ['busy'],
    507: ['over-quota'],
  },
}

export const dhtRoutes: Routes = {
  'PUT /v1/dht/records/:key': {
    ...WRITE,
    summary: 'Store a value or a signed record',
    path: { key },
    query: {
      network,
      ttl: described(
        'Seconds that a value is stored',
        integer({ minimum: 1, maximum: DHT_TTL_SECONDS_MAX.value, default: DHT_TTL_SECONDS_MAX.value }),
      ),
    },
    body: bytes('A value whose digest is the key, or a record that its owner signed', OCTETS, RECORD_TYPE),
    handler: putRecord,
  },
  'GET /v1/dht/records/:key': {
    summary: 'Get what is stored under a key',
    access: { right: 'dht', anonymous: true },
    path: { key },
    query: { network, of: described('Which, if there are both', oneOf(['signed', 'value'])) },
    headers: { 'If-None-Match': described('The ETag of the copy that the client has', text()) },
    answers: {
      200: {
        ...bytes('A value or a signed record', OCTETS, RECORD_TYPE),
        headers: { ETag: 'Of these bytes', 'X-Expires-At': 'Milliseconds since 1970' },
      },
      304: { description: 'The copy of the client is current' },
    },
    errors: { ...READ_ERRORS, 404: ['no-such-record'] },
    handler: getRecord,
  },
  'GET /v1/dht/peers/:target': {
    summary: 'Find the announced peers that are closest to a key',
    access: { right: 'dht', anonymous: true },
    path: { target: key },
    query: { network, limit: limit(DHT_CLOSEST_MAX) },
    answers: { 200: json('The closest first', ClosestPeers) },
    errors: READ_ERRORS,
    handler: closestPeers,
  },
  'POST /v1/dht/providers': {
    ...WRITE,
    summary: 'Announce that the peer provides one to a thousand keys',
    query: { network },
    body: bytes('A signed announcement of the keys'),
    handler: (c) => provide(c as EdgeContext, undefined),
  },
  'POST /v1/dht/providers/:key': {
    ...WRITE,
    summary: 'Announce that the peer provides this key, and others',
    path: { key },
    query: { network },
    body: bytes('A signed announcement of the keys. This key must be one of them'),
    handler: provideKey,
  },
  'GET /v1/dht/providers/:key': {
    summary: 'Find the providers of a key',
    access: { right: 'dht', anonymous: true },
    path: { key },
    query: {
      network,
      limit: limit(DHT_PROVIDERS_ANSWERED_MAX),
      near: described('Providers of this region first, in up to half of the places', oneOf(REGIONS)),
    },
    answers: { 200: json('With proofs', Providers) },
    errors: READ_ERRORS,
    handler: findProviders,
  },
}

const NO_STORE = { 'Cache-Control': 'no-store' }

const ERRORS: Readonly<Record<DhtRefusal, readonly [ErrorStatus, string]>> = {
  malformed: [400, 'the body does not have the layout of a record'],
  'too-large': [413, 'the body is longer than a record may be'],
  'wrong-key': [403, 'the key does not match these bytes, their signer, or the pass'],
  'wrong-signature': [403, 'the signature is wrong'],
  expired: [410, 'the record has expired, begins in the future, or is valid for too long'],
  stale: [409, 'a newer record is stored'],
  'over-quota': [507, 'the quota of this peer or address is full'],
  'rate-limited': [429, 'too many requests; try again later'],
  busy: [503, 'the shard has too much to do; try again later'],
  quota: [429, 'a quota of the edge is used up'],
  internal: [500, 'the shard failed; try again'],
}

/** An answer that is no refusal has an unexpected kind here, and is reported as an internal error. */
function refuseAnswer(c: EdgeContext, answer: DhtAnswer): Response {
  const { reason, retryAfterMs } =
    answer.kind === 'refused' ? answer : ({ reason: 'internal', retryAfterMs: 0 } as const)
  return refuse(c, ERRORS[reason][0], reason, ERRORS[reason][1], { retryAfterMs })
}

const refuseBadKey = (c: EdgeContext) =>
  refuse(c, 400, 'bad-name', 'invalid key; use a CID, a PeerId, or a multihash of 32 bytes')

async function putRecord(c: EdgeContext): Promise<Response> {
  const named = namedKey(c.req.param('key') ?? '')
  if (named === undefined) return refuseBadKey(c)
  const body = await readAtMost(c.req.raw, RECORD_BYTES_MAX)
  if (body === undefined) return refuse(c, 413, 'too-large', ERRORS['too-large'][1])
  const type = c.req.header('Content-Type')?.split(';')[0]?.trim().toLowerCase() ?? OCTETS
  if (type !== OCTETS && type !== RECORD_TYPE)
    return refuse(
      c,
      415,
      'unsupported-media-type',
      `the Content-Type must be ${OCTETS} for a value, or ${RECORD_TYPE}`,
    )
  const record = type === RECORD_TYPE ? body : valueRecord(c, named, body)
  return record === undefined
    ? refuse(c, 413, 'too-large', ERRORS['too-large'][1])
    : store(c, { kind: 'put', key: named.key, record })
}

/** Returns undefined if the value is too large. */
function valueRecord(c: EdgeContext, { hashCode }: NamedKey, value: Uint8Array): Uint8Array | undefined {
  const ttlSeconds = Number(c.req.query('ttl') ?? DHT_TTL_SECONDS_MAX.value)
  return value.length > DHT_VALUE_BYTES_MAX ? undefined : encodeValue({ code: hashCode, ttlSeconds, value })
}

async function getRecord(c: EdgeContext): Promise<Response> {
  const key = namedKey(c.req.param('key') ?? '')?.key
  if (key === undefined) return refuseBadKey(c)
  const of = c.req.query('of') as 'signed' | 'value' | undefined
  const answer = await ask(c, { kind: 'get', key, ...(of && { of }) })
  if (answer.kind === 'nothing')
    return refuse(c, 404, 'no-such-record', 'nothing is stored under this key', { headers: NO_STORE })
  if (answer.kind !== 'record') return refuseAnswer(c, answer)
  const value = readValue(answer.bytes)?.value
  const headers = {
    'X-Expires-At': `${answer.expiresAtMs}`,
    'Cache-Control': value === undefined ? 'no-cache' : immutableUntil(answer.expiresAtMs),
    ETag: await tagOf(key, value === undefined ? answer.bytes : undefined),
  }
  if (isOneOf(headers.ETag, c.req.header('If-None-Match'))) return c.body(null, 304, headers)
  const type = value === undefined ? RECORD_TYPE : OCTETS
  return c.body(ownBytes(value ?? answer.bytes), 200, { ...headers, 'Content-Type': type })
}

/** A value is stored under its own digest, so it never changes. */
function immutableUntil(expiresAtMs: number): string {
  const secondsLeft = Math.max(0, Math.floor((expiresAtMs - Date.now()) / 1_000))
  return `public, max-age=${secondsLeft}, immutable`
}

/** The tag of a value is its key. That of a signed record is its digest. */
async function tagOf(key: Uint8Array, signed: Uint8Array | undefined): Promise<string> {
  return `"${toBase64url(signed === undefined ? key : await sha256(signed))}"`
}

/** Proxies that compress an answer make its tag a weak one. The bytes within are the same. */
function isOneOf(tag: string, asked: string | undefined): boolean {
  const tags = (asked ?? '').split(',').map((each) => each.trim().replace(/^W\//, ''))
  return tags.includes(tag) || tags.includes('*')
}

const { sha256 } = nativeHash(crypto.subtle as unknown as Subtle)

/** A body is sent with its whole buffer, so a view must be copied. */
function ownBytes(bytes: Uint8Array): Uint8Array<ArrayBuffer> {
  return bytes.slice() as Uint8Array<ArrayBuffer>
}

async function closestPeers(c: EdgeContext): Promise<Response> {
  const target = namedKey(c.req.param('target') ?? '')?.key
  if (target === undefined) return refuseBadKey(c)
  const answer = await ask(c, {
    kind: 'closest',
    target,
    limit: Number(c.req.query('limit') ?? DHT_CLOSEST_MAX),
  })
  if (answer.kind !== 'closest') return refuseAnswer(c, answer)
  const peers = answer.records.map(({ key, bytes }) => ({ id: peerIdText(key), record: toBase64url(bytes) }))
  return c.json({ peers } satisfies TypeOf<typeof ClosestPeers>, 200, NO_STORE)
}

function provideKey(c: EdgeContext): Response | Promise<Response> {
  const key = namedKey(c.req.param('key') ?? '')?.key
  return key === undefined ? refuseBadKey(c) : provide(c, key)
}

/** `key`: one that must be among the announced keys. */
async function provide(c: EdgeContext, key: Uint8Array | undefined): Promise<Response> {
  const announcement = await readAtMost(c.req.raw, PROVIDED_LIST_BYTES_MAX)
  if (announcement === undefined) return refuse(c, 413, 'too-large', ERRORS['too-large'][1])
  const keys = readProvidedList(announcement)?.keys
  if (key !== undefined && keys?.some((one) => equalBytes(one, key)) === false)
    return refuse(c, 403, 'wrong-key', 'the key in the path is not among the announced keys')
  return store(c, { kind: 'provide', announcement })
}

async function findProviders(c: EdgeContext): Promise<Response> {
  const key = namedKey(c.req.param('key') ?? '')?.key
  if (key === undefined) return refuseBadKey(c)
  const limit = Number(c.req.query('limit') ?? DHT_PROVIDERS_ANSWERED_MAX)
  const near = (c.req.query('near') as Region | undefined) ?? regionOf(c.req.raw)
  const answer = await ask(c, { kind: 'providers', key, limit, near })
  if (answer.kind !== 'providers') return refuseAnswer(c, answer)
  const body: TypeOf<typeof Providers> = {
    heads: answer.heads.map(toBase64url),
    providers: answer.providers.map(({ peer, head, index, path, expiresAtMs }) => ({
      peer: peerIdText(peer),
      head,
      index,
      path: toBase64url(path),
      expiresAt: expiresAtMs,
    })),
  }
  return c.json(body, 200, NO_STORE)
}

async function store(c: EdgeContext, question: DhtQuestion): Promise<Response> {
  const { subject } = c.get('pass')
  const answer = await ask(c, question, subject)
  // Reports forgeries only. Shards report all other offences.
  if (answer.kind === 'refused' && answer.reason.startsWith('wrong-'))
    reportOffence(c, subject, answer.reason)
  if (answer.kind !== 'stored') return refuseAnswer(c, answer)
  const { expiresAtMs, isNew } = answer
  return c.json(
    { expiresAt: expiresAtMs, isNew } satisfies TypeOf<typeof Stored>,
    isNew ? 201 : 200,
    NO_STORE,
  )
}
