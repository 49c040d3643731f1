// What can happen to a socket to the edge, and the errors that the application sees for that.

import {
  type ErrorCode,
  isTemporaryError,
  WaypostError,
} from '../../../protocol/core/base/errors.ts'
import { lookUpName } from '../../../protocol/core/base/formats/bytes.ts'
import { refusalError } from '../../../protocol/core/edge/refusal-error.ts'
import {
  CLOSE_CODE_BASE,
  isDenial,
  isOverQuota,
  REFUSAL,
} from '../../../protocol/core/wire/frame-registry.ts'
import type { EndReason } from '../../../protocol/rooms/client/machine.ts'

export type SocketOutcome = 'accepted' | FailedOutcome

/** How a socket has failed. */
export type FailedOutcome =
  /** It was accepted, and has been closed since. */
  | 'lost'
  /** It was accepted, and the edge has stopped answering pings. */
  | 'silent'
  /** It was not accepted, although the edge has responded, or we could not get a pass for it. */
  | 'refused'
  /** It was not accepted, and nothing has come from the edge. */
  | 'unanswered'

/** Reports an exception that did not come from the edge, such as one from WebCrypto. */
export function deviceError(cause: unknown): WaypostError {
  const hint = 'This failed on the device, not at the edge.'
  return new WaypostError('unsupported', `could not prepare the connection: ${cause}`, {
    cause,
    hint,
  })
}

/**
 * Returns the error for a socket that has ended, or that a caller has waited for too long. `reason`
 * comes from the socket's state machine, and `cause` is the last error that was recorded for the
 * socket. If that error is more specific than the reason, it is returned as it is. `room` names the
 * socket in messages.
 */
export function errorForEndReason(
  reason: EndReason,
  room: string,
  cause: unknown,
  edge: URL,
): WaypostError {
  switch (reason) {
    case 'identity-foreign':
      return new WaypostError('identity-conflict', 'this identity belongs to another user', {
        hint: 'Create a new client with the identity of the user who is signed in.',
      })

    case 'identity-replaced':
      return new WaypostError('signed-out', 'this identity has been replaced', {
        reason,
        cause,
        hint: 'Create a new client.',
      })

    case 'unreachable':
      return unreachableError(edge, cause)

    case 'no-pass':
      return noPassError(room, cause)

    case 'blacklisted':
    case 'not-allowed':
    case 'forbidden': {
      const explainsRefusal = cause instanceof WaypostError && !isTemporaryError(cause)
      return explainsRefusal ? cause : genericError(reason, room, cause)
    }

    default:
      return genericError(reason, room, cause)
  }
}

function unreachableError(edge: URL, cause: unknown): WaypostError {
  const recorded = cause instanceof WaypostError ? cause : undefined
  if (recorded !== undefined && isTemporaryError(recorded)) {
    return recorded
  }

  // A client with several edges keeps trying after one of them has refused it, so a recorded
  // refusal is reported as `edge-unreachable` too.
  const problem = `could not connect to ${edge}`
  const message = recorded ? `${problem}: ${recorded.message}` : problem
  return new WaypostError('edge-unreachable', message, { cause, hint: recorded?.hint })
}

function noPassError(room: string, cause: unknown): WaypostError {
  if (cause instanceof WaypostError) {
    return cause
  }

  // Any other exception means that preparing the request has failed on this device.
  if (cause instanceof Error) {
    return deviceError(cause)
  }

  return genericError('no-pass', room, cause)
}

/** Describes the end of a socket by its reason alone. */
function genericError(reason: EndReason, room: string, cause: unknown): WaypostError {
  const { code, message } = END_ERRORS[reason] ?? {
    code: 'not-allowed',
    message: `the edge refused: ${reason}`,
  }

  return new WaypostError(code, `${message} ('${room}')`, { cause })
}

/**
 * Reasons that are not listed here are refusals by the edge. Their error message simply includes
 * the refusal's name.
 */
const END_ERRORS: Partial<
  Record<EndReason, { readonly code: ErrorCode; readonly message: string }>
> = {
  left: { code: 'closed', message: 'the room was left' },
  'room-full': { code: 'room-full', message: 'the room is full' },
  'version-mismatch': {
    code: 'version-mismatch',
    message: 'the edge uses a different protocol version',
  },
}

/** Returns undefined unless the close code is one of the edge's refusals. */
export function errorForCloseCode(
  url: URL,
  code: number,
  closeText: string,
): WaypostError | undefined {
  const refusal = lookUpName(REFUSAL, code - CLOSE_CODE_BASE)
  if (refusal === undefined) {
    return undefined
  }

  // The text consists of the refusal's name, optionally followed by a space and an
  // explanation.
  const explanation = closeText.slice(`${refusal} `.length)

  // Either the application does not admit this user, or the deployment does not admit this page.
  const isAboutUser = isDenial(refusal)
  const isAboutPage = refusal === 'forbidden'
  if ((isAboutUser || isAboutPage) && explanation !== '') {
    return refusalError('not-allowed', explanation)
  }

  const limit = isOverQuota(refusal) ? 'quota' : refusal
  if (limit === 'quota' || limit === 'rate-limited' || limit === 'room-full') {
    return refusalError(limit, explanation || `${url.origin} closed the connection: ${refusal}`)
  }

  // The refusals of a pass are named `pass-expired`, `pass-forged` and so on. Their explanation
  // holds a challenge for the next attempt, and is not meant for people.
  const isAboutPass = refusal.startsWith('pass')
  const isReadable = explanation !== '' && !isAboutPass
  const fallback = `${url.origin} closed the connection: ${refusal}; try again later`
  return refusalError('edge-unreachable', isReadable ? explanation : fallback, { cause: refusal })
}
