// Validates the arguments of `join()`, for the client and for the result of `connect()`.

import { isReservedName, isRoomName } from '../../../protocol/core/base/names.ts'
import { TIMEOUT_MAX_MS } from '../../../protocol/core/room/client/limits.ts'
import { checkOptions } from './options.ts'

export function checkJoin(room: string, options: unknown): void {
  checkOptions('join', options, ['presence', 'password', 'timeoutMs', 'signal'], TIMEOUT_MAX_MS)

  if (typeof room !== 'string') {
    throw new TypeError('join: the room must be a string')
  }

  if (!isRoomName(room) || isReservedName(room)) {
    throw new RangeError(`join: invalid room name: ${JSON.stringify(room)}`)
  }
}
