// The routes of the hop directory. A private message passes through a chain of peers, the *hops*,
// and a hop's *layer* is its position in a chain. Hops register here, and every peer reads the
// whole list, so a request reveals nothing about whom the peer talks to. A socket tells each peer
// when there is something new to read.

import * as v from 'valibot'
import type { HopDirectory } from '../../../durable-objects/experimental/private/index.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { HOP_RECORD_BYTES } from '../../../protocol/experimental/private/crypto/hop-record.ts'
import {
  HOP_ASN_HEADER,
  type HopIdentity,
  LAYERS,
  type Layer,
  takeCensus,
  UNKNOWN_ASN,
} from '../../../protocol/experimental/private/directory.ts'
import { HOP_USERS_MAX } from '../../../protocol/experimental/private/limits.ts'
import { getAddressOrPrefix } from '../../core/client-address.ts'
import type { EdgeContext, Env, Namespace, Routes, Stub } from '../../core/feature.ts'
import { paidWrite } from '../../core/payments.ts'
import { route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { socketRequest, socketRoute } from '../../core/sockets.ts'

interface Bindings extends Env {
  readonly HOP_DIRECTORIES: Namespace<Stub<HopDirectory>>
}

/** A hop publishes its current key, and the next one shortly before it changes keys. */
const RECORDS_MAX = 2
const REGISTRATION_BYTES_MAX = 20_000
/**
 * The cost of rewriting a hop's row. The number of hops is bounded, so their bytes are not charged.
 */
export const HOP_ENTRY_COST = { rows: 1, bytes: 0 }

const layer = v.picklist(LAYERS)
const record = s.described(
  "One of the hop's public keys, with its signature (protocol/experimental/private/crypto/hop-record.ts)",
  s.base64urlBytes(HOP_RECORD_BYTES),
)
const ListedHop = s.titled('ListedHop', {
  id: s.peerId,
  layer,
  asn: s.count,
  country: v.string(),
  users: s.described('How many users the hop says it has', s.count),
  recordsAtMs: s.described('When the hop last changed its records', s.ms),
  records: v.array(record),
})
const HopList = v.object({
  atMs: s.described("The current time on the edge's clock, which all peers follow", s.ms),
  frozenAtMs: s.described(
    'When the edge took this snapshot of the list. All peers get the same one until the list changes',
    s.ms,
  ),
  tickMs: s.described('The length of a tick, the interval at which messages move', s.count),
  keyTicks: s.described("For how many ticks a hop's key is valid", s.count),
  hops: v.array(ListedHop),
  stored: s.described(
    'Confirmations of messages that have reached a mailbox. A sender looks for its own among them',
    v.array(s.base64url),
  ),
})

export function getDirectory(c: EdgeContext): Stub<HopDirectory> {
  return (c.env as Bindings).HOP_DIRECTORIES.getByName(`${c.get('network')}/hops`)
}

function identifyHop(c: EdgeContext): HopIdentity {
  // In local development, the platform reports the same made-up location for every caller.
  const isLocal = getAddressOrPrefix(c.req.raw) === undefined
  const { cf } = c.req.raw as { cf?: { asn?: unknown; country?: unknown } }
  const location = isLocal ? undefined : cf
  const { asn, country } = location ?? {}

  return {
    id: peerIdText(c.get('pass').subject),
    asn: typeof asn === 'number' ? asn : UNKNOWN_ASN,
    country: typeof country === 'string' ? country : '',
  }
}

const Registration = s.strictObject({
  layer: v.optional(layer),
  users: s.integer(0, HOP_USERS_MAX.server),
  records: v.pipe(v.array(record), v.minLength(1), v.maxLength(RECORDS_MAX)),
})

export const directoryRoutes: Routes = {
  'GET /v1/private/hops': route({
    summary: 'List the hops of private routes',
    access: { right: 'mail', anonymous: true },
    priority: 'normal',
    query: {
      network: s.network,
      since: s.described(
        'The `frozenAtMs` of the previous response. Older records and confirmations are omitted',
        v.optional(s.count),
      ),
    },
    responses: {
      200: s.json('The hops of the network', HopList),
    },
    handler: async (c) => c.json(await getDirectory(c).list(c.req.valid('query').since ?? 0)),
  }),
  'POST /v1/private/hops': route({
    summary: 'Register the caller as a hop, or update its registration',
    access: { right: 'mail' },
    query: { network: s.network },
    body: s.json('The hop to register. If `layer` is omitted, the edge chooses one', Registration),
    bytesMax: REGISTRATION_BYTES_MAX,
    responses: {
      200: s.json(
        'The assigned `layer`, which is absent if the directory has no free slot',
        v.object({ layer: v.optional(layer) }),
      ),
    },
    errors: { 400: ['malformed'] },
    async handler(c) {
      const registration = c.req.valid('json')
      const register = () => getDirectory(c).register(identifyHop(c), registration)

      // If the directory is full, it assigns no layer and stores nothing, so the write is refunded.
      const wasStored = (assignedLayer: Layer | undefined) => assignedLayer !== undefined
      const assignedLayer = await paidWrite(c, HOP_ENTRY_COST, register, wasStored)

      return c.json({ layer: assignedLayer })
    },
  }),
  ...socketRoute('/v1/private/notices', {
    summary: 'Learn over a WebSocket when there is a new list of hops, or a new confirmation',
    access: { right: 'mail' },
    description:
      'The join request and the pass are sent as subprotocols, as for a room. The notices are defined in protocol/experimental/private/frames.ts.',
    path: {},
    query: {
      network: s.network,
      role: s.described(
        'A registered hop stays listed while a socket with the role `hop` pings',
        v.optional(v.picklist(['user', 'hop'])),
      ),
    },
    async handler(c) {
      const isHop = c.req.valid('query').role === 'hop'
      const headers = isHop ? { [HOP_ASN_HEADER]: String(identifyHop(c).asn) } : {}
      return getDirectory(c).fetch(await socketRequest(c, headers))
    },
    findObject: getDirectory,
  }),
  'GET /network/private': route({
    summary: 'How many hops and users the private routes of a network have',
    access: 'viewer',
    query: { network: s.network },
    responses: {
      200: s.json('The number of hops and users', v.object({ hops: s.count, users: s.count })),
    },
    async handler(c) {
      // With a time in the far future, the list comes without records and confirmations.
      const { hops } = await getDirectory(c).list(Number.MAX_SAFE_INTEGER)
      return c.json({ hops: hops.length, users: takeCensus(hops).users })
    },
  }),
}
