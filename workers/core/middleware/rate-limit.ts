// Limits requests by address, then by network. It is the cheapest check, so it comes before anything is parsed.

import { DEFAULT_NETWORK, isNetworkName } from '../../../protocol/core/base/names.ts'
import type { EdgeContext } from '../feature.ts'
import { isUpgrade, refuse } from '../refusal.ts'
import { limitedAddress } from './client-address.ts'
import { addressWaitMs, bindingWaitMs, connectionWaitMs, networkWaitMs } from './rate-buckets.ts'

/** Returns undefined without waiting if addresses are not limited. */
export function checkRates(c: EdgeContext): undefined | Promise<Response | undefined> {
  const address = limitedAddress(c.req.raw, c.env)
  return address === undefined ? undefined : checkAddress(c, address)
}

async function checkAddress(c: EdgeContext, address: string): Promise<Response | undefined> {
  const { env, req } = c
  const priority = c.get('priority')
  const nowMs = Date.now()
  const ownMs = addressWaitMs(env, address, priority, nowMs)
  // Cloudflare's counter knows no priorities, so it does not decide on critical requests.
  const waitMs = ownMs > 0 || priority === 'critical' ? ownMs : await bindingWaitMs(env, address)
  if (waitMs > 0) return refuseForNow(c, 'too many requests from this address', waitMs)
  const busyMs = isUpgrade(req.raw) ? connectionWaitMs(env, address, nowMs) : 0
  if (busyMs > 0)
    return refuse(c, 429, 'edge-busy', 'too many new sockets from this address', { retryAfterMs: busyMs })

  const network = req.query('network') ?? DEFAULT_NETWORK
  // The route refuses an invalid name.
  const networkMs = isNetworkName(network) ? networkWaitMs(env, network, priority, Date.now()) : 0
  return networkMs > 0 ? refuseForNow(c, 'too many requests to this network', networkMs) : undefined
}

const refuseForNow = (c: EdgeContext, why: string, retryAfterMs: number) =>
  refuse(c, 429, 'rate-limited', `${why}; try again in ${retryAfterMs} ms`, { retryAfterMs })
