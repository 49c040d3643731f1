// Parses the EDGES setting, which lists the edges that this one advertises to its clients.

import { isRegion, type Region } from '../regions.ts'
import { isOrigin } from './filter-lists.ts'

/** An edge that a client may use. */
export interface NamedEdge {
  readonly url: string
  readonly region?: Region
  readonly weight?: number
}

/** Returns undefined unless the value is a list of edges with valid origins. */
export function parseEdges(value: unknown): readonly NamedEdge[] | undefined {
  return Array.isArray(value) && value.every(isNamedEdge) ? value : undefined
}

function isNamedEdge(value: unknown): value is NamedEdge {
  if (typeof value !== 'object' || value === null) {
    return false
  }

  const { url, region, weight, ...unknownFields } = value as Record<string, unknown>
  const hasValidUrl = typeof url === 'string' && isOrigin(url)
  const hasValidRegion = region === undefined || (typeof region === 'string' && isRegion(region))
  const hasValidWeight =
    weight === undefined || (typeof weight === 'number' && weight > 0 && weight < Infinity)

  return hasValidUrl && hasValidRegion && hasValidWeight && Object.keys(unknownFields).length === 0
}
