// Enforces the blacklist in the Worker. The core calls `checkBan` for each request of a peer, and
// `reportOffence` when a peer commits an *offence*, such as flooding, which can lead to a ban.
//
// Each network's list is stored in a Durable Object. Peers are checked against this isolate's copy
// of it, so that most requests need not wait for that object.

import { routePath } from 'hono/route'
import {
  BlacklistCache,
  type BlacklistCopy,
  banRetryAfterMs,
  blacklistClient,
} from '../../../protocol/admin/blacklist/blacklist-cache.ts'
import { LONG_COPY_AGE_MS, SHORT_COPY_AGE_MS } from '../../../protocol/admin/blacklist/limits.ts'
import { toOffence } from '../../../protocol/admin/blacklist/offences.ts'
import { roomObjectName } from '../../../protocol/core/base/names.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import { logFailure } from '../../core/metrics/log.ts'
import { isUpgrade, type RequestRefusal } from '../../core/refusal.ts'

/** Stays well below the Free plan's limit of 1,000 Durable Object calls per request. */
const ROOMS_NOTIFIED_MAX = 500
/** The HTTP status with which a route accepts a WebSocket. */
const SWITCHING_PROTOCOLS = 101
/** Hono matches the middleware first, so the last match is the route that handles the request. */
const LAST_MATCHED_ROUTE = -1

/** Shared by all requests of this isolate. */
const copies = new BlacklistCache()

export const blacklistService = (c: EdgeContext, network: string) => blacklistClient(c.env, network)

/** Resolves to a refusal if the peer is banned. */
export async function checkBan(
  c: EdgeContext,
  peer: Uint8Array,
): Promise<RequestRefusal | undefined> {
  const network = c.get('network')
  const copy = copies.getOrCreate(network)

  if (mustRefresh(c, copy, peer)) {
    await refreshList(c, network)
  }

  const ban = copy.findBan(peer, Date.now())
  if (ban === undefined) {
    return undefined
  }

  const { untilMs } = ban
  const until = untilMs === null ? 'an administrator removes it' : new Date(untilMs).toISOString()
  const retryAfterMs = banRetryAfterMs(untilMs, Date.now())

  return {
    status: 403,
    code: 'blacklisted',
    message: `this peer is on the blacklist of this network until ${until}`,
    retryAfterMs,
  }
}

/** Fetching the list delays the request, so we use our copy whenever that is safe. */
function mustRefresh(c: EdgeContext, copy: BlacklistCopy, peer: Uint8Array): boolean {
  // The ban may have been lifted, so we refuse a peer only on the strength of a fresh copy.
  if (copy.findBan(peer, Date.now()) !== undefined) {
    return copy.needsFetch(SHORT_COPY_AGE_MS, Date.now())
  }

  if (isCheckedLater(c)) {
    return false
  }

  return copy.needsFetch(LONG_COPY_AGE_MS, Date.now())
}

/** Returns true if the peer will be checked against the blacklist again, whatever we decide now. */
function isCheckedLater(c: EdgeContext): boolean {
  const path = routePath(c, LAST_MATCHED_ROUTE)

  // The Durable Object behind a Waypost socket checks each peer that connects.
  if (isUpgrade(c.req.raw)) {
    const routeAcceptsSockets = SWITCHING_PROTOCOLS in (c.get('route')?.responses ?? {})
    return path.startsWith('/v1/') && routeAcceptsSockets
  }

  // That object also checks a peer that renews its socket's authorization. A pass only proves a
  // peer's id, and each request that uses it is checked.
  const renewsAuthorization = path.endsWith('/lease')
  const requestsPass = path === '/v1/passes'
  return renewsAuthorization || requestsPass
}

/** Reports an offence in the background. The answer also refreshes this isolate's copy. */
export function reportOffence(c: EdgeContext, peer: Uint8Array, reason: string): void {
  const offence = toOffence(reason)
  if (offence === undefined) {
    return
  }

  const network = c.get('network')
  const copy = copies.getOrCreate(network)
  const report = blacklistService(c, network).reportOffences(
    { peer, counts: { [offence]: 1 } },
    copy.version,
  )

  // A failed report is not retried, but the peer's next offence causes a new report.
  c.executionCtx.waitUntil(
    report.then((list) => copy.update(list, Date.now())).catch(logFailure('reporting an offence')),
  )
}

/** Lifts an automatic ban. A ban that an administrator set remains. */
export async function pardon(c: EdgeContext, peer: Uint8Array): Promise<void> {
  const network = c.get('network')
  const ban = await blacklistService(c, network).findBan(peer)

  if (ban?.source === 'automatic') {
    await blacklistService(c, network).unban(peer)
    await refreshList(c, network)
  }
}

/**
 * Updates this isolate's copy of the list. If the list cannot be read, the old copy stays in force.
 * Refusing requests instead would let the failure of one object take down the whole network.
 */
export async function refreshList(c: EdgeContext, network: string): Promise<void> {
  const copy = copies.getOrCreate(network)
  try {
    copy.update(await blacklistService(c, network).getListIfChanged(copy.version), Date.now())
  } catch (error) {
    logFailure('reading the blacklist')(error)
    copy.pauseFetches(Date.now())
  }
}

/**
 * Makes the peer's rooms fetch the blacklist immediately. If we do not know about a room, or the
 * room does not respond, it fetches the blacklist when it handles a later message.
 */
export async function notifyRooms(
  c: EdgeContext,
  network: string,
  peer: Uint8Array,
): Promise<void> {
  const findRooms = ({ roomsOf }: EdgeFeature) =>
    roomsOf?.(c, network, peer).catch(logFailure('finding a banned peer'))
  const roomsByFeature = await Promise.all(c.get('features').map(findRooms))
  const rooms = roomsByFeature.flatMap((names) => names ?? []).slice(0, ROOMS_NOTIFIED_MAX)

  // The call carries no data, because any call makes a room's blacklist feature fetch the list.
  const notify = (room: string) =>
    c.env.ROOMS.getByName(roomObjectName(network, room))
      .callFeature('blacklist', undefined)
      .catch(logFailure('notifying a room of a ban'))
  await Promise.all(rooms.map(notify))
}
