// Random choices. They are only as unpredictable as the `Random` source, so private routes must
// pass a cryptographic one.

import type { Random } from './machine-interface.ts'

export function shuffled<Item>(items: Iterable<Item>, random: Random): Item[] {
  const result = [...items]
  for (let last = result.length - 1; last > 0; last--) {
    const other = Math.floor(random() * (last + 1))
    ;[result[last], result[other]] = [result[other] as Item, result[last] as Item]
  }

  return result
}

export function pickOne<Item>(items: readonly Item[], random: Random): Item | undefined {
  return items[Math.floor(random() * items.length)]
}
