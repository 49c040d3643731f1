// Enforces the blacklist in the Worker. The core calls `admitPeer` for each request of a peer, and
// `reportOffence` when a peer commits an *offence*, such as flooding, which can lead to a ban.
//
// Each network's list is stored in a Durable Object. Peers are checked against this isolate's copy
// of it, so that most requests need not wait for that object.

import { routePath } from 'hono/route'
import {
  BlacklistCache,
  banRetryAfterMs,
  blacklistClient,
} from '../../../protocol/admin/blacklist/blacklist-cache.ts'
import { COPY_AGE_MS_MAX, COPY_FRESH_MS } from '../../../protocol/admin/blacklist/limits.ts'
import { toOffence } from '../../../protocol/admin/blacklist/offences.ts'
import { roomObjectName } from '../../../protocol/core/base/names.ts'
import type { EdgeContext, EdgeFeature } from '../../core/feature.ts'
import { logFailure } from '../../core/metrics/log.ts'
import { isUpgrade, type RequestRefusal } from '../../core/refusal.ts'

/** Stays well below the Free plan's limit of 1,000 Durable Object calls per request. */
const ROOMS_NOTIFIED_MAX = 500
/** The HTTP status with which a route accepts a WebSocket. */
const SWITCHING_PROTOCOLS = 101

/** Shared by all requests of this isolate. */
const copies = new BlacklistCache()

export const getBlacklist = (c: EdgeContext, network: string) => blacklistClient(c.env, network)

/** Resolves to a refusal if the peer is banned. */
export async function admitPeer(
  c: EdgeContext,
  peer: Uint8Array,
): Promise<RequestRefusal | undefined> {
  const network = c.get('network')
  const copy = copies.getOrCreate(network)

  // Fetching the list delays the request, so we decide how old our copy may be. If the copy bans
  // this peer, it must be fresh, because the ban may have been lifted. If it does not, an older
  // copy will do. Its age does not matter at all if a Durable Object will check the peer again.
  const isBannedInCopy = copy.findBan(peer, Date.now()) !== undefined
  const mayUseAnyCopy = !isBannedInCopy && isCheckedByObject(c)
  const maxAgeMs = isBannedInCopy ? COPY_FRESH_MS : COPY_AGE_MS_MAX
  const mustWait = !mayUseAnyCopy && copy.needsFetch(maxAgeMs, Date.now())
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

  return {
    status: 403,
    code: 'blacklisted',
    message: `this peer is on the blacklist of this network until ${until}`,
    retryAfterMs,
  }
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

  const declaredResponses = c.get('route')?.responses ?? {}
  const opensSocket = SWITCHING_PROTOCOLS in declaredResponses
  return path.startsWith('/v1/') && opensSocket
}

/** Reports an offence in the background. The answer also refreshes this isolate's copy. */
export function reportOffence(c: EdgeContext, peer: Uint8Array, reason: string): void {
  const offence = toOffence(reason)
  if (offence === undefined) {
    return
  }

  const network = c.get('network')
  const copy = copies.getOrCreate(network)
  const report = getBlacklist(c, network).reportOffences(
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
  const ban = await getBlacklist(c, network).findBan(peer)

  if (ban?.source === 'automatic') {
    await getBlacklist(c, network).unban(peer)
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
    copy.update(await getBlacklist(c, network).getListIfChanged(copy.version), Date.now())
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
