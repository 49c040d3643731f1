// Converts the reason why a room's or a feature's socket ended into an error for the application.

import { type ErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import type { EndReason } from '../../../protocol/core/room/client/machine.ts'

export function roomErrorOf(reason: EndReason, room: string, cause: unknown, edge: URL): WaypostError {
  const known = cause instanceof WaypostError ? cause : undefined
  const isTemporary = known?.code === 'edge-unreachable' || known?.code === 'quota'
  if (reason === 'unreachable' && isTemporary) return known
  // If there are several edges, a refusal by one of them is not final.
  if (reason === 'unreachable')
    return new WaypostError('edge-unreachable', `could not connect to ${edge}`, {
      cause,
      ...(cause instanceof Error && { hint: cause.message }),
    })
  // The edge did not issue a pass, refused this peer, or is incompatible. The recorded cause says which of these happened.
  if (['no-pass', 'blacklisted', 'not-allowed'].includes(reason) && known && !isTemporary) return known
  if (reason === 'no-pass' && cause instanceof Error)
    return new WaypostError('unsupported', `could not prepare the connection: ${cause}`, {
      cause,
      hint: 'This failed on the device, not at the edge.',
    })
  const { code, message } = ENDS[reason] ?? {
    code: 'not-allowed',
    message: `the edge refused: ${reason}`,
  }
  return new WaypostError(code, `${message} (room '${room}')`, { cause })
}

/** Reasons that are not listed here are refusals by the edge. Their error message simply includes the refusal's name. */
const ENDS: Partial<Record<EndReason, { readonly code: ErrorCode; readonly message: string }>> = {
  left: { code: 'closed', message: 'the room was left' },
  forbidden: { code: 'not-allowed', message: 'the edge does not serve this origin, country or network' },
  'identity-replaced': { code: 'identity-replaced', message: 'this identity has been replaced' },
  'room-full': { code: 'room-full', message: 'the room is full' },
  'version-mismatch': {
    code: 'version-mismatch',
    message: 'the edge uses a different protocol version',
  },
}
