// The regions of the world, named after the location hints of Durable Objects.

export const REGIONS = ['wnam', 'enam', 'sam', 'weur', 'eeur', 'apac', 'oc', 'afr', 'me'] as const
export type Region = (typeof REGIONS)[number]

/** Maximum length of a region's name as an edge or a peer states it, which may be any word. */
export const REGION_LENGTH_MAX = 16

export function isRegion(text: string): text is Region {
  return (REGIONS as readonly string[]).includes(text)
}

export interface RegionEnv {
  readonly REGION?: string
}

/**
 * Returns the options for the stub of a room or a service, with the operator's `REGION`. Cloudflare
 * reads the hint only when it creates the object, which otherwise stays near its first caller.
 */
export function inOwnRegion({
  REGION = '',
}: RegionEnv): { readonly locationHint: Region } | undefined {
  return isRegion(REGION) ? { locationHint: REGION } : undefined
}

interface Coordinates {
  readonly latitude: number
  readonly longitude: number
}

/** For each region, the position of a major internet hub, in degrees. */
const HUBS: Readonly<Record<Region, Coordinates>> = {
  wnam: { latitude: 37, longitude: -122 },
  enam: { latitude: 39, longitude: -77 },
  sam: { latitude: -23, longitude: -46 },
  weur: { latitude: 50, longitude: 4 },
  eeur: { latitude: 52, longitude: 21 },
  apac: { latitude: 22, longitude: 114 },
  oc: { latitude: -34, longitude: 151 },
  afr: { latitude: -26, longitude: 28 },
  me: { latitude: 25, longitude: 55 },
}

const EARTH_RADIUS_MILES = 3_959

/** Returns the great-circle distance between two regions' hubs, or 0 if one is unknown. */
export function milesBetween(one: Region, other: Region | undefined): number {
  if (other === undefined) {
    return 0
  }

  const from = toRadians(HUBS[one])
  const to = toRadians(HUBS[other])

  // This is the spherical law of cosines.
  const cosine =
    Math.sin(from.latitude) * Math.sin(to.latitude) +
    Math.cos(from.latitude) * Math.cos(to.latitude) * Math.cos(from.longitude - to.longitude)
  return EARTH_RADIUS_MILES * Math.acos(Math.min(1, cosine))
}

function toRadians({ latitude, longitude }: Coordinates): Coordinates {
  return { latitude: (latitude * Math.PI) / 180, longitude: (longitude * Math.PI) / 180 }
}
