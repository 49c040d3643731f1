// The blacklist feature and its admin routes. Peers are banned either automatically or by an
// administrator. The Worker refuses banned peers using the isolate's copy of the list.
// docs/decisions/0003-abuse.md explains the design.
//
// Each network's list is stored in a Durable Object. An automatic ban follows from *offences*, such
// as flooding, which the Worker and the objects report to it. The first half of this file
// implements the hooks that the core calls, and the second half the routes.

import { routePath } from 'hono/route'
import {
  BlacklistCache,
  banRetryAfterMs,
  blacklistClient,
} from '../../../protocol/admin/blacklist/blacklist-cache.ts'
import {
  COPY_FRESH_MS,
  COPY_QUIET_MS,
  LISTING_UNTIL_MS_MAX,
} from '../../../protocol/admin/blacklist/limits.ts'
import { OFFENCES, toOffence } from '../../../protocol/admin/blacklist/offences.ts'
import { DEFAULT_NETWORK, roomObjectName } from '../../../protocol/core/base/names.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { compatUserPeer } from '../../core/access/compat-clients.ts'
import { addAuditDetails } from '../../core/audit.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import { logFailure } from '../../core/metrics/log.ts'
import { type HttpRefusal, isUpgrade, refuse } from '../../core/refusal.ts'
import * as s from '../../core/schema.ts'

/** Stays well below the Free plan's limit of 1,000 Durable Object calls per request. */
const ROOMS_NOTIFIED_MAX = 500

/** Shared by all requests of this isolate. */
const copies = new BlacklistCache()

export const getBlacklist = (c: EdgeContext, network: string) => blacklistClient(c.env, network)

// ---- enforcement --------------------------------------------------------------------------------

/** Resolves to a refusal if the peer is banned. */
async function admit(c: EdgeContext, peer: Uint8Array): Promise<HttpRefusal | undefined> {
  const network = c.get('network')
  const copy = copies.of(network)

  // Fetching the list delays the request, so we decide how old our copy may be. If the copy bans
  // this peer, it must be fresh, because the ban may have been lifted. If it does not, an older
  // copy will do. Its age does not matter at all if a Durable Object will check the peer again.
  const isBannedInCopy = copy.findBan(peer, Date.now()) !== undefined
  const mayUseAnyCopy = !isBannedInCopy && isCheckedByObject(c)
  const ageMsMax = isBannedInCopy ? COPY_FRESH_MS : COPY_QUIET_MS
  const mustWait = !mayUseAnyCopy && copy.needsFetch(ageMsMax, Date.now())
  if (mustWait) {
    await refreshList(c, network)
  }

  const ban = copy.findBan(peer, Date.now())
  if (ban === undefined) {
    return undefined
  }

  const { untilMs } = ban
  const until = untilMs === null ? 'an administrator removes it' : new Date(untilMs).toISOString()
  const retryAfterMs = banRetryAfterMs(untilMs, Date.now())

  return [
    403,
    'blacklisted',
    `this peer is on the blacklist of this network until ${until}`,
    { retryAfterMs },
  ]
}

/**
 * Returns true if the peer will be checked against the blacklist again later, so that the Worker
 * need not fetch the list. A Durable Object checks the peer when it opens a Waypost socket, or
 * renews that socket's authorization (its *lease*). A request for a pass, the credential that
 * proves a peer's id, needs no check, because each use of the pass gets one.
 */
function isCheckedByObject(c: EdgeContext): boolean {
  const path = routePath(c, -1)
  if (!isUpgrade(c.req.raw)) {
    return path.endsWith('/lease') || path === '/v1/passes'
  }

  const opensSocket = 101 in (c.get('route')?.responses ?? {})
  return path.startsWith('/v1/') && opensSocket
}

/** Reports an offence in the background. The answer also refreshes this isolate's copy. */
function offended(c: EdgeContext, peer: Uint8Array, reason: string): void {
  const offence = toOffence(reason)
  if (offence === undefined) {
    return
  }

  const network = c.get('network')
  const copy = copies.of(network)
  const report = getBlacklist(c, network).offended({ peer, counts: { [offence]: 1 } }, copy.version)

  // A failed report is not retried, but the peer's next offence causes a new report.
  c.executionCtx.waitUntil(
    report.then((list) => copy.update(list, Date.now())).catch(logFailure('reporting an offence')),
  )
}

/** Lifts an automatic ban. A ban that an administrator set remains. */
async function pardon(c: EdgeContext, peer: Uint8Array): Promise<void> {
  const network = c.get('network')
  const listing = await getBlacklist(c, network).listing(peer)

  if (listing?.source === 'automatic') {
    await getBlacklist(c, network).unban(peer)
    await refreshList(c, network)
  }
}

/**
 * Updates this isolate's copy of the list. If the list cannot be read, the old copy stays in force.
 * Refusing requests instead would let the failure of one object take down the whole network.
 */
async function refreshList(c: EdgeContext, network: string): Promise<void> {
  const copy = copies.of(network)
  try {
    copy.update(await getBlacklist(c, network).listedSince(copy.version), Date.now())
  } catch (error) {
    logFailure('reading the blacklist')(error)
    copy.pauseFetches(Date.now())
  }
}

/**
 * Makes the peer's rooms fetch the blacklist immediately. If we do not know about a room, or the
 * room does not respond, it fetches the blacklist when it handles a later message.
 */
async function notifyRooms(c: EdgeContext, network: string, peer: Uint8Array): Promise<void> {
  const findRooms = ({ roomsOf }: EdgeFeature) =>
    roomsOf?.(c, network, peer).catch(logFailure('finding a banned peer'))
  const roomsByFeature = await Promise.all(c.get('features').map(findRooms))
  const rooms = roomsByFeature.flatMap((names) => names ?? []).slice(0, ROOMS_NOTIFIED_MAX)

  const notify = (room: string) =>
    c.env.ROOMS.getByName(roomObjectName(network, room))
      .callFeature('blacklist', undefined)
      .catch(logFailure('notifying a room of a ban'))
  await Promise.all(rooms.map(notify))
}

// ---- admin routes -------------------------------------------------------------------------------

/** The maximum length of an administrator's note on a ban. */
const LISTING_NOTE_LENGTH_MAX = 500
/** The maximum size of a request to ban a peer. */
const LISTING_BODY_BYTES_MAX = 4 * KIB

const REASONS = ['admin', ...OFFENCES] as const
const reason = s.oneOf(REASONS)
const note = s.text({ maxLength: LISTING_NOTE_LENGTH_MAX })
const untilMs = s.nullable(
  s.described(
    'When the ban ends, or null if it lasts until an administrator removes it',
    s.integer({ minimum: 0, maximum: LISTING_UNTIL_MS_MAX }),
  ),
)

export const Listing = s.object(
  {
    id: s.peerId,
    reason,
    source: s.oneOf(['automatic', 'admin']),
    sinceMs: s.ms,
    untilMs,
    offences: s.object(
      Object.fromEntries(OFFENCES.map((offence) => [offence, s.optional(s.count)])),
    ),
    note: s.optional(note),
  },
  'Listing',
)

const NewListing = s.object({
  network: s.optional(s.networkName),
  id: s.optional(s.peerId),
  compatUser: s.optional(
    s.described('The `userId` of a third-party client, as an alternative to `id`', s.text()),
  ),
  reason,
  untilMs: s.optional(untilMs),
  note: s.optional(note),
})

const admin = { priority: 'critical', access: 'admin' } as const
const query = { network: s.networkName }

export const blacklist: EdgeFeature = {
  name: 'blacklist',
  admit,
  offended,
  pardon,
  routes: {
    'GET /network/blacklist': {
      ...admin,
      summary: 'Show the blacklist of a network',
      query,
      responses: {
        200: s.json(
          'The current bans, newest first',
          s.object({ network: s.networkName, entries: s.list(Listing) }, 'Blacklist'),
        ),
      },
      handler: showBlacklist,
    },
    'POST /network/blacklist': {
      ...admin,
      summary: 'Blacklist a peer',
      body: s.json('The peer to ban, the reason, and when the ban ends', NewListing),
      bytesMax: LISTING_BODY_BYTES_MAX,
      responses: { 201: s.json('The peer is banned', Listing) },
      errors: { 415: ['unsupported-media-type'], 507: ['over-quota'] },
      handler: banPeer,
    },
    'DELETE /network/blacklist/:id': {
      ...admin,
      summary: 'Remove a peer from the blacklist',
      path: { id: s.peerId },
      query,
      responses: { 204: { description: 'The ban was lifted' } },
      errors: { 404: ['no-such-listing'] },
      handler: unbanPeer,
    },
  },
}

async function showBlacklist(c: EdgeContext): Promise<Response> {
  const network = c.get('network')
  const listings = await getBlacklist(c, network).listings()
  const entries = listings.toSorted((a, b) => b.sinceMs - a.sinceMs)

  return c.json({ network, entries })
}

async function banPeer(c: EdgeContext): Promise<Response> {
  const body = c.get('body') as s.TypeOf<typeof NewListing>
  const { network = DEFAULT_NETWORK, id, compatUser, ...fields } = body
  const terms = { untilMs: null, ...fields }

  const namesOnePeer = (id === undefined) !== (compatUser === undefined)
  if (!namesOnePeer) {
    return refuse(c, 400, 'malformed', 'the body must have either `id` or `compatUser`')
  }

  if (terms.untilMs !== null && terms.untilMs <= Date.now()) {
    return refuse(c, 400, 'malformed', 'body.untilMs must be a time in the future')
  }

  const peer = id === undefined ? await compatUserPeer(compatUser ?? '') : parsePeerId(id)
  addAuditDetails(c, { network, id: peerIdText(peer), ...terms })

  const listing = await getBlacklist(c, network).ban(peer, terms)
  if (listing === undefined) {
    return refuse(c, 507, 'over-quota', 'the blacklist is full; remove one of the manual bans')
  }

  await Promise.all([refreshList(c, network), notifyRooms(c, network, peer)])
  return c.json(listing, 201)
}

async function unbanPeer(c: EdgeContext): Promise<Response> {
  const network = c.get('network')
  const peer = parsePeerId(c.req.param('id') ?? '')
  const wasBanned = await getBlacklist(c, network).unban(peer)
  await refreshList(c, network)

  if (!wasBanned) {
    return refuse(c, 404, 'no-such-listing', 'this peer is not listed')
  }

  return c.body(null, 204)
}
