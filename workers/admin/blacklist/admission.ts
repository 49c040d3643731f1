// Refuses banned peers in the Worker, using the isolate's copy of the list. docs/decisions/0017-blacklist.md explains the design.

import { routePath } from 'hono/route'
import {
  BlacklistCache,
  blacklistClient,
  retryAfterMsOf,
} from '../../../protocol/admin/blacklist/blacklist-cache.ts'
import { COPY_FRESH_MS, COPY_QUIET_MS } from '../../../protocol/admin/blacklist/limits.ts'
import { offenceOf } from '../../../protocol/admin/blacklist/offences.ts'
import { roomObjectName } from '../../../protocol/core/base/names.ts'
import type { EdgeContext } from '../../core/feature.ts'
import { logFailure } from '../../core/metrics/log.ts'
import { type HttpRefusal, isUpgrade } from '../../core/refusal.ts'

/** Stays well below the Free plan's limit of 1,000 Durable Object calls per request. */
const ROOMS_NOTIFIED_MAX = 500

/** Shared by all requests of this isolate. */
const copies = new BlacklistCache()

export const blacklistOf = (c: EdgeContext, network: string) => blacklistClient(c.env, network)

export async function admit(c: EdgeContext, peer: Uint8Array): Promise<HttpRefusal | undefined> {
  const network = c.get('network')
  const copy = copies.of(network)
  // If the cached list bans the peer, always wait for a fresh list, because the ban may have been lifted.
  const mustWait =
    copy.banOf(peer, Date.now()) === undefined
      ? !isCheckedByObject(c) && copy.needsFetch(COPY_QUIET_MS, Date.now())
      : copy.needsFetch(COPY_FRESH_MS, Date.now())
  if (mustWait) await refreshList(c, network)
  const ban = copy.banOf(peer, Date.now())
  if (ban === undefined) return undefined
  const { untilMs } = ban
  const until = untilMs === null ? 'an administrator removes it' : new Date(untilMs).toISOString()
  const retryAfterMs = retryAfterMsOf(untilMs, Date.now())
  return [
    403,
    'blacklisted',
    `this peer is on the blacklist of this network until ${until}`,
    { retryAfterMs },
  ]
}

/**
 * Returns true if the Worker can skip fetching the list. Waypost sockets and their leases are checked by their Durable Object, and a new
 * pass is checked wherever it is used.
 */
function isCheckedByObject(c: EdgeContext): boolean {
  const path = routePath(c, -1)
  return isUpgrade(c.req.raw)
    ? path.startsWith('/v1/') && 101 in (c.get('route')?.responses ?? {})
    : path.endsWith('/lease') || path === '/v1/passes'
}

export function offended(c: EdgeContext, peer: Uint8Array, reason: string): void {
  const offence = offenceOf(reason)
  if (offence === undefined) return
  const copy = copies.of(c.get('network'))
  const report = blacklistOf(c, c.get('network')).offended({ peer, counts: { [offence]: 1 } }, copy.version)
  // If the call fails, the peer's next offence is reported again.
  c.executionCtx.waitUntil(
    report.then((list) => copy.update(list, Date.now())).catch(logFailure('reporting an offence')),
  )
}

/** If the list cannot be read, the old copy stays in force. Otherwise the failure of one object would close the whole network. */
export async function refreshList(c: EdgeContext, network: string): Promise<void> {
  const copy = copies.of(network)
  try {
    copy.update(await blacklistOf(c, network).listedSince(copy.version), Date.now())
  } catch (error) {
    logFailure('reading the blacklist')(error)
    copy.pauseFetches(Date.now())
  }
}

/**
 * Makes the peer's rooms fetch the blacklist immediately. Rooms that we do not know about, or that do not respond, fetch it when they
 * handle a later message.
 */
export async function notifyRooms(c: EdgeContext, network: string, peer: Uint8Array): Promise<void> {
  const known = await Promise.all(
    c
      .get('features')
      .map(({ roomsOf }) => roomsOf?.(c, network, peer).catch(logFailure('finding a banned peer'))),
  )
  const notify = (room: string) =>
    c.env.ROOMS.getByName(roomObjectName(network, room))
      .callFeature('blacklist', undefined)
      .catch(logFailure('notifying a room of a ban'))
  await Promise.all(
    known
      .flatMap((rooms) => rooms ?? [])
      .slice(0, ROOMS_NOTIFIED_MAX)
      .map(notify),
  )
}
