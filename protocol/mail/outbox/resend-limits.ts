// A recipient can make us send our unacknowledged messages again whenever it likes: by opening a
// link, or by claiming a gap, a broken session or a new device. We pay for the traffic and the
// storage, so these token buckets limit how often we comply. All of its devices share them.

import { RateLimiter } from '../../core/base/rate-limiter.ts'
import type { Rate, TakeResult } from '../../core/base/token-bucket.ts'
import { HOUR_MS, KIB } from '../../core/base/units.ts'
import { MAIL_DEVICES_MAX, MAIL_ENVELOPE_SIZES } from '../limits.ts'
import type { OutboxMessage } from './types.ts'

const LINK_RATE: Rate = { burst: 4 * MAIL_DEVICES_MAX, perSecond: 0.1 }
const MAILBOX_RATE: Rate = { burst: 2 * MAIL_DEVICES_MAX, perSecond: 1_000 / (6 * HOUR_MS) }
/** A backlog of this size or more costs a whole token, and a smaller one a part of it. */
const FULL_COST_BYTES = 64 * KIB

export class ResendLimits {
  readonly #link = new RateLimiter()
  readonly #mailbox = new RateLimiter()

  /** Asks for permission to send the backlog over a link again. */
  takeForLink(nowMs: number): TakeResult {
    return this.#link.take(LINK_RATE, 1, nowMs)
  }

  /** Asks for permission to put these messages into a mailbox again. */
  takeForMailbox(backlog: readonly OutboxMessage[], nowMs: number): TakeResult {
    // Even a tiny message is padded to the smallest size of envelope.
    const [smallestSize] = MAIL_ENVELOPE_SIZES
    const backlogBytes = backlog.reduce((sum, { bytes }) => sum + Math.max(bytes, smallestSize), 0)
    const cost = Math.min(1, backlogBytes / FULL_COST_BYTES)

    return this.#mailbox.take(MAILBOX_RATE, cost, nowMs)
  }
}
