// The tree along which the members of a large room pass on its keys (delivery/README.md). A
// member's *rank* is the number of older ones. The edge knows the tree too, so that it can show a
// newcomer's card to its parent.

const TREE_CHILDREN = 8

export function parentRank(rank: number): number {
  return Math.floor((rank - 1) / TREE_CHILDREN)
}

interface Listed {
  readonly sinceMs: number
  readonly credentials: Uint8Array
}

/** Returns the parent of whoever joins these members. Guests have no credentials, and no rank. */
export function findParentOfNewcomer<Member extends Listed>(
  members: readonly Member[],
): Member | undefined {
  const ranked = members
    .filter(({ credentials }) => credentials.length > 0)
    .sort((one, other) => one.sinceMs - other.sinceMs)

  return ranked[parentRank(ranked.length)]
}
