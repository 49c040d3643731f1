// DHT records carry timestamps, so a device with a wrong clock sees valid records as expired, and
// has its own refused. This file corrects the clock when that happens, and repeats the call.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted } from '../../protocol/core/base/promises.ts'
import type { EdgeClock } from '../core/internals.ts'

const CLOCK_HINT = 'Set the date and time of this device.'
/** A clock correction smaller than this cannot explain why a record looked expired. */
const CORRECTION_MIN_MS = 5_000

/**
 * Runs `action`. If it fails because a record appears to have expired, this resynchronizes the
 * clock, and retries once if that changed the clock by at least `CORRECTION_MIN_MS`.
 */
export async function withClockCorrection<T>(
  clock: EdgeClock,
  { method, signal }: { readonly method: string; readonly signal: AbortSignal },
  action: () => Promise<T>,
): Promise<T> {
  // Converting a fixed instant before and after shows how far a synchronization moved the clock.
  const offsetMs = clock.dateMs(0)

  try {
    return await action()
  } catch (error) {
    if (!(error instanceof WaypostError) || error.cause !== 'expired') {
      throw error
    }

    await orAborted(clock.synchronize(), signal)

    if (clock.problem !== undefined) {
      throw new WaypostError(error.code, `${method}: ${clock.problem}`, {
        cause: 'clock',
        hint: CLOCK_HINT,
      })
    }

    const correctionMs = Math.abs(clock.dateMs(0) - offsetMs)
    if (correctionMs < CORRECTION_MIN_MS) {
      throw error
    }

    return action()
  }
}
