// The errors with which a join fails because of a room's password. They are separate from
// password-filter.ts, which a page downloads only when it uses a password.

import { WaypostError } from '../../../protocol/core/base/errors.ts'

export function wrongPasswordError(room: string): WaypostError {
  return new WaypostError('wrong-password', `the room '${room}' has a different password`)
}

export function slowPasswordError(room: string): WaypostError {
  return new WaypostError('timeout', `preparing the password of '${room}' took too long`)
}
