// Counting in maps, searching in sorted lists, and shuffling.

import type { Random } from '../machine-interface.ts'

/** Changes a count, and removes it from the map when it reaches zero. */
export function addToCount<Key>(counts: Map<Key, number>, key: Key, change: number): void {
  const count = (counts.get(key) ?? 0) + change
  if (count === 0) {
    counts.delete(key)
  } else {
    counts.set(key, count)
  }
}

/**
 * Returns the first index below `length` at which `condition` holds, or `length` if there is none.
 * Once the condition holds at an index, it must also hold at all later ones.
 */
export function firstIndex(length: number, condition: (index: number) => boolean): number {
  let low = 0
  let high = length

  while (low < high) {
    const middle = (low + high) >>> 1
    if (condition(middle)) {
      high = middle
    } else {
      low = middle + 1
    }
  }

  return low
}

// ---- random choices -----------------------------------------------------------------------------
//
// They are only as unpredictable as the `Random` source, so private routes must pass a
// cryptographic one.

/** Returns the items in a random order, using the Fisher-Yates shuffle. */
export function shuffled<Item>(items: Iterable<Item>, random: Random): Item[] {
  const result = [...items]
  for (let last = result.length - 1; last > 0; last--) {
    const other = Math.floor(random() * (last + 1))
    const item = result[last] as Item
    result[last] = result[other] as Item
    result[other] = item
  }

  return result
}

export function pickOne<Item>(items: readonly Item[], random: Random): Item | undefined {
  return items[Math.floor(random() * items.length)]
}
