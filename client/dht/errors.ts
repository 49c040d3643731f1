// Creates and recognizes the errors of failed DHT queries. An error's `cause` is a `DhtRefusal`,
// which comes either from the DHT or from our own check of its answer.

import { type ErrorCode, hasErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import type { DhtAnswer, DhtRefusal } from '../../protocol/dht/types.ts'

const TEMPORARY_REFUSALS: readonly DhtRefusal[] = ['busy', 'internal', 'rate-limited']

const EXPIRED_HINT =
  'Either the record has expired or is dated in the future, or the clock of this device is wrong.'

/** What is wrong with a record that has failed verification. */
const FLAWS: Partial<Record<DhtRefusal, string>> = {
  'wrong-key': 'is not the requested one',
  'wrong-signature': 'has an invalid signature',
  expired: 'has expired or is not valid yet',
  'too-large': 'is too large',
}

interface RefusalDetails {
  cause: DhtRefusal
  hint?: string
  retryAfterMs?: number
}

/** Returns true if a request that was refused for this reason is worth retrying. */
export function isTemporary(reason: DhtRefusal): boolean {
  return TEMPORARY_REFUSALS.includes(reason)
}

export function refusedError(answer: Extract<DhtAnswer, { kind: 'refused' }>): WaypostError {
  const { reason, retryAfterMs } = answer
  const details = describeRefusal(reason)
  if (retryAfterMs > 0) {
    details.retryAfterMs = retryAfterMs
  }

  return new WaypostError(toErrorCode(reason), `the DHT refused the request: ${reason}`, details)
}

export function invalidAnswerError(reason: DhtRefusal): WaypostError {
  const problem = `the DHT answered with a record that ${FLAWS[reason] ?? 'is malformed'}`
  return unverifiedError(problem, describeRefusal(reason))
}

export function unverifiedError(problem: string, details?: RefusalDetails): WaypostError {
  const hint = 'The edge, a proxy or a peer has sent false or damaged data.'
  return new WaypostError('unverified', problem, { hint, ...details })
}

export function noSuchRecordError(kind: 'name' | 'announcement'): WaypostError {
  const hint = 'It may not have been published yet, or may have expired.'
  return new WaypostError('not-found', `the peer has no such ${kind} in the DHT`, { hint })
}

export function isCausedBy(error: unknown, reason: DhtRefusal): error is WaypostError {
  return error instanceof WaypostError && error.cause === reason
}

/**
 * An error handler for looking up the records of several peers, where one that is missing or
 * invalid must not hide the others. It rethrows any other error.
 */
export function skipMissingOrInvalid(error: unknown): undefined {
  const code = error instanceof WaypostError ? error.code : undefined
  if (code !== 'not-found' && code !== 'unverified') {
    throw error
  }

  return undefined
}

/**
 * Like `skipMissingOrInvalid`, but also skips a record that the mesh lacks while the edge is
 * unreachable. It passes that error to `onOutage`, because an empty result then proves nothing.
 */
export function skipUnavailable(onOutage: (error: WaypostError) => void) {
  return (error: unknown): undefined =>
    hasErrorCode(error, 'edge-unreachable') ? void onOutage(error) : skipMissingOrInvalid(error)
}

function describeRefusal(reason: DhtRefusal): RefusalDetails {
  return reason === 'expired' ? { cause: reason, hint: EXPIRED_HINT } : { cause: reason }
}

function toErrorCode(reason: DhtRefusal): ErrorCode {
  if (reason === 'quota' || reason === 'rate-limited') {
    return reason
  }

  return isTemporary(reason) ? 'edge-unreachable' : 'not-allowed'
}
