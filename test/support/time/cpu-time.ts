// Compares the cost of short and long queues. Such work cannot be counted, because a quadratic cost
// usually hides inside a built-in such as `Array.prototype.shift`.

const SAMPLES_MAX = 8

/**
 * Returns the lowest of several measurements, since garbage collection and compilation can only add
 * CPU time. Stops early at a measurement below `goal`.
 */
export function lowestCost(measure: () => number, goal = 0): number {
  let lowest = Number.POSITIVE_INFINITY
  for (let sample = 0; sample < SAMPLES_MAX && lowest >= goal; sample++) {
    lowest = Math.min(lowest, measure())
  }

  return lowest
}
