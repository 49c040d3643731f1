// The edge's settings for *agreements*, the logs of decisions on which a room's members vote. They
// say which rooms may have an agreement, and how large it may grow.

import { isReservedName, isRoomName } from '../../core/base/names.ts'
import { HOUR_MS, MIB } from '../../core/base/units.ts'
import { text } from '../../core/edge/settings/setting-types.ts'

/** The room that the members of a network's agreement join to connect to each other. */
export const NETWORK_ROOM = 'waypost/agreement'

/** Defines a setting whose value is a comma-separated list of room names or patterns. */
const roomList = (purpose: string) =>
  text(purpose, {
    default: '',
    requirement: 'must be a list of rooms, separated by commas',
    parse: (list) => {
      const patterns = list
        .split(',')
        .map((pattern) => pattern.trim())
        .filter((pattern) => pattern !== '')

      return patterns.every(isRoomName) ? patterns : undefined
    },
  })

export const AGREEMENT_SETTINGS = {
  AGREEMENT_ROOMS: roomList(
    `Comma-separated rooms without a password that may have an agreement, such as \`vote-*, board\`. Add \`${NETWORK_ROOM}\` for the network-wide agreement`,
  ),
  AGREEMENT_PASSWORD_ROOMS: roomList(
    'Rooms that may have both a password and an agreement. The edge does not enforce their bans. Takes precedence over `AGREEMENT_ROOMS`',
  ),
}

export const AGREEMENT_LOG_LIMITS = {
  /** Bytes of decisions that the edge keeps for one agreement. Pruned ones do not count. */
  AGREEMENT_BYTES_MAX: 256 * MIB,
  /**
   * How long a peer must be connected to become a member of the network's agreement. The edge
   * reviews the members twelve times in this period.
   */
  AGREEMENT_MEMBER_AGE_MS: HOUR_MS,
}

/**
 * A pattern that ends in `*` matches every room with that prefix, except Waypost's reserved rooms.
 */
export function matchesRoom(patterns: readonly string[], room: string): boolean {
  const matchesWildcard = (pattern: string) =>
    pattern.endsWith('*') && room.startsWith(pattern.slice(0, -1))

  return patterns.includes(room) || (!isReservedName(room) && patterns.some(matchesWildcard))
}

export type RoomLists = Partial<Record<'AGREEMENT_ROOMS' | 'AGREEMENT_PASSWORD_ROOMS', string>>

/**
 * Returns the setting that lists the room, or undefined if the room is not allowed to have an
 * agreement.
 */
export function findRoomSetting(env: RoomLists, room: string): keyof RoomLists | undefined {
  const isListedIn = (setting: keyof RoomLists) => {
    const patterns = AGREEMENT_SETTINGS[setting].read(setting, env[setting])
    return matchesRoom(patterns, room)
  }

  if (isListedIn('AGREEMENT_PASSWORD_ROOMS')) {
    return 'AGREEMENT_PASSWORD_ROOMS'
  }

  return isListedIn('AGREEMENT_ROOMS') ? 'AGREEMENT_ROOMS' : undefined
}
