// Checks and merges changes of our own presence.

import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'

/** Bytes of a presence. It is sent whole with each change, and fits into the room's roster. Above this: `too-large`. */
const PRESENCE_BYTES_MAX = 960

/** Throws if the result is no presence, or too large. */
export function mergePresence<Presence extends object>(
  value: Partial<Presence>,
  changes: Partial<Presence>,
): Partial<Presence> {
  if (typeof changes !== 'object' || changes === null) throw new TypeError('presence must be an object')
  const merged = { ...value, ...changes }
  const size = encodeCbor([merged], 'presence').length
  if (size > PRESENCE_BYTES_MAX)
    throw new WaypostError(
      'too-large',
      `presence has ${size} bytes; at most ${PRESENCE_BYTES_MAX} are allowed`,
    )
  return merged
}
