// Groups peers by round-trip time, using agglomerative hierarchical clustering with complete
// linkage. Every peer starts as a cluster of its own, and the two clusters whose most distant
// members are closest are merged, again and again. Overlays choose their hubs from the resulting
// clusters, and compute arranges the rows of its averaging grid by them.

/**
 * Returns clusters in which no two items are more than `diameterMs` apart. Items that were merged
 * early stay next to each other, so with an infinite diameter, the one remaining cluster lists all
 * items ordered by proximity. `roundTripMs` must be symmetric.
 */
export function clusterByRoundTrip<Item>(
  items: readonly Item[],
  roundTripMs: (a: Item, b: Item) => number,
  diameterMs: number,
): Item[][] {
  // Each cluster holds its distances to all clusters, indexed by the position of their first item.
  let clusters = items.map((a, index) => ({
    index,
    items: [a],
    ms: items.map((b) => roundTripMs(a, b)),
  }))

  type Merging = (typeof clusters)[number]

  const between = (a: Merging, b: Merging) => a.ms[b.index] as number
  for (;;) {
    let closest: [Merging, Merging] | undefined
    for (const a of clusters) {
      for (const b of clusters) {
        if (
          a.index < b.index &&
          (closest === undefined || between(a, b) < between(closest[0], closest[1]))
        ) {
          closest = [a, b]
        }
      }
    }

    if (closest === undefined || between(...closest) > diameterMs) {
      return clusters.map((each) => each.items)
    }

    const [kept, merged] = closest
    kept.items.push(...merged.items)
    clusters = clusters.filter((each) => each !== merged)

    for (const other of clusters) {
      other.ms[kept.index] = kept.ms[other.index] = Math.max(
        between(kept, other),
        between(merged, other),
      )
    }
  }
}
