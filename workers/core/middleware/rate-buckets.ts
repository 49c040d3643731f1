// Rate limits of this isolate for each address, peer and network. A deployment has many isolates, so exact limits are in the Durable
// Objects. Cloudflare's own binding counts for a whole data centre.

import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import type { Rate } from '../../../protocol/core/base/token-bucket.ts'
import { BucketTable } from '../../../protocol/core/edge/rate-limit/bucket-table.ts'
import { RATE_BURST_SECONDS } from '../../../protocol/core/edge/rate-limit/gateway-limits.ts'
import {
  CONNECTIONS_REFILL_SECONDS,
  RATE_BUCKETS_MAX,
  RATE_SHARES,
  REQUEST_REFUSALS_BURST,
  REQUEST_REFUSALS_PER_SECOND,
} from '../../../protocol/core/edge/rate-limit/request-limits.ts'
import { pressureBits } from '../../../protocol/core/edge/rate-limit/work-factor.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { type EdgeContext, type Env, reportOffence } from '../feature.ts'
import { settings } from '../settings/settings.ts'
import { limitedAddress } from './client-address.ts'

const addresses = new BucketTable(RATE_BUCKETS_MAX)
const peers = new BucketTable(RATE_BUCKETS_MAX)
const networks = new BucketTable(RATE_BUCKETS_MAX)
const connections = new BucketTable(RATE_BUCKETS_MAX)
const freePasses = new BucketTable(RATE_BUCKETS_MAX)
const refusalBudget = new BucketTable(RATE_BUCKETS_MAX)
const floodReports = new BucketTable(RATE_BUCKETS_MAX)

/** 0: no wait. */
type WaitMs = number

/** Limits the reports of floods to the blacklist. */
const FLOOD_REPORT_RATE = { perSecond: 1 / 60, burst: 1 }
const REFUSAL_RATE = { perSecond: REQUEST_REFUSALS_PER_SECOND, burst: REQUEST_REFUSALS_BURST }
/** The period in wrangler.toml. The binding does not say when to try again. */
const BINDING_PERIOD_MS = 10_000

export function addressWaitMs(env: Env, address: string, priority: Priority, nowMs: number): WaitMs {
  return waitMs(addresses, address, settings(env).RATE_ADDRESS_PER_SECOND, priority, nowMs)
}

export function networkWaitMs(env: Env, network: string, priority: Priority, nowMs: number): WaitMs {
  return waitMs(networks, network, settings(env).RATE_NETWORK_PER_SECOND, priority, nowMs)
}

/** Limits a peer with a pass. Reports it as flooding if it ignores hundreds of refusals. */
export function peerWaitMs(c: EdgeContext, peer: Uint8Array): WaitMs {
  if (limitedAddress(c.req.raw, c.env) === undefined) return 0
  const nowMs = Date.now()
  const name = `${c.get('network')}/${peerIdText(peer)}`
  const wait = waitMs(peers, name, c.get('settings').RATE_PEER_PER_SECOND, c.get('priority'), nowMs)
  if (
    wait > 0 &&
    !refusalBudget.take(name, REFUSAL_RATE, nowMs).ok &&
    floodReports.take(name, FLOOD_REPORT_RATE, nowMs).ok
  )
    reportOffence(c, peer, 'flooding')
  return wait
}

/** Limits the new sockets of an address. Durable Objects count the open ones. */
export function connectionWaitMs(env: Env, address: string, nowMs: number): WaitMs {
  const most = settings(env).RATE_CONNECTIONS
  if (most === 0) return 0
  const rate = { perSecond: most / CONNECTIONS_REFILL_SECONDS, burst: most }
  const taken = connections.take(address, rate, nowMs)
  return taken.ok ? 0 : taken.retryAfterMs
}

/** Counts a pass that costs this address no work. Returns false if it had its free passes of this hour. */
export function takeFreePass(env: Env, address: string | undefined, nowMs: number): boolean {
  const rate = freePassRate(env)
  return rate !== undefined && (address === undefined || freePasses.take(address, rate, nowMs).ok)
}

/** Returns true if the next pass of this address costs no work. */
export function hasFreePass(env: Env, address: string | undefined, nowMs: number): boolean {
  const rate = freePassRate(env)
  return rate !== undefined && (address === undefined || freePasses.waitMs(address, rate, nowMs) === 0)
}

function freePassRate(env: Env): Rate | undefined {
  const { FREE_PASSES_PER_HOUR: burst } = settings(env)
  return burst === 0 ? undefined : { perSecond: burst / 3_600, burst }
}

/** Asks Cloudflare's counter, if there is one. If it fails, only the limits here count. */
export async function bindingWaitMs(env: Env, address: string): Promise<WaitMs> {
  if (env.RATE_LIMITER === undefined) return 0
  try {
    const { success } = await env.RATE_LIMITER.limit({ key: address })
    return success ? 0 : BINDING_PERIOD_MS
  } catch {
    return 0
  }
}

/** Returns extra bits of proof of work for this address and network. */
export function extraBits(env: Env, address: string | undefined, network: string, nowMs: number): number {
  const { RATE_ADDRESS_PER_SECOND: ofAddress, RATE_NETWORK_PER_SECOND: ofNetwork } = settings(env)
  const used = [
    address === undefined || ofAddress === 0 ? 0 : addresses.used(address, rateOf(ofAddress), nowMs),
    address === undefined || ofNetwork === 0 ? 0 : networks.used(network, rateOf(ofNetwork), nowMs),
  ]
  return pressureBits(Math.max(...used))
}

const rateOf = (perSecond: number) => ({ perSecond, burst: perSecond * RATE_BURST_SECONDS })

function waitMs(
  buckets: BucketTable,
  name: string,
  perSecond: number,
  priority: Priority,
  nowMs: number,
): WaitMs {
  if (perSecond === 0) return 0
  const taken = buckets.take(name, rateOf(perSecond), nowMs, RATE_SHARES[priority])
  return taken.ok ? 0 : taken.retryAfterMs
}
