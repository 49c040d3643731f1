// Estimates how fast the members of a group can upload, and divides a vector among them
// accordingly. Each member reports its own rate, which is 0 until it has been measured, and which
// may be a lie.

import { median } from './vectors.ts'

/** The rate of a typical home connection. */
export const UPLINK_KBPS_ASSUMED = 20_000
/**
 * Lower bound for the median of measured rates. Short rounds leave a link idle most of the time, so
 * measurements underestimate its rate.
 */
export const MEDIAN_KBPS_MIN = 500
/** No uplink counts as slower than this fraction of the median. */
const MEDIAN_FRACTION_MIN = 1 / 4
/**
 * Measurements of equal uplinks differ by up to this factor. A round lasts as long as its largest
 * segment needs, so following such noise would only slow it down.
 */
const NOISE_FACTOR = 2

/** Returns a plausible rate for each reported one. Most of them equal the median. */
export function estimateUplinks(reportedKbps: readonly number[]): number[] {
  const ratesKbps = reportedKbps.map((kbps) => kbps || UPLINK_KBPS_ASSUMED)
  const medianKbps = Math.max(MEDIAN_KBPS_MIN, median(ratesKbps))

  return reportedKbps.map((kbps) => {
    const isTypical = kbps > medianKbps / NOISE_FACTOR && kbps < medianKbps * NOISE_FACTOR
    return kbps === 0 || isTypical ? medianKbps : Math.max(MEDIAN_FRACTION_MIN * medianKbps, kbps)
  })
}

/**
 * Cuts a vector into one segment per member, and returns the boundaries from 0 to `vectorLength`.
 * Each segment is proportional to its member's upload rate, but at most twice the average size.
 */
export function segmentBounds(reportedKbps: readonly number[], vectorLength: number): number[] {
  let weights = estimateUplinks(reportedKbps)

  // No weight may exceed twice the average, but capping a weight lowers the average too. We cap at
  // 1.9 times the average instead of 2, so that the loop ends.
  while (Math.max(...weights) * weights.length > 2 * sum(weights)) {
    const limit = (1.9 * sum(weights)) / weights.length
    weights = weights.map((weight) => Math.min(weight, limit))
  }

  const ends = weights.map((_, i) =>
    Math.round((vectorLength * sum(weights.slice(0, i + 1))) / sum(weights)),
  )
  return [0, ...ends]
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}
