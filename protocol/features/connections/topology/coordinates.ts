// Estimates the round trip between any two peers of a mesh from the few round trips that each
// peer measures. Measuring every pair would take a WebRTC connection per pair, so each peer keeps a
// network coordinate instead, as in Vivaldi (Dabek et al., SIGCOMM 2004): a point in space, plus a
// height for the delay of its access link. It starts at the location that the edge reports, and
// each measurement pulls or pushes it like a spring.

import { distanceKm, toGridCell } from '../../../rooms/origin.ts'
import { COORDINATE_MS_MAX, type Coordinate } from '../frames.ts'
import type { OverlayMember } from './types.ts'

/**
 * The distance that adds 1 ms to a round trip. Light in fibre would cover 100 km, but cables are
 * about 50% longer than a straight line.
 */
const KM_PER_MS = 67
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
  // axis is the radius times the cosine of the angle between that point and our location. An
  // unknown location counts as 90° away from every point, which gives 0 on each axis.
  const alongAxisThrough = (latitude: number, longitude: number) => {
    const angle = distanceKm(cell, toGridCell(latitude, longitude)) / EARTH_RADIUS_KM
    return (Math.cos(angle) * EARTH_RADIUS_KM) / KM_PER_MS
  }

  return {
    x: alongAxisThrough(0, 0),
    y: alongAxisThrough(0, 90),
    z: alongAxisThrough(90, 0),
    height: INITIAL_HEIGHT_MS,
  }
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
  // We want the distance between the points plus the difference of the heights. `estimateMs` adds
  // the sum of the heights instead, which is larger by twice the lower one.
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
      const force = springForce(estimateMs(current, other), roundTripMs)
      current = pushAway(current, other, force, random)
    }
  }

  return current
}

/**
 * Returns the fraction by which the distance between two peers should grow. It is negative if the
 * estimate was too long.
 */
function springForce(estimatedMs: number, measuredMs: number): number {
  const correctionMs = STEP * (measuredMs - estimatedMs)
  const relativeCorrection = correctionMs / (1 + estimatedMs) // The 1 avoids a division by zero.
  const damping = 1 + measuredMs / HALF_WEIGHT_MS

  return relativeCorrection / damping
}

/** Moves our coordinate away from the other one, or towards it if the force is negative. */
function pushAway(
  own: Coordinate,
  other: Coordinate,
  force: number,
  random: () => number,
): Coordinate {
  const moveAlong = (axis: 'x' | 'y' | 'z') => {
    // Up to 0.5 ms of noise separates peers that start at the same point.
    const offsetMs = own[axis] - other[axis] + random() - 0.5
    return clamp(own[axis] + force * offsetMs, -COORDINATE_MS_MAX, COORDINATE_MS_MAX)
  }
  const heightMs = own.height + force * (own.height + other.height)

  return {
    x: moveAlong('x'),
    y: moveAlong('y'),
    z: moveAlong('z'),
    height: clamp(heightMs, HEIGHT_MS_MIN, COORDINATE_MS_MAX),
  }
}

function clamp(value: number, min: number, max: number): number {
  return Math.max(min, Math.min(max, value))
}
