// Routes of the directory of hops. Every peer reads the whole list, so a request reveals no contact.

import { bookkeeper } from '../../protocol/core/bookkeeper.ts'
import { peerIdText } from '../../protocol/core/peer-id.ts'
import { fromBase64url } from '../../protocol/core/wire/base64url-decoder.ts'
import { HOP_RECORD_BYTES } from '../../protocol/private/crypto/hop-record.ts'
import {
  censusOf,
  type HopApplication,
  type HopDirectoryService,
  LAYERS,
} from '../../protocol/private/directory.ts'
import { HOP_USERS_MAX } from '../../protocol/private/limits.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { addressOf } from '../core/middleware/client-address.ts'
import { refuse } from '../core/refusal.ts'
import { objectIn, readAtMost } from '../core/request-body.ts'
import {
  base64url,
  count,
  described,
  json,
  list,
  ms,
  networkName,
  object,
  oneOf,
  optional,
  peerId,
  text,
} from '../core/schema.ts'

/** A hop has a key for this period, and perhaps one for the next. */
const RECORDS_MAX = 2
const APPLICATION_BYTES_MAX = 20_000
export const NOT_CACHED = { 'Cache-Control': 'no-store' }

const layer = oneOf(LAYERS)
const records = described('Signed keys (protocol/private/crypto/hop-record.ts)', list(base64url))
const ListedHop = object(
  { id: peerId, layer, asn: count, country: text(), users: count, recordsAtMs: ms, records },
  'ListedHop',
)
const stored = described('Ids of envelopes that hops have put into mailboxes', list(base64url))

export function directoryOf(c: EdgeContext) {
  return bookkeeper<HopDirectoryService>(c.env, 'hops', `${c.get('network')}/`)
}

export const directoryRoutes: Routes = {
  'GET /v1/private/hops': {
    summary: 'List the hops of private routes',
    access: { right: 'mail', anonymous: true },
    priority: 'normal',
    query: {
      network: networkName,
      since: described('`frozenAtMs` of the last answer. Older records and ids are left out', count),
    },
    answers: {
      200: json(
        'The list',
        object({ atMs: ms, frozenAtMs: ms, tickMs: count, keyTicks: count, hops: list(ListedHop), stored }),
      ),
    },
    handler: async (c) =>
      c.json(await directoryOf(c).list(Number(c.req.query('since') ?? 0)), 200, NOT_CACHED),
  },
  'POST /v1/private/hops': {
    summary: 'List the caller as a hop, or renew its entry',
    access: { right: 'mail' },
    query: { network: networkName },
    body: json(
      'Without `layer`, the edge chooses one',
      object({ layer: optional(layer), users: count, records }),
    ),
    answers: {
      200: json('`layer` is missing if the directory has no place', object({ layer: optional(layer) })),
    },
    errors: { 400: ['malformed'] },
    handler: renewHop,
  },
  'GET /network/private': {
    summary: 'How many hops and users the private routes of a network have',
    access: 'viewer',
    query: { network: networkName },
    answers: { 200: json('The numbers', object({ hops: count, users: count })) },
    async handler(c) {
      const { hops } = await directoryOf(c).list(Number.MAX_SAFE_INTEGER)
      return c.json({ hops: hops.length, users: censusOf(hops).users }, 200, NOT_CACHED)
    },
  },
}

async function renewHop(c: EdgeContext): Promise<Response> {
  const body = await readAtMost(c.req.raw, APPLICATION_BYTES_MAX)
  const application = body && applicationIn(body)
  if (application === undefined)
    return refuse(
      c,
      400,
      'malformed',
      `the body must be { "users", "records", "layer"? }, with up to ${HOP_USERS_MAX.server} users and ${RECORDS_MAX} records`,
    )
  // A local edge invents one location for all its callers.
  const located =
    addressOf(c.req.raw) === undefined ? {} : (c.req.raw as { cf?: { asn?: unknown; country?: unknown } })
  const { asn, country } = located.cf ?? {}
  const peer = {
    id: peerIdText(c.get('pass').subject),
    asn: typeof asn === 'number' ? asn : 0,
    country: typeof country === 'string' ? country : '',
  }
  return c.json({ layer: await directoryOf(c).renew(peer, application) }, 200, NOT_CACHED)
}

function applicationIn(body: Uint8Array): HopApplication | undefined {
  const { layer: wanted, users, records } = objectIn(body)
  const layer = LAYERS.find((each) => each === wanted)
  const isRecord = (each: unknown) =>
    typeof each === 'string' && fromBase64url(each)?.length === HOP_RECORD_BYTES
  const areRecords =
    Array.isArray(records) && records.length > 0 && records.length <= RECORDS_MAX && records.every(isRecord)
  const areUsers =
    typeof users === 'number' && Number.isInteger(users) && users >= 0 && users <= HOP_USERS_MAX.server
  return areRecords && areUsers && layer === wanted ? { layer, users, records } : undefined
}
