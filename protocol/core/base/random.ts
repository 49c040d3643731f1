// Random choices. They are only as unpredictable as the `Random` source, so private routes must
// pass a cryptographic one.

import type { Random } from './machine-interface.ts'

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
