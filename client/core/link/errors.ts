// The errors with which sending a message fails.

import { type ErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Rejection } from '../../../protocol/core/wire/frame-registry.ts'

/** The error code and message for each reason why a receiver rejects a message. */
const REJECTIONS: Record<Rejection, { code: ErrorCode; message: string; hint?: string }> = {
  'not-in-room': {
    code: 'peer-unreachable',
    message: 'the peer is not in the room with us',
    hint: 'It may just have left.',
  },
  'not-allowed': {
    code: 'not-allowed',
    message: 'the peer rejected the message, because we lack the right to send it',
  },
  invalid: {
    code: 'declined',
    message: "the peer rejected the message, because it does not match the channel's schema",
    hint: 'The peer may use a different version of your app.',
  },
  overloaded: {
    code: 'declined',
    message:
      'the peer rejected the message, because too many messages are waiting for a listener there',
  },
  unwanted: { code: 'declined', message: 'the peer rejected the message' },
}

export function sendAbortedError(signal: AbortSignal | undefined): WaypostError {
  const problem = 'send was aborted; the message may still arrive'
  return new WaypostError('aborted', problem, { cause: signal?.reason })
}

export function revokedError(): WaypostError {
  const problem = 'the peer or this client has lost access to the room'
  return new WaypostError('peer-unreachable', problem, { cause: 'revoked' })
}

export function rejectionError(cause: Rejection): WaypostError {
  const { code, message, ...options } = REJECTIONS[cause]
  return new WaypostError(code, message, { ...options, cause })
}
