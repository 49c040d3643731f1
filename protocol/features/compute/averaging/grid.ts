// Arranges the peers that average a vector in rows. A member exchanges values mostly within its
// row, which limits its number of links. A small group is a single row.
//
// The peer that forms the group puts the members in order (`orderMembers`), and each member then
// derives the same grid from that order (`arrangeGrid`).

/** A group of up to this size is a single row. */
export const ROW_PEERS_MAX = 16

interface Grid<Member> {
  readonly rows: readonly Member[][]
  /** The length of the shortest row. Other rows may have one extra member. */
  readonly columnCount: number
}

/** Fills the grid column by column. */
export function arrangeGrid<Member>(members: readonly Member[]): Grid<Member> {
  const rowCount = members.length <= ROW_PEERS_MAX ? 1 : Math.floor(Math.sqrt(members.length))
  const rows = Array.from({ length: rowCount }, (_, row) =>
    members.filter((_, i) => i % rowCount === row),
  )

  return { rows, columnCount: Math.floor(members.length / rowCount) }
}

/**
 * Orders the members for a round. A member's position decides which segment of the vector it
 * averages, so the order rotates in every round, and no peer controls the same segment for long.
 */
export function orderMembers<Member>(members: readonly Member[], round: number): Member[] {
  return members.map((_, i) => members[(i + round) % members.length]!)
}
