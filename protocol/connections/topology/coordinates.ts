// Estimates the round trip between any two peers of a mesh from the few round trips that each
// peer measures. Measuring every pair would take a WebRTC connection per pair, so each peer keeps a
// network coordinate instead, as in Vivaldi (Dabek et al., SIGCOMM 2004): a point in space, plus a
// height for the delay of its access link. It starts at the location that the edge reports, and
// each measurement pulls or pushes it like a spring.

import { distanceKm, toGridCell } from '../../core/room/origin.ts'
import { COORDINATE_MS_MAX, type Coordinate } from '../frames.ts'
import type { OverlayMember } from './types.ts'

/**
 * The distance that adds 1 ms to a round trip. Light in fibre would cover 100 km, but cables are
 * about 50% longer than a straight line.
 */
export const KM_PER_MS = 67
const EARTH_RADIUS_KM = 6_371
const INITIAL_HEIGHT_MS = 5
const HEIGHT_MS_MIN = 1
/**
 * `refine` passes over the measurements this many times, and each pass corrects at most `STEP` of
 * a measurement's error.
 */
const PASSES = 10
const STEP = 0.05
/**
 * A measurement of this length has half the weight of a very short one. Short distances matter
 * most, because coordinates are used to find nearby peers.
 */
const HALF_WEIGHT_MS = 50

/**
 * Returns the point on the globe for a grid square, or the globe's centre if the location is
 * unknown.
 */
export function coordinateAt(cell: number): Coordinate {
  // Each axis runs from the globe's centre through a point on its surface. Our position along the
  // axis is the radius times the cosine of the angle between that point and our location.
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

/** Estimates a round trip from coordinates if both members have them, or else from locations. */
export function estimateMemberMs(a: OverlayMember, b: OverlayMember): number {
  if (a.placement !== undefined && b.placement !== undefined) {
    return estimateMs(a.placement.coordinate, b.placement.coordinate)
  }

  return distanceKm(a.cell, b.cell) / KM_PER_MS
}

/**
 * Returns how much an estimate can change at most when a peer moves from one coordinate to another.
 */
export function displacementMs(from: Coordinate, to: Coordinate): number {
  // `estimateMs` includes the sum of both heights, and this leaves only their difference.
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
      // It is relative to the estimate, to which we add 1 ms so that we never divide by zero.
      const correctionMs = STEP * (roundTripMs - estimate)
      const damping = 1 + roundTripMs / HALF_WEIGHT_MS
      const force = correctionMs / (1 + estimate) / damping

      const moved = (axis: 'x' | 'y' | 'z') => {
        // The noise separates peers that start at the same point.
        const offsetMs = current[axis] - other[axis] + random() - 0.5
        return clamp(current[axis] + force * offsetMs, -COORDINATE_MS_MAX)
      }

      const height = clamp(current.height + force * (current.height + other.height), HEIGHT_MS_MIN)
      current = { x: moved('x'), y: moved('y'), z: moved('z'), height }
    }
  }

  return current
}

const clamp = (ms: number, min: number) => Math.max(min, Math.min(COORDINATE_MS_MAX, ms))
