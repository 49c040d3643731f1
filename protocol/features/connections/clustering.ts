// Groups peers by round-trip time, using agglomerative hierarchical clustering with complete
// linkage. Every peer starts as a cluster of its own, and the two clusters whose most distant
// members are closest are merged, again and again. Overlays choose their hubs from the resulting
// clusters.

interface Cluster<Item> {
  /** The position of the cluster's first item in the input. */
  readonly index: number
  readonly items: Item[]
  /** The distance to every other cluster, by that cluster's `index`. */
  readonly distancesMs: number[]
}

/**
 * Returns clusters in which no two items are more than `diameterMs` apart. `roundTripMs` must be
 * symmetric.
 */
export function clusterByRoundTrip<Item>(
  items: readonly Item[],
  roundTripMs: (a: Item, b: Item) => number,
  diameterMs: number,
): Item[][] {
  let clusters = items.map((item, index) => ({
    index,
    items: [item],
    distancesMs: items.map((other) => roundTripMs(item, other)),
  }))

  for (;;) {
    const closest = findClosestPair(clusters)
    if (closest === undefined || closest.distanceMs > diameterMs) {
      return clusters.map((cluster) => cluster.items)
    }

    const { first, second } = closest
    first.items.push(...second.items)
    clusters = clusters.filter((cluster) => cluster !== second)

    // The merged cluster is as far from another as the more distant of its two halves.
    for (const other of clusters) {
      const distanceMs = Math.max(distanceBetween(first, other), distanceBetween(second, other))
      first.distancesMs[other.index] = distanceMs
      other.distancesMs[first.index] = distanceMs
    }
  }
}

function findClosestPair<Item>(clusters: readonly Cluster<Item>[]) {
  let closest: { first: Cluster<Item>; second: Cluster<Item>; distanceMs: number } | undefined

  for (const first of clusters) {
    for (const second of clusters) {
      // Visit each pair once.
      if (first.index >= second.index) {
        continue
      }

      const distanceMs = distanceBetween(first, second)
      if (closest === undefined || distanceMs < closest.distanceMs) {
        closest = { first, second, distanceMs }
      }
    }
  }

  return closest
}

function distanceBetween<Item>(a: Cluster<Item>, b: Cluster<Item>): number {
  return a.distancesMs[b.index] as number
}
