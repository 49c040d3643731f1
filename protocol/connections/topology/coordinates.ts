// Estimates the round trip between any two peers of an overlay from the few round trips that each
// peer measures. Measuring every pair would take a WebRTC connection per pair, so each peer keeps a
// network coordinate instead, as in Vivaldi (Dabek et al., SIGCOMM 2004): a point in space, plus a
// height for the delay of its access link. It starts at the location that the edge reports, and
// each measurement pulls or pushes it like a spring.

import { distanceKm, toGridCell } from '../../core/room/origin.ts'
import { COORDINATE_MS_MAX, type Coordinate } from '../frames.ts'

/**
 * The distance that adds 1 ms to a round trip. Light in fibre would cover 100 km, but cables are
 * about 50% longer than a straight line.
 */
export const KM_PER_MS = 67
const EARTH_RADIUS_KM = 6_371
const INITIAL_HEIGHT_MS = 5
/**
 * Each round passes over the measurements this many times, and each pass corrects at most `STEP` of
 * a measurement's error.
 */
const PASSES = 10
const STEP = 0.05
/**
 * A measurement of this length has half the weight of a very short one, because clusters depend on
 * the accuracy of short distances.
 */
const HALF_WEIGHT_MS = 50

/**
 * Returns the point on the globe for a grid square, or the globe's centre if the location is
 * unknown.
 */
export function coordinateAt(cell: number): Coordinate {
  // Projects the location onto the axis that leaves the globe at the given point.
  const project = (latitude: number, longitude: number) => {
    const angle = distanceKm(cell, toGridCell(latitude, longitude)) / EARTH_RADIUS_KM
    return (Math.cos(angle) * EARTH_RADIUS_KM) / KM_PER_MS
  }

  return { x: project(0, 0), y: project(0, 90), z: project(90, 0), height: INITIAL_HEIGHT_MS }
}

/** Estimates the round-trip time between the peers at two coordinates. */
export function estimateMs(a: Coordinate, b: Coordinate): number {
  return Math.sqrt((a.x - b.x) ** 2 + (a.y - b.y) ** 2 + (a.z - b.z) ** 2) + a.height + b.height
}

/**
 * Returns how much an estimate can change at most when a peer moves from one coordinate to another.
 */
export function movedMs(from: Coordinate, to: Coordinate): number {
  return estimateMs(from, to) - 2 * Math.min(from.height, to.height)
}

/** Moves a coordinate so that it better predicts the measured round trips to other coordinates. */
export function refine(
  start: Coordinate,
  samples: readonly { readonly other: Coordinate; readonly roundTripMs: number }[],
  random: () => number,
): Coordinate {
  let current = start
  for (let pass = 0; pass < PASSES; pass++) {
    for (const { other, roundTripMs } of samples) {
      const estimate = estimateMs(current, other)

      // A positive force pushes us away from the other peer, because the estimate was too short.
      const force =
        (STEP * (roundTripMs - estimate)) / (1 + estimate) / (1 + roundTripMs / HALF_WEIGHT_MS)

      // The noise separates peers that start at the same point.
      const moved = (axis: 'x' | 'y' | 'z') =>
        clamp(
          current[axis] + force * (current[axis] - other[axis] + random() - 0.5),
          -COORDINATE_MS_MAX,
        )
      const height = clamp(current.height + force * (current.height + other.height), 1)
      current = { x: moved('x'), y: moved('y'), z: moved('z'), height }
    }
  }

  return current
}

const clamp = (ms: number, min: number) => Math.max(min, Math.min(COORDINATE_MS_MAX, ms))
