// Reads the setting that replicates the DHT across regions, and orders those sites by distance.

import { isRegion, milesBetween, REGIONS, type Region } from '../core/edge/regions.ts'
import { type RawValuesOf, text } from '../core/edge/settings/setting-types.ts'

export interface ShardSite {
  /** Where the shards are placed. If undefined, Cloudflare creates each near its first caller. */
  readonly location: Region | undefined
  /**
   * The region as it appears in the names of the site's shards. It is empty for the first site, so
   * that adding sites does not rename existing shards.
   */
  readonly regionInNames: Region | ''
}

/** The default, without replication. It is the only site that has no location. */
export const ONE_SITE: readonly ShardSite[] = [{ location: undefined, regionInNames: '' }]

export const SITE_SETTINGS = {
  DHT_REGIONS: text<readonly ShardSite[]>(
    'Comma-separated location hints of the regions that each hold a full copy of the [DHT](../protocol/dht/README.md#regions). Never change the first one',
    {
      default: '',
      requirement: `must list regions from ${REGIONS.join(', ')}, each at most once`,
      parse: parseSites,
    },
  ),
}

type SiteSettings = RawValuesOf<typeof SITE_SETTINGS>

/** Throws RangeError if the setting is invalid. */
export function readSites(settings: SiteSettings): readonly ShardSite[] {
  return SITE_SETTINGS.DHT_REGIONS.read('DHT_REGIONS', settings.DHT_REGIONS)
}

/** Sorts sites by their distance from a region. An empty `from` means that it is unknown. */
export function nearestFirst(sites: readonly ShardSite[], from: Region | ''): readonly ShardSite[] {
  if (from === '' || sites.length === 1) {
    return sites
  }

  return sites.toSorted((a, b) => milesBetween(from, a.location) - milesBetween(from, b.location))
}

function parseSites(raw: string): readonly ShardSite[] | undefined {
  if (raw === '') {
    return ONE_SITE
  }

  const names = raw.split(',').map((name) => name.trim())
  const known = names.filter(isRegion)
  const hasUnknown = known.length < names.length
  const hasDuplicates = new Set(known).size < known.length
  if (hasUnknown || hasDuplicates) {
    return undefined
  }

  return known.map((location, index) => ({ location, regionInNames: index === 0 ? '' : location }))
}
