// Caps the number of connections in a network. A full network issues no new passes, but peers that
// already have one can still connect.
//
// A *pass* is the credential that a peer needs before it can connect, and the core calls
// `admitNewPeer` before it hands one out. Rooms report their connections to the metrics service,
// and each isolate caches the total.

import { RECOUNT_EVERY_MS } from '../../../protocol/admin/protection/limits.ts'
import { BoundedMap } from '../../../protocol/core/base/bounded-map.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { metricsService } from '../../../protocol/monitoring/service.ts'
import type { EdgeContext } from '../../core/feature.ts'
import { logFailure } from '../../core/metrics/log.ts'
import { Misconfigured, type RequestRefusal } from '../../core/refusal.ts'
import { raiseAlert, reportPeriodMs } from '../../monitoring/index.ts'
import { protectionSettings } from './settings.ts'

/** An alert is raised when connections reach this share of the cap. */
const CAP_ALERT_SHARE = 0.8
/** How long the alert stays active after the connection count was last above its threshold. */
const CAP_ALERT_MS = 900_000
/**
 * While the metrics service is unreachable, an isolate relies on a cached count up to this age.
 * Once the count is older, the isolate stops issuing new passes.
 */
const COUNT_AGE_MS_MAX = 60_000
const COUNT_TIMEOUT_MS = 2_000
/**
 * Maximum number of networks whose connection counts an isolate caches. The oldest entry is evicted
 * first.
 */
const CACHED_COUNTS_MAX = 1_024

interface ConnectionCount {
  readonly connections: number
  readonly atMs: number
  /** When we last asked for a new count, whether or not it arrived. */
  requestedAtMs: number
}

/** Cached connection counts by network, oldest first. Shared by all requests of this isolate. */
const cachedCounts = new BoundedMap<string, ConnectionCount>(CACHED_COUNTS_MAX)
/**
 * The requests that we refused. They are not the fault of their senders, so attack detection
 * ignores them.
 */
const requestsOverCap = new WeakSet<Request>()

export const wasOverCap = (request: Request) => requestsOverCap.has(request)

/** Resolves to a refusal if the network is full, or if its connections cannot be counted. */
export async function admitNewPeer(c: EdgeContext): Promise<RequestRefusal | undefined> {
  const cap = protectionSettings(c.env).CONNECTIONS_MAX
  const isUnlimited = cap === 0
  if (isUnlimited) {
    return undefined
  }

  if (reportPeriodMs(c.env) === 0) {
    throw new Misconfigured(
      'CONNECTIONS_MAX counts the reports of rooms, so REPORT_EVERY_MS must not be 0',
    )
  }

  const connections = await countConnections(c, cap)
  if (connections !== undefined && connections < cap) {
    return undefined
  }

  requestsOverCap.add(c.req.raw)
  const problem = connections === undefined ? 'cannot count its connections' : 'is full'
  return {
    status: 429,
    code: 'edge-busy',
    message: `this network ${problem}; try again later`,
    retryAfterMs: RECOUNT_EVERY_MS,
  }
}

/** Returns undefined if the metrics service has not answered recently. */
async function countConnections(c: EdgeContext, cap: number): Promise<number | undefined> {
  const network = c.get('network')
  const cached = cachedCounts.get(network)
  const isUsable = cached !== undefined && Date.now() - cached.atMs < COUNT_AGE_MS_MAX

  if (isUsable) {
    if (Date.now() - cached.requestedAtMs < RECOUNT_EVERY_MS) {
      return cached.connections
    }

    // Other requests keep using the cached count while this one refreshes it.
    cached.requestedAtMs = Date.now()
  }

  const fetchCount = async () => metricsService(c.env).countRoomMembers(network)
  const connections = await withDeadline(fetchCount(), COUNT_TIMEOUT_MS).catch(
    logFailure('counting connections'),
  )
  if (connections === undefined) {
    return isUsable ? cached.connections : undefined
  }

  cachedCounts.set(network, { connections, atMs: Date.now(), requestedAtMs: Date.now() })

  alertIfNearlyFull(c, connections, cap)
  return connections
}

function alertIfNearlyFull(c: EdgeContext, connections: number, cap: number): void {
  if (connections < cap * CAP_ALERT_SHARE) {
    return
  }

  const network = c.get('network')
  const text = `The network \`${network}\` has ${connections} of ${cap} connections. At the cap, new users are refused. Raise CONNECTIONS_MAX.`
  raiseAlert(
    { env: c.env, context: c.executionCtx },
    { name: 'cap', subject: network, text, forMs: CAP_ALERT_MS },
  )
}
