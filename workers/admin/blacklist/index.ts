// The blacklist feature, and the routes with which an administrator lists, bans and unbans peers.
// enforcement.ts refuses banned peers, and reports the offences that lead to automatic bans.
// docs/decisions/0003-abuse.md explains the design.

import { BAN_UNTIL_MS_MAX } from '../../../protocol/admin/blacklist/limits.ts'
import { OFFENCES } from '../../../protocol/admin/blacklist/offences.ts'
import { DEFAULT_NETWORK } from '../../../protocol/core/base/names.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { compatUserPeer } from '../../core/access/route-access.ts'
import { addAuditDetails } from '../../core/admin-token.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import { refuse } from '../../core/refusal.ts'
import * as s from '../../core/schema.ts'
import { getBody } from '../../core/validation.ts'
import {
  blacklistService,
  checkBan,
  notifyRooms,
  pardon,
  refreshList,
  reportOffence,
} from './enforcement.ts'

export { blacklistService }

/** The maximum length of an administrator's note on a ban. */
const BAN_NOTE_LENGTH_MAX = 500
/** The maximum size of a request to ban a peer. */
const BAN_BODY_BYTES_MAX = 4 * KIB

const REASONS = ['admin', ...OFFENCES] as const
const reason = s.oneOf(REASONS)
const note = s.text({ maxLength: BAN_NOTE_LENGTH_MAX })
const untilMs = s.nullable(
  s.described(
    'When the ban ends, or null if it lasts until an administrator removes it',
    s.integer({ minimum: 0, maximum: BAN_UNTIL_MS_MAX }),
  ),
)

export const Ban = s.object(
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

const NewBan = s.object({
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
  checkBan,
  reportOffence,
  pardon,
  routes: {
    'GET /network/blacklist': {
      ...admin,
      summary: 'Show the blacklist of a network',
      query,
      responses: {
        200: s.json(
          'The current bans, newest first',
          s.object({ network: s.networkName, entries: s.list(Ban) }, 'Blacklist'),
        ),
      },
      handler: showBlacklist,
    },
    'POST /network/blacklist': {
      ...admin,
      summary: 'Blacklist a peer',
      body: s.json('The peer to ban, the reason, and when the ban ends', NewBan),
      bytesMax: BAN_BODY_BYTES_MAX,
      responses: { 201: s.json('The peer is banned', Ban) },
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
  const bans = await blacklistService(c, network).listBans()
  const entries = bans.toSorted((a, b) => b.sinceMs - a.sinceMs)

  return c.json({ network, entries })
}

async function banPeer(c: EdgeContext): Promise<Response> {
  const body = getBody(c, NewBan)
  const { network = DEFAULT_NETWORK, id, compatUser, ...fields } = body
  const details = { untilMs: null, ...fields }

  const namesOnePeer = (id === undefined) !== (compatUser === undefined)
  if (!namesOnePeer) {
    return refuse(c, 400, 'malformed', 'the body must have either `id` or `compatUser`')
  }

  if (details.untilMs !== null && details.untilMs <= Date.now()) {
    return refuse(c, 400, 'malformed', 'body.untilMs must be a time in the future')
  }

  const peer = id === undefined ? await compatUserPeer(compatUser ?? '') : parsePeerId(id)
  addAuditDetails(c, { network, id: peerIdText(peer), ...details })

  const ban = await blacklistService(c, network).ban(peer, details)
  if (ban === undefined) {
    return refuse(c, 507, 'over-quota', 'the blacklist is full; remove one of the manual bans')
  }

  await Promise.all([refreshList(c, network), notifyRooms(c, network, peer)])
  return c.json(ban, 201)
}

async function unbanPeer(c: EdgeContext): Promise<Response> {
  const network = c.get('network')
  const peer = parsePeerId(c.req.param('id') ?? '')
  const wasBanned = await blacklistService(c, network).unban(peer)
  await refreshList(c, network)

  if (!wasBanned) {
    return refuse(c, 404, 'no-such-listing', 'this peer is not listed')
  }

  return c.body(null, 204)
}
