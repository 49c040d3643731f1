// Binary search in anything that is sorted.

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
