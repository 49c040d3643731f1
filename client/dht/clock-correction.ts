// DHT records carry timestamps, so a device with a wrong clock sees valid records as expired, and
// has its own refused. This file corrects the clock when that happens, and repeats the call.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { orAborted } from '../../protocol/core/base/promises.ts'
import { nowMs } from '../core/index.ts'
import type { EdgeClock } from '../core/internals.ts'
import { isCausedBy } from './errors.ts'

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
  const startedAtMs = nowMs()
  const startDateMs = clock.dateMs(startedAtMs)

  try {
    return await action()
  } catch (error) {
    if (!isCausedBy(error, 'expired')) {
      throw error
    }

    await orAborted(clock.synchronize(), signal)

    if (clock.problem !== undefined) {
      throw new WaypostError(error.code, `${method}: ${clock.problem}`, {
        cause: 'clock',
        hint: CLOCK_HINT,
      })
    }

    // The corrected clock may assign another date to the moment at which we started.
    const correctionMs = Math.abs(clock.dateMs(startedAtMs) - startDateMs)
    if (correctionMs < CORRECTION_MIN_MS) {
      throw error
    }

    return action()
  }
}
