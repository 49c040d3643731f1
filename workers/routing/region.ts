// Maps a request to a Durable Object location hint. The regions are coarse enough to be shared with
// other peers.

import type { Region } from '../../protocol/core/edge/regions.ts'

/**
 * Returns what Cloudflare knows about the client, such as its country. On a local edge, the result
 * may be empty.
 */
export const getCfProperties = (request: Request) =>
  (request as { cf?: Readonly<Record<string, unknown>> }).cf ?? {}

interface Continent {
  readonly west: Region
  readonly east: Region
  /** The longitude at which the eastern region begins. */
  readonly boundary: number
}

/** Keyed by Cloudflare's continent code. */
const CONTINENTS: Readonly<Record<string, Continent>> = {
  NA: { west: 'wnam', east: 'enam', boundary: -100 },
  SA: { west: 'sam', east: 'sam', boundary: 0 },
  EU: { west: 'weur', east: 'eeur', boundary: 15 },
  AS: { west: 'me', east: 'apac', boundary: 60 },
  OC: { west: 'oc', east: 'oc', boundary: 0 },
  AF: { west: 'afr', east: 'afr', boundary: 0 },
}

/** Returns '' if the region is unknown. */
export function getRequestRegion(request: Request): Region | '' {
  const cf = getCfProperties(request)
  const continent = CONTINENTS[String(cf.continent)]
  if (continent === undefined) {
    return ''
  }

  return Number(cf.longitude) >= continent.boundary ? continent.east : continent.west
}
