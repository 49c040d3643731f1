// An edge serves the network `default` and those in the setting NETWORKS. Each network has its own objects and limits, so a stranger who
// could invent names could multiply both.

import { DEFAULT_NETWORK, isNetworkName } from '../../protocol/core/names.ts'
import { text } from '../../protocol/core/settings/setting-types.ts'
import type { EdgeContext } from './feature.ts'
import { refuse } from './refusal.ts'

export const NETWORKS = text<readonly string[]>(
  'networks to serve besides `default`, separated by commas. `team-*`: all that begin with `team-`. `*`: all',
  '',
  'must be names of networks, separated by commas, each with an optional * at its end',
  (given) => {
    const patterns = given.match(/[^\s,]+/g) ?? []
    return patterns.every((each) => isNetworkName(each.replace(/\*$/, 'x'))) ? patterns : undefined
  },
)

function isServed(patterns: readonly string[], network: string): boolean {
  const matches = (each: string) =>
    each.endsWith('*') ? network.startsWith(each.slice(0, -1)) : each === network
  return network === DEFAULT_NETWORK || patterns.some(matches)
}

/** Refuses a request that names a network which this edge does not serve. The routes themselves refuse invalid names. */
export function refuseUnlistedNetwork(c: EdgeContext): Response | undefined {
  const named = [c.get('route')?.network?.(c) ?? DEFAULT_NETWORK, ...(c.req.queries('network') ?? [])]
  const unlisted = named.find((each) => !isServed(c.get('settings').NETWORKS, each) && isNetworkName(each))
  if (unlisted === undefined) return undefined
  // The name comes last, because a socket's close reason may be cut off.
  const message = `this network is not served; add to the edge's [vars] in wrangler.toml: NETWORKS = "${unlisted}"`
  return refuse(c, 403, 'network-denied', message, { detail: message })
}
