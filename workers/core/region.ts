// Maps a request to a Durable Object location hint. The regions are coarse enough to be shared with
// other peers.

import type { Region } from '../../protocol/core/edge/regions.ts'

/**
 * Returns what Cloudflare knows about the client, such as its country. On a local edge, the result
 * may be empty.
 */
export const cfOf = (request: Request) =>
  (request as { cf?: Readonly<Record<string, unknown>> }).cf ?? {}

const CONTINENTS: Readonly<Record<string, readonly [west: Region, east: Region, from: number]>> = {
  NA: ['wnam', 'enam', -100],
  SA: ['sam', 'sam', 0],
  EU: ['weur', 'eeur', 15],
  AS: ['me', 'apac', 60],
  OC: ['oc', 'oc', 0],
  AF: ['afr', 'afr', 0],
}

/** Returns '' if the region is unknown. */
export function regionOf(request: Request): Region | '' {
  const { continent, longitude } = cfOf(request)
  const regions = CONTINENTS[String(continent)]
  if (regions === undefined) {
    return ''
  }

  const [west, east, from] = regions
  return Number(longitude) >= from ? east : west
}
