// Limits requests by address, then by network. It is the cheapest check, so it comes before anything is parsed.

import { DEFAULT_NETWORK, isNetworkName } from '../../../protocol/core/base/names.ts'
import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import type { Rate } from '../../../protocol/core/base/token-bucket.ts'
import { BucketTable } from '../../../protocol/core/edge/rate-limit/bucket-table.ts'
import {
  extraWorkBits,
  RATE_BUCKETS_MAX,
  REQUEST_REFUSALS_BURST,
} from '../../../protocol/core/edge/rate-limit/limits.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { type EdgeContext, type Env, reportOffence } from '../feature.ts'
import { isUpgrade, refuse } from '../refusal.ts'
import { settings } from '../settings/settings.ts'
import { limitedAddress } from './client-address.ts'

/** The burst, in seconds of the rate. A page sends many requests when it opens, and few later. */
const RATE_BURST_SECONDS = 10
/**
 * The part of a burst that each priority can use. So a flood of reads leaves half of an address's burst to peers behind it that join rooms
 * or fetch mail.
 */
const RATE_SHARES = { critical: 1, high: 0.9, normal: 0.75, low: 0.5 } as const
const REQUEST_REFUSALS_PER_SECOND = 5
/** An address that used up its new sockets has all of them again after this time. */
const CONNECTIONS_REFILL_SECONDS = 60

// Rate limits of this isolate for each address, peer and network. A deployment has many isolates, so exact limits are in the Durable
// Objects. Cloudflare's own binding counts for a whole data centre.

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
  const max = settings(env).SOCKETS_PER_ADDRESS_MAX
  if (max === 0) return 0
  const rate = { perSecond: max / CONNECTIONS_REFILL_SECONDS, burst: max }
  return connections.takeOrWaitMs(address, rate, nowMs)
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
async function bindingWaitMs(env: Env, address: string): Promise<WaitMs> {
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
  return extraWorkBits(Math.max(...used))
}

const rateOf = (perSecond: number) => ({ perSecond, burst: perSecond * RATE_BURST_SECONDS })

function waitMs(
  buckets: BucketTable,
  name: string,
  perSecond: number,
  priority: Priority,
  nowMs: number,
): WaitMs {
  return perSecond === 0 ? 0 : buckets.takeOrWaitMs(name, rateOf(perSecond), nowMs, RATE_SHARES[priority])
}

/** Returns undefined without waiting if addresses are not limited. */
export function checkRates(c: EdgeContext): undefined | Promise<Response | undefined> {
  const address = limitedAddress(c.req.raw, c.env)
  return address === undefined ? undefined : checkAddress(c, address)
}

async function checkAddress(c: EdgeContext, address: string): Promise<Response | undefined> {
  const { env, req } = c
  const priority = c.get('priority')
  const nowMs = Date.now()
  const localMs = waitMs(addresses, address, settings(env).RATE_ADDRESS_PER_SECOND, priority, nowMs)
  // Cloudflare's counter knows no priorities, so it does not decide on critical requests.
  const retryAfterMs = localMs > 0 || priority === 'critical' ? localMs : await bindingWaitMs(env, address)
  if (retryAfterMs > 0) return refuseForNow(c, 'too many requests from this address', retryAfterMs)
  const busyMs = isUpgrade(req.raw) ? connectionWaitMs(env, address, nowMs) : 0
  if (busyMs > 0)
    return refuse(c, 429, 'edge-busy', 'too many new sockets from this address', { retryAfterMs: busyMs })

  const network = req.query('network') ?? DEFAULT_NETWORK
  // The route refuses an invalid name.
  const networkMs = isNetworkName(network)
    ? waitMs(networks, network, settings(env).RATE_NETWORK_PER_SECOND, priority, Date.now())
    : 0
  return networkMs > 0 ? refuseForNow(c, 'too many requests to this network', networkMs) : undefined
}

const refuseForNow = (c: EdgeContext, why: string, retryAfterMs: number) =>
  refuse(c, 429, 'rate-limited', `${why}; try again in ${retryAfterMs} ms`, { retryAfterMs })
