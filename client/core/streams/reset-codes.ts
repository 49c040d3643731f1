// Either side can abort a stream by *resetting* it, which sends the peer a number as the reason.

import { WaypostError } from '../../../protocol/core/base/errors.ts'

/** The reset code that gives no reason. */
export const NO_REASON = 0
/** The reset code that tells the peer that we timed out. Applications use only lower codes. */
export const TIMED_OUT = 2 ** 32 - 1
export const CODE_MAX = TIMED_OUT - 1

export function resetError(problem: string, options?: { readonly cause?: unknown }): WaypostError {
  return new WaypostError('reset', problem, {
    ...options,
    hint: 'The stream was aborted. `cause` holds the code, if any.',
  })
}

export function abortedError(signal: AbortSignal | undefined): WaypostError {
  return new WaypostError('aborted', 'the transfer was aborted', { cause: signal?.reason })
}

/**
 * Converts the reason for an abort or cancel into a reset code. The reason can be any value, but
 * only numbers can be sent to the peer.
 */
export function toResetCode(reason: unknown): number {
  return isResetCode(reason) ? reason : NO_REASON
}

export function isResetCode(value: unknown): value is number {
  return typeof value === 'number' && Number.isInteger(value) && value >= 0 && value <= CODE_MAX
}
