// Finds the values with the largest magnitudes in a vector, without the cost of sorting it.

import type { Vector } from './types.ts'

/**
 * Returns the indexes of the `count` values with the largest magnitudes, in ascending order. Values
 * below `magnitudeMin` are left out.
 */
export function findLargest(values: Vector, count: number, magnitudeMin: number): number[] {
  const threshold = Math.max(magnitudeMin, selectMagnitude(values, values.length - count))

  // Values that equal the threshold get only the places that larger ones leave free.
  let freePlaces = count - countAbove(values, threshold)
  const indexes: number[] = []

  for (let i = 0; i < values.length; i++) {
    const magnitude = Math.abs(values[i]!)
    if (magnitude > threshold) {
      indexes.push(i)
    } else if (magnitude === threshold && freePlaces > 0) {
      indexes.push(i)
      freePlaces--
    }
  }

  return indexes
}

function countAbove(values: Vector, magnitude: number): number {
  let count = 0
  for (let i = 0; i < values.length; i++) {
    if (Math.abs(values[i]!) > magnitude) {
      count++
    }
  }

  return count
}

/**
 * Uses quickselect to find the absolute value that would be at this index if all absolute values
 * were sorted.
 */
function selectMagnitude(values: Vector, index: number): number {
  const magnitudes = new Float32Array(values.length)
  for (let i = 0; i < magnitudes.length; i++) {
    magnitudes[i] = Math.abs(values[i]!)
  }

  let low = 0
  let high = magnitudes.length - 1

  while (low < high) {
    const pivot = magnitudes[(low + high) >> 1]!
    let i = low
    let j = high

    // Move smaller values to the left of the pivot, and larger ones to its right.
    while (i <= j) {
      while (magnitudes[i]! < pivot) {
        i++
      }

      while (magnitudes[j]! > pivot) {
        j--
      }

      if (i > j) {
        break
      }

      const larger = magnitudes[i]!
      magnitudes[i++] = magnitudes[j]!
      magnitudes[j--] = larger
    }

    // Continue on the side that holds the index.
    if (j < index) {
      low = i
    }

    if (index < i) {
      high = j
    }
  }

  return magnitudes[index] ?? 0
}
