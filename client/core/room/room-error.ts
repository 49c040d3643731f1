// The error that says why a room ended.

import { type ErrorCode, WaypostError } from '../../../protocol/core/errors.ts'
import type { EndReason } from '../../../protocol/core/room-client/types.ts'

export function roomErrorOf(reason: EndReason, room: string, cause: unknown, edge: URL): WaypostError {
  // The edge gives no pass, refuses this peer, or is no edge for this client. The cause says which.
  if (['no-pass', 'blacklisted', 'not-allowed'].includes(reason) && cause instanceof WaypostError)
    return cause
  if (reason === 'unreachable')
    return new WaypostError('edge-unreachable', `no answer from ${edge}`, { cause })
  const { code, message } = ENDS[reason] ?? {
    code: 'not-allowed',
    message: `the edge refused: ${reason}`,
  }
  return new WaypostError(code, `${message} (room '${room}')`, { cause })
}

export function wrongPasswordError(room: string): WaypostError {
  return new WaypostError('wrong-password', `the room '${room}' has another password`)
}

/** All others are refusals of the edge, whose names say enough. */
const ENDS: Partial<Record<EndReason, { readonly code: ErrorCode; readonly message: string }>> = {
  left: { code: 'closed', message: 'the room was left' },
  'room-full': { code: 'room-full', message: 'the room is full' },
  'version-mismatch': {
    code: 'version-mismatch',
    message: 'the edge has another protocol version',
  },
}
