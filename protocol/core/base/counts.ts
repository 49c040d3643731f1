// Counts by key, in a map that forgets the keys which it no longer needs.

/** Changes a count, and removes it from the map when it reaches zero. */
export function addToCount<Key>(counts: Map<Key, number>, key: Key, change: number): void {
  const count = (counts.get(key) ?? 0) + change
  if (count === 0) {
    counts.delete(key)
  } else {
    counts.set(key, count)
  }
}
