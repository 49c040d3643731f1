// Works out one member's place in a butterfly all-reduce (butterfly.ts). The members are arranged
// in rows. Each row cuts the vector into segments, and the member that averages one is its *owner*.
//
// For example, 18 members form two rows of five and two rows of four. Every row has four segments,
// so the fifth member of a row owns none.

import type { Frame } from '../frames.ts'
import { arrangeGrid } from './grid.ts'
import { segmentBounds } from './uplinks.ts'

export interface Layout {
  readonly rows: readonly (readonly string[])[]
  /** The members of our row, including us. */
  readonly row: readonly string[]
  /** Our position in the row, and so the index of our segment if we own one. */
  readonly ownIndex: number
  /** The owner of each segment. This is the whole row, except for an extra member at its end. */
  readonly owners: readonly string[]
  readonly isOwner: boolean
  /** Segment `i` runs from `bounds[i]` to `bounds[i + 1]`. */
  readonly bounds: readonly number[]
  readonly hasSeveralRows: boolean
  /** The owners of our segment in all rows. Empty if we own none, or there is only one row. */
  readonly column: readonly string[]
}

export function layOutButterfly(
  members: Frame<'group'>['members'],
  self: string,
  vectorLength: number,
): Layout {
  const { rows, columnCount } = arrangeGrid(members.map(({ peer }) => peer))
  const hasSeveralRows = rows.length > 1

  const row = rows.find((peers) => peers.includes(self))!
  const ownIndex = row.indexOf(self)
  const owners = row.slice(0, columnCount)
  const isOwner = ownIndex < columnCount
  const column = isOwner && hasSeveralRows ? rows.map((peers) => peers[ownIndex]!) : []

  // An owner with a faster uplink gets a larger segment. Several rows must all cut the vector
  // identically, though, so we then treat every rate as unmeasured, which gives equal segments.
  const ratesKbps = hasSeveralRows
    ? owners.map(() => 0)
    : members.map(({ uplinkKbps }) => uplinkKbps)
  const bounds = segmentBounds(ratesKbps, vectorLength)

  return { rows, row, ownIndex, owners, isOwner, bounds, hasSeveralRows, column }
}
