// What the edge states about each member of a group: its place, its network and when it joined.
// A group is a hidden room in which peers choose neighbours. The edge writes these bytes before
// the member's metadata, so a member cannot claim them.

import { Reader, Writer } from '../base/bytes.ts'
import { SESSION_BYTES } from '../wire/frame-registry.ts'
import type { RosterMember } from '../wire/frames.ts'

export interface Origin {
  /** A square of about 600 km. 0 if unknown. */
  readonly place: number
  /** Three bytes of a keyed hash of the autonomous system (ASN). 0 if unknown. */
  readonly network: number
  /** Seconds since 1970, by the clock of the edge. */
  readonly joinedAtSeconds: number
}

export const ORIGIN_BYTES = 9
export const GROUP_PREFIX = 'waypost/group/'

const SQUARE_DEGREES = 5.4
const COLUMNS = 67
const EARTH_RADIUS_KM = 6_371

export function encodeOrigin({ place, network, joinedAtSeconds }: Origin): Uint8Array {
  const writer = new Writer(ORIGIN_BYTES).u16(place)
  return writer
    .u8(network >>> 16)
    .u16(network & 0xffff)
    .u32(joinedAtSeconds)
    .done()
}

/** Returns undefined if the metadata is too short. */
export function readOrigin(metadata: Uint8Array): Origin | undefined {
  if (metadata.length < ORIGIN_BYTES) return undefined
  const from = new Reader(metadata)
  return { place: from.u16(), network: (from.u8() << 16) | from.u16(), joinedAtSeconds: from.u32() }
}

/** A group shows each member its own origin too. The entry has a session of zeros, which no tab has. */
export function ownEntry(member: RosterMember): RosterMember {
  return { ...member, session: new Uint8Array(SESSION_BYTES) }
}

export function isOwnEntry({ session }: Pick<RosterMember, 'session'>): boolean {
  return session.every((byte) => byte === 0)
}

/** Returns 0 if the coordinates are invalid. */
export function placeOf(latitude: number, longitude: number): number {
  if (!(Math.abs(latitude) <= 90 && Math.abs(longitude) <= 180)) return 0
  const row = Math.floor((latitude + 90) / SQUARE_DEGREES)
  return 1 + row * COLUMNS + Math.floor((longitude + 180) / SQUARE_DEGREES)
}

/** Returns the distance on the globe. An unknown place counts as a quarter of the way around it. */
export function distanceKm(one: number, other: number): number {
  if (one === other) return 0
  if (one === 0 || other === 0) return (EARTH_RADIUS_KM * Math.PI) / 2
  const [a, b] = [latitudeOf(one), latitudeOf(other)]
  const across = radians((((one - 1) % COLUMNS) - ((other - 1) % COLUMNS)) * SQUARE_DEGREES)
  const cosine = Math.sin(a) * Math.sin(b) + Math.cos(a) * Math.cos(b) * Math.cos(across)
  return EARTH_RADIUS_KM * Math.acos(Math.max(-1, Math.min(1, cosine)))
}

const radians = (degrees: number) => (degrees * Math.PI) / 180
const latitudeOf = (place: number) => radians((Math.floor((place - 1) / COLUMNS) + 0.5) * SQUARE_DEGREES - 90)
