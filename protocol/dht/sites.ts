// The regions that a deployment keeps the DHT in. Each region has shards of its own and, in the end, all records.

import { isRegion, milesBetween, REGIONS, type Region } from '../core/edge/regions.ts'
import { type Given, text } from '../core/edge/settings/setting-types.ts'

export interface ShardSite {
  /** Part of the names of its shards. Empty for the first region of a deployment, so that its shards keep their names. */
  readonly region: Region | ''
  /** Location of its Durable Objects. Undefined: near the first writer. */
  readonly hint: Region | undefined
}

export const ONE_SITE: readonly ShardSite[] = [{ region: '', hint: undefined }]

export const SITE_SETTINGS = {
  DHT_REGIONS: text<readonly ShardSite[]>(
    'regions that each keep the whole [DHT](../protocol/dht/README.md#regions), as location hints with commas between; the first must stay the first',
    '',
    `names each region once, of ${REGIONS.join(', ')}`,
    parseSites,
  ),
}

export type SiteSettings = Given<typeof SITE_SETTINGS>

/** Throws RangeError if the setting is invalid. */
export function sitesOf({ DHT_REGIONS: given }: SiteSettings): readonly ShardSite[] {
  return SITE_SETTINGS.DHT_REGIONS.read('DHT_REGIONS', given)
}

/** Sorts sites by their distance from a region, if it is known. */
export function nearestFirst(sites: readonly ShardSite[], from: Region | ''): readonly ShardSite[] {
  if (from === '' || sites.length === 1) return sites
  return sites.toSorted((a, b) => milesBetween(from, a.hint) - milesBetween(from, b.hint))
}

function parseSites(given: string): readonly ShardSite[] | undefined {
  if (given === '') return ONE_SITE
  const names = given.split(',').map((name) => name.trim())
  const known = names.filter(isRegion)
  if (known.length < names.length || new Set(known).size < known.length) return undefined
  return known.map((hint, at) => ({ region: at === 0 ? '' : hint, hint }))
}
