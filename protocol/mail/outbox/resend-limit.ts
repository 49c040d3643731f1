// A recipient can make us send our unacknowledged messages again whenever it likes: by
// claiming a gap, a broken session or a new device. We pay for the traffic and the
// storage, so a token bucket limits how often we comply. All of its devices share it.

import { RateLimiter } from '../../core/base/rate-limiter.ts'
import type { Rate, TakeResult } from '../../core/base/token-bucket.ts'
import { HOUR_MS, KIB } from '../../core/base/units.ts'
import { MAIL_DEVICES_MAX, MAIL_ENVELOPE_SIZES } from '../limits.ts'
import type { OutboxMessage } from './types.ts'

const RATE: Rate = { burst: 2 * MAIL_DEVICES_MAX, perSecond: 1_000 / (6 * HOUR_MS) }
/** A backlog of this size or more costs a whole token, and a smaller one a part of it. */
const FULL_COST_BYTES = 64 * KIB

export class ResendLimit {
  readonly #limiter = new RateLimiter()

  /** Asks for permission to put these messages into a mailbox again. */
  take(backlog: readonly OutboxMessage[], nowMs: number): TakeResult {
    // Even a tiny message is padded to the smallest size of envelope.
    const [smallestSize] = MAIL_ENVELOPE_SIZES
    const backlogBytes = backlog.reduce((sum, { bytes }) => sum + Math.max(bytes, smallestSize), 0)
    const cost = Math.min(1, backlogBytes / FULL_COST_BYTES)

    return this.#limiter.take(RATE, cost, nowMs)
  }
}
