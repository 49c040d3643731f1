// The routes of the hop directory. Every peer reads the whole list, so a request reveals nothing about who it
// talks to.

import { bookkeeper } from '../../protocol/core/edge/bookkeeper.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { HOP_RECORD_BYTES } from '../../protocol/private/crypto/hop-record.ts'
import {
  censusOf,
  type HopApplication,
  type HopDirectoryService,
  LAYERS,
} from '../../protocol/private/directory.ts'
import { HOP_USERS_MAX } from '../../protocol/private/limits.ts'
import { paidWrite } from '../core/budget.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { addressOf } from '../core/middleware/client-address.ts'
import {
  base64url,
  base64urlOf,
  count,
  described,
  integer,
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
/** The cost of rewriting a hop's row. The number of hops is bounded, so their bytes are not charged. */
export const HOP_ENTRY_COST = { rows: 1, bytes: 0, keptDays: 1 }
export const NOT_CACHED = { 'Cache-Control': 'no-store' }

const layer = oneOf(LAYERS)
const signedKey = described(
  'A signed key (protocol/private/crypto/hop-record.ts)',
  base64urlOf(HOP_RECORD_BYTES),
)
const ListedHop = object(
  { id: peerId, layer, asn: count, country: text(), users: count, recordsAtMs: ms, records: list(signedKey) },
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
      since: described('The `frozenAtMs` of the previous response. Older records and ids are omitted', count),
    },
    answers: {
      200: json(
        'The hops of the network',
        object({ atMs: ms, frozenAtMs: ms, tickMs: count, keyTicks: count, hops: list(ListedHop), stored }),
      ),
    },
    handler: async (c) =>
      c.json(await directoryOf(c).list(Number(c.req.query('since') ?? 0)), 200, NOT_CACHED),
  },
  'POST /v1/private/hops': {
    summary: 'Register the caller as a hop, or renew its entry',
    access: { right: 'mail' },
    query: { network: networkName },
    body: json(
      'The hop to register. If `layer` is omitted, the edge chooses one',
      object({
        layer: optional(layer),
        users: integer({ minimum: 0, maximum: HOP_USERS_MAX.server }),
        records: list(signedKey, { minItems: 1, maxItems: RECORDS_MAX }),
      }),
    ),
    bytesMax: APPLICATION_BYTES_MAX,
    answers: {
      200: json('The assigned `layer`, which is absent if the directory has no free slot', object({ layer: optional(layer) })),
    },
    errors: { 400: ['malformed'] },
    handler: renewHop,
  },
  'GET /network/private': {
    summary: 'How many hops and users the private routes of a network have',
    access: 'viewer',
    query: { network: networkName },
    answers: { 200: json('The number of hops and users', object({ hops: count, users: count })) },
    async handler(c) {
      const { hops } = await directoryOf(c).list(Number.MAX_SAFE_INTEGER)
      return c.json({ hops: hops.length, users: censusOf(hops).users }, 200, NOT_CACHED)
    },
  },
}

async function renewHop(c: EdgeContext): Promise<Response> {
  const application = c.get('body') as HopApplication
  // In local development, the platform reports the same made-up location for every caller.
  const located =
    addressOf(c.req.raw) === undefined ? {} : (c.req.raw as { cf?: { asn?: unknown; country?: unknown } })
  const { asn, country } = located.cf ?? {}
  const peer = {
    id: peerIdText(c.get('pass').subject),
    asn: typeof asn === 'number' ? asn : 0,
    country: typeof country === 'string' ? country : '',
  }
  const renew = () => directoryOf(c).renew(peer, application)
  return c.json(
    { layer: await paidWrite(c, HOP_ENTRY_COST, renew, (layer) => layer !== undefined) },
    200,
    NOT_CACHED,
  )
}
