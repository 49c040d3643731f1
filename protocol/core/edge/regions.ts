// The regions of the world, named after the location hints of Durable Objects.

export const REGIONS = ['wnam', 'enam', 'sam', 'weur', 'eeur', 'apac', 'oc', 'afr', 'me'] as const
export type Region = (typeof REGIONS)[number]

/** Maximum length of a region name. The longest name in use has ten characters. */
export const REGION_LENGTH_MAX = 16

export function isRegion(text: string): text is Region {
  return (REGIONS as readonly string[]).includes(text)
}

/** For each region, the latitude and longitude of a major internet hub. */
const HUBS: Readonly<Record<Region, readonly [north: number, east: number]>> = {
  wnam: [37, -122],
  enam: [39, -77],
  sam: [-23, -46],
  weur: [50, 4],
  eeur: [52, 21],
  apac: [22, 114],
  oc: [-34, 151],
  afr: [-26, 28],
  me: [25, 55],
}

const EARTH_MILES = 3_959

export function milesBetween(one: Region, other: Region | undefined): number {
  if (other === undefined) {
    return 0
  }

  const [[north, east], [north2, east2]] = [radians(HUBS[one]), radians(HUBS[other])]
  const cosine =
    Math.sin(north) * Math.sin(north2) + Math.cos(north) * Math.cos(north2) * Math.cos(east - east2)
  return EARTH_MILES * Math.acos(Math.min(1, cosine))
}

function radians([north, east]: readonly [number, number]): readonly [number, number] {
  return [(north * Math.PI) / 180, (east * Math.PI) / 180]
}
