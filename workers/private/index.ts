// The edge's part in private messaging, which hides who talks to whom by sending each message
// through a chain of peers. Those peers are the *hops*, and a hop's *layer* is its position in a
// chain. The edge keeps a directory of the hops, and mailboxes for private messages. The packets
// that hops forward to each other never pass through these HTTP routes.
//
// Every peer reads the whole directory, so a request reveals nothing about whom the peer talks to.
// The last hop of a chain, the *delivery hop*, puts a message into the recipient's mailbox if the
// sender asks for that. The mailboxes use mail's Durable Objects under separate ids, so ordinary
// mail never sees a private message and never sends a receipt for one.

import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { SIZES } from '../../protocol/core/crypto/suite.ts'
import { serviceClient } from '../../protocol/core/edge/service-object.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { ENVELOPE_ID_BYTES, joinPutBatch } from '../../protocol/mail/frames.ts'
import { MAIL_TTL_MS } from '../../protocol/mail/limits.ts'
import { mailboxObjectName } from '../../protocol/mail/mailbox/devices.ts'
import { MAILBOX_PAGE_ENVELOPES_MAX } from '../../protocol/mail/mailbox/limits.ts'
import { HOP_RECORD_BYTES } from '../../protocol/private/crypto/hop-record.ts'
import { privateMailboxId, storedId } from '../../protocol/private/crypto/mailbox-id.ts'
import {
  type HopApplication,
  type HopDirectoryService,
  LAYERS,
  takeCensus,
} from '../../protocol/private/directory.ts'
import {
  MAILBOX_SALT_BYTES,
  PRIVATE_ENVELOPE_BYTES,
  PUT_HEADER_BYTES,
} from '../../protocol/private/frames.ts'
import { HOP_USERS_MAX, MAILBOX_DELETES_MAX } from '../../protocol/private/limits.ts'
import { PRIVATE_SETTINGS } from '../../protocol/private/settings.ts'
import { getPassKeys } from '../core/admission-context.ts'
import { getPayer, paidWrite, pay } from '../core/budget.ts'
import type { EdgeContext, EdgeFeature, Env, Namespace, Routes } from '../core/feature.ts'
import { getClientAddress } from '../core/middleware/client-address.ts'
import { refuse } from '../core/refusal.ts'
import * as s from '../core/schema.ts'
import type { MailboxStub } from '../mail/index.ts'

/**
 * A *record* is one of a hop's signed public keys. A hop has one for the current period, and
 * possibly another for the next.
 */
const RECORDS_MAX = 2
const APPLICATION_BYTES_MAX = 20_000
/**
 * The cost of rewriting a hop's row. The number of hops is bounded, so their bytes are not charged.
 */
const HOP_ENTRY_COST = { rows: 1, bytes: 0, retentionDays: 1 }

const layer = s.oneOf(LAYERS)
const signedKey = s.described(
  'A signed key (protocol/private/crypto/hop-record.ts)',
  s.base64urlBytes(HOP_RECORD_BYTES),
)
const ListedHop = s.object(
  {
    id: s.peerId,
    layer,
    asn: s.count,
    country: s.text(),
    users: s.count,
    recordsAtMs: s.ms,
    records: s.list(signedKey),
  },
  'ListedHop',
)
const storedIds = s.described(
  'Ids of envelopes that hops have put into mailboxes',
  s.list(s.base64url),
)

function getDirectory(c: EdgeContext) {
  return serviceClient<HopDirectoryService>(c.env, 'hops', `${c.get('network')}/`)
}

const directoryRoutes: Routes = {
  'GET /v1/private/hops': {
    summary: 'List the hops of private routes',
    access: { right: 'mail', anonymous: true },
    priority: 'normal',
    query: {
      network: s.networkName,
      since: s.described(
        'The `frozenAtMs` of the previous response. Older records and ids are omitted',
        s.count,
      ),
    },
    responses: {
      200: s.json(
        'The hops of the network',
        s.object({
          atMs: s.ms,
          frozenAtMs: s.ms,
          tickMs: s.count,
          keyTicks: s.count,
          hops: s.list(ListedHop),
          stored: storedIds,
        }),
      ),
    },
    handler: async (c) => c.json(await getDirectory(c).list(Number(c.req.query('since') ?? 0))),
  },
  'POST /v1/private/hops': {
    summary: 'Register the caller as a hop, or renew its entry',
    access: { right: 'mail' },
    query: { network: s.networkName },
    body: s.json(
      'The hop to register. If `layer` is omitted, the edge chooses one',
      s.object({
        layer: s.optional(layer),
        users: s.integer({ minimum: 0, maximum: HOP_USERS_MAX.server }),
        records: s.list(signedKey, { minItems: 1, maxItems: RECORDS_MAX }),
      }),
    ),
    bytesMax: APPLICATION_BYTES_MAX,
    responses: {
      200: s.json(
        'The assigned `layer`, which is absent if the directory has no free slot',
        s.object({ layer: s.optional(layer) }),
      ),
    },
    errors: { 400: ['malformed'] },
    handler: renewHop,
  },
  'GET /network/private': {
    summary: 'How many hops and users the private routes of a network have',
    access: 'viewer',
    query: { network: s.networkName },
    responses: {
      200: s.json('The number of hops and users', s.object({ hops: s.count, users: s.count })),
    },
    async handler(c) {
      // With a time in the far future, the list comes without keys and envelope ids.
      const { hops } = await getDirectory(c).list(Number.MAX_SAFE_INTEGER)
      return c.json({ hops: hops.length, users: takeCensus(hops).users })
    },
  },
}

async function renewHop(c: EdgeContext): Promise<Response> {
  const application = c.get('body') as HopApplication

  // In local development, the platform reports the same made-up location for every caller.
  const isLocal = getClientAddress(c.req.raw) === undefined
  const { cf } = c.req.raw as { cf?: { asn?: unknown; country?: unknown } }
  const location = isLocal ? undefined : cf
  const { asn, country } = location ?? {}

  const peer = {
    id: peerIdText(c.get('pass').subject),
    asn: typeof asn === 'number' ? asn : 0,
    country: typeof country === 'string' ? country : '',
  }

  const renew = () => getDirectory(c).renew(peer, application)
  const layer = await paidWrite(c, HOP_ENTRY_COST, renew, (assigned) => assigned !== undefined)

  return c.json({ layer })
}

interface Bindings extends Env {
  readonly MAILBOXES: Namespace<MailboxStub>
}

/** How much shorter than the full time to live a stored envelope's lifetime may appear. */
const EXPIRY_TOLERANCE_MS = 60_000
const SYNC_BYTES_MAX = 4_096
const PUT_BYTES = PUT_HEADER_BYTES + PRIVATE_ENVELOPE_BYTES
const SyncRequest = s.object({
  salt: s.described(
    'Identifies the mailbox, together with the id of the caller',
    s.base64urlBytes(MAILBOX_SALT_BYTES),
  ),
  accessKey: s.optional(
    s.described(
      'Opens the mailbox to senders that have this key, and to nobody else',
      s.base64urlBytes(SIZES.hash),
    ),
  ),
  cursor: s.optional(s.base64url),
  handled: s.described(
    'Ids of envelopes to delete',
    s.list(s.base64urlBytes(ENVELOPE_ID_BYTES), { maxItems: MAILBOX_DELETES_MAX }),
  ),
})
const Page = s.object({
  envelopes: s.list(s.object({ id: s.base64url, envelope: s.base64url })),
  cursor: s.base64url,
})

const privateMailRoutes: Routes = {
  'POST /v1/private/mailbox': {
    summary: "Open and read the caller's mailbox for private messages",
    access: { right: 'mail' },
    query: { network: s.networkName },
    body: s.json('Changes to the mailbox, and where to continue reading', SyncRequest),
    bytesMax: SYNC_BYTES_MAX,
    responses: { 200: s.json('The envelopes after the cursor', Page) },
    errors: { 400: ['malformed'] },
    handler: syncMailbox,
  },
  'POST /v1/private/mailboxes/:id': {
    summary: 'Put an envelope into a mailbox as a delivery hop, and list its id in the directory',
    access: { right: 'mail' },
    path: { id: s.peerId },
    query: { network: s.networkName },
    body: s.bytes('Priority, time to live, access proof and an envelope of 16 KiB'),
    bytesMax: PUT_BYTES,
    responses: {
      200: s.json(
        'Whether the envelope was stored. A refusal is not an error, because the hop only forwards the body',
        s.object({ isStored: s.flag }),
      ),
    },
    errors: { 400: ['malformed'] },
    handler: putForUser,
  },
}

function mailboxAt(c: EdgeContext, id: string): MailboxStub {
  const name = mailboxObjectName(c.get('network'), parsePeerId(id))
  return (c.env as Bindings).MAILBOXES.getByName(name)
}

/**
 * Stores an envelope (an encrypted message) that a delivery hop forwards. The sender would reveal
 * itself by asking the edge whether its envelope has arrived. We therefore confirm the delivery by
 * adding an id to the directory, which everyone reads.
 */
async function putForUser(c: EdgeContext): Promise<Response> {
  const put = c.get('bytes')
  if (put.length !== PUT_BYTES) {
    return refuse(c, 400, 'malformed', `the body must have ${PUT_BYTES} bytes`)
  }

  const mailbox = c.req.param('id') ?? ''

  // The first argument, the audience, is needed only to check a proof of work. A body of this size
  // cannot contain such a proof, so we pass zeros.
  const result = await mailboxAt(c, mailbox).put(
    new Uint8Array(SIZES.hash),
    joinPutBatch([put]),
    undefined,
    await getPayer(c),
  )

  const [stored] = result.ok ? result.stored : []

  // The sender does not authenticate the envelope's time to live, so a hop could shorten it to make
  // the message vanish. We confirm the delivery only if the envelope has its full lifetime.
  const expiryMinMs = Date.now() + MAIL_TTL_MS - EXPIRY_TOLERANCE_MS
  const isStored = stored !== undefined && stored.expiresAtMs > expiryMinMs

  if (isStored) {
    const { hash } = await getPassKeys(c.env)
    await pay(c, HOP_ENTRY_COST)

    const hop = peerIdText(c.get('pass').subject)
    const id = await storedId(hash, mailbox, stored.id)
    await getDirectory(c).stored(hop, id)
  }

  return c.json({ isStored })
}

/** Applies the owner's changes to its mailbox, and returns the next page of envelopes. */
async function syncMailbox(c: EdgeContext): Promise<Response> {
  const request = c.get('body') as s.TypeOf<typeof SyncRequest>
  const decoded = (text = '') => fromBase64url(text) ?? new Uint8Array()
  const salt = decoded(request.salt)
  const accessKey = decoded(request.accessKey)
  const handled = request.handled.map(decoded)

  const { hash } = await getPassKeys(c.env)
  const mailbox = mailboxAt(c, await privateMailboxId(hash, c.get('pass').subject, salt))

  if (request.accessKey !== undefined) {
    await mailbox.setAccess({ keys: [accessKey], strangers: false }, await getPayer(c))
  }

  if (handled.length > 0) {
    await mailbox.deleteEnvelopes(handled)
  }

  const cursor = request.cursor === undefined ? undefined : decoded(request.cursor)
  const page = await mailbox.page(cursor, MAILBOX_PAGE_ENVELOPES_MAX, await getPayer(c))
  if (page === undefined) {
    const problem = 'invalid cursor; pass the cursor of the previous response, or none'
    return refuse(c, 400, 'malformed', problem)
  }

  const envelopes = page.envelopes.map(({ id, envelope }) => ({
    id: toBase64url(id),
    envelope: toBase64url(envelope),
  }))

  return c.json({ envelopes, cursor: toBase64url(page.cursor) })
}

export const privateRoutes: EdgeFeature = {
  name: 'private',
  settings: PRIVATE_SETTINGS,
  routes: { ...directoryRoutes, ...privateMailRoutes },
}
