// Display names for Cloudflare's region codes.

const NAMES: Readonly<Record<string, string>> = {
  wnam: 'Western North America',
  enam: 'Eastern North America',
  sam: 'South America',
  weur: 'Western Europe',
  eeur: 'Eastern Europe',
  me: 'Middle East',
  afr: 'Africa',
  apac: 'Asia-Pacific',
  oc: 'Oceania',
  unknown: 'Unknown region',
}

/** The region codes in the order that the legend uses. */
export const REGION_ORDER: readonly string[] = Object.keys(NAMES)

export function regionName(region: string): string {
  return NAMES[region] ?? region
}
