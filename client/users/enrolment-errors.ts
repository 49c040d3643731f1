// Decides what a failed enrolment means. A device *enrols* to enter itself and its identity in an
// edge's user directory.

import { WaypostError } from '../../protocol/core/base/errors.ts'

const FATAL_REASONS = [
  'identity-conflict',
  'identity-replaced',
  'device-removed',
  'too-many-devices',
]

/**
 * True if the edge will not admit this identity or device, so that the client must close. An
 * error's `reason`, if it has one, is more exact than its `code`.
 */
export function mustCloseClient(error: unknown): error is WaypostError {
  return error instanceof WaypostError && FATAL_REASONS.includes(error.reason ?? error.code)
}

/** True if the first start on a device must fail, instead of enrolling later. */
export function mustFailConnect(error: WaypostError): boolean {
  return mustCloseClient(error) || hasEdgeCode(error, 'token-stale')
}

/** False if the token is at fault, which waiting cannot fix. The next connection tries again. */
export function isWorthRetrying(error: WaypostError): boolean {
  return error.code !== 'not-allowed'
}

/** True if this edge has another identity for our user, rather than another user for ours. */
export function isOtherIdentityEnrolled(error: WaypostError): boolean {
  return hasEdgeCode(error, 'identity-conflict')
}

/** Several of the edge's codes share one `code`, so requests.ts keeps the original as `cause`. */
function hasEdgeCode(error: WaypostError, edgeCode: string): boolean {
  return error.cause === edgeCode
}
