// The rules for presence, which apart from its size are the same in rooms and in documents.

import type { Fields } from '../../../protocol/core/base/declarations.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'

/** A room's presence is sent in full with each change, and must fit into the room's roster. */
export const ROOM_PRESENCE_BYTES_MAX = 960

/** Merges changes into a presence. Throws if they are not an object, or the result is too large. */
export function mergePresence(
  value: Fields,
  changes: Fields,
  bytesMax = ROOM_PRESENCE_BYTES_MAX,
): Fields {
  if (typeof changes !== 'object' || changes === null) {
    throw new TypeError('presence must be an object')
  }

  const merged = { ...value, ...changes }
  const size = encodeCbor([merged], 'presence').length
  if (size > bytesMax) {
    const problem = `presence has ${size} bytes; at most ${bytesMax} are allowed`
    throw new WaypostError('too-large', problem, { hint: 'Send larger state on a channel.' })
  }

  return merged
}

/** Throws if a room's initial presence is not an object, or is too large. */
export function checkPresence(presence: Fields): void {
  mergePresence({}, presence)
}

/** True if another member's presence is one that `mergePresence` would have let it send. */
export function fitsRoomPresence(presence: object): boolean {
  try {
    return encodeCbor([presence], 'presence').length <= ROOM_PRESENCE_BYTES_MAX
  } catch {
    return false // It is nested too deeply to be encoded.
  }
}
