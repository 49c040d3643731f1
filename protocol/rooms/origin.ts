// A member's origin is its approximate location, its network provider and its join time, as
// observed by the edge. Origins are used in groups, the hidden rooms in which peers choose
// neighbours. The edge writes the origin in front of the member's metadata, so a member cannot
// forge it.

import { Reader, Writer } from '../core/base/formats/bytes.ts'
import { SESSION_BYTES } from '../core/wire/frame-registry.ts'
import type { RosterMember } from '../core/wire/frames.ts'

export interface Origin {
  /** A grid cell about 600 km wide, or 0 if the location is unknown. */
  readonly cell: number
  /** Three bytes of a keyed hash of the autonomous system (ASN). 0 if unknown. */
  readonly network: number
  /** Seconds since 1970, by the clock of the edge. */
  readonly joinedAtSeconds: number
}

export const ORIGIN_BYTES = 9
/** The names of all groups begin with this. */
export const GROUP_PREFIX = 'waypost/group/'

/** Grid cells are numbered from 1, row by row, beginning at the South Pole. */
const UNKNOWN_CELL = 0
const CELL_DEGREES = 5.4
/** The number of grid cells around the equator. */
const COLUMNS = 67
const EARTH_RADIUS_KM = 6_371

export function encodeOrigin({ cell, network, joinedAtSeconds }: Origin): Uint8Array {
  const writer = new Writer(ORIGIN_BYTES)
  writer.u16(cell)
  writer.u8(network >>> 16).u16(network & 0xffff)
  writer.u32(joinedAtSeconds)

  return writer.done()
}

/** Returns undefined if the metadata is too short. */
export function readOrigin(metadata: Uint8Array): Origin | undefined {
  if (metadata.length < ORIGIN_BYTES) {
    return undefined
  }

  const reader = new Reader(metadata)
  const cell = reader.u16()
  const network = (reader.u8() << 16) | reader.u16()
  const joinedAtSeconds = reader.u32()

  return { cell, network, joinedAtSeconds }
}

/**
 * A member needs to know its own origin too, but a roster normally lists only the others. A group
 * therefore adds this copy of the member's entry, marked by an all-zero session that no endpoint
 * can have.
 */
export function createOwnEntry(member: RosterMember): RosterMember {
  return { ...member, session: new Uint8Array(SESSION_BYTES) }
}

export function isOwnEntry({ session }: Pick<RosterMember, 'session'>): boolean {
  return session.every((byte) => byte === 0)
}

/** Returns the grid cell that contains the coordinates, or 0 if they are invalid. */
export function toGridCell(latitude: number, longitude: number): number {
  const isValid = Math.abs(latitude) <= 90 && Math.abs(longitude) <= 180
  if (!isValid) {
    return UNKNOWN_CELL
  }

  const row = Math.floor((latitude + 90) / CELL_DEGREES)
  const column = Math.floor((longitude + 180) / CELL_DEGREES)
  return 1 + row * COLUMNS + column
}

/**
 * Returns the great-circle distance between two grid cells. An unknown location counts as a
 * quarter of the way around the globe.
 */
export function distanceKm(one: number, other: number): number {
  if (one === other) {
    return 0
  }

  if (one === UNKNOWN_CELL || other === UNKNOWN_CELL) {
    return (EARTH_RADIUS_KM * Math.PI) / 2
  }

  // The spherical law of cosines.
  const latitudeA = centreLatitude(one)
  const latitudeB = centreLatitude(other)
  const longitudeDelta = toRadians((columnIndex(one) - columnIndex(other)) * CELL_DEGREES)
  const cosine =
    Math.sin(latitudeA) * Math.sin(latitudeB) +
    Math.cos(latitudeA) * Math.cos(latitudeB) * Math.cos(longitudeDelta)

  // Rounding can push the cosine just out of its range.
  return EARTH_RADIUS_KM * Math.acos(Math.max(-1, Math.min(1, cosine)))
}

function columnIndex(cell: number): number {
  return (cell - 1) % COLUMNS
}

/** Returns the latitude of a grid cell's centre, in radians. */
function centreLatitude(cell: number): number {
  const row = Math.floor((cell - 1) / COLUMNS)
  return toRadians((row + 0.5) * CELL_DEGREES - 90)
}

function toRadians(degrees: number): number {
  return (degrees * Math.PI) / 180
}
