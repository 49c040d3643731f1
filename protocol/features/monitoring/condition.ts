// A client's condition is its status, and the backlog in its priority queues. The client evaluates
// its own condition, and reports it to one of its rooms whenever it changes. A healthy client
// without a backlog therefore sends nothing. See README.md.

import { PRIORITIES, type Priority } from '../../core/base/containers/priority-queue.ts'
import * as t from '../../core/base/formats/codec.ts'
import { FULL_BUCKET, type Rate, take } from '../../core/base/token-bucket.ts'
import {
  BACKLOG_MIN,
  LOSS_HEALTHY,
  ROUND_TRIP_DEGRADED_MS,
  ROUND_TRIP_HEALTHY_MS,
} from './limits.ts'

/** Messages that wait to be sent, by priority. */
export type QueueDepth = Readonly<Record<Priority, number>>

/** From best to worst. */
const STATUSES = ['healthy', 'degraded', 'unhealthy'] as const

export interface Condition {
  readonly status: (typeof STATUSES)[number]
  readonly queueDepth: QueueDepth
}

/** What a client knows about its links, and about the outcome of its recent messages. */
export interface Observations {
  readonly delivered: number
  readonly failed: number
  readonly links: readonly {
    readonly roundTripMs?: number | undefined
    readonly loss?: number | undefined
  }[]
  readonly queueDepth: QueueDepth
}

interface HealthLimits {
  /** The lowest fraction of messages that must be delivered. */
  readonly success: number
  /** A link counts as bad if its round trip is longer than this. */
  readonly roundTripMs: number
  /** A link also counts as bad if its loss is higher than this. */
  readonly loss: number
}

export const HEALTHY: HealthLimits = {
  success: 0.95,
  roundTripMs: ROUND_TRIP_HEALTHY_MS,
  loss: LOSS_HEALTHY,
}
export const DEGRADED: HealthLimits = {
  success: 0.8,
  roundTripMs: ROUND_TRIP_DEGRADED_MS,
  loss: 0.2,
}
/** The success rate is ignored if it is based on fewer messages than this. */
export const SUCCESS_MESSAGES_MIN = 20

/** A backlog is reported again once it has grown or shrunk by this fraction. */
const BACKLOG_CHANGE = 0.25
/** A client may send this many conditions per reporting period, even in a single burst. */
const CONDITIONS_PER_PERIOD = 6

export const EMPTY_QUEUES: QueueDepth = { critical: 0, high: 0, normal: 0, low: 0 }
/** The condition of a member that has sent none. */
export const NORMAL: Condition = { status: 'healthy', queueDepth: EMPTY_QUEUES }

/**
 * A room receives both conditions and periodic reports from its members, and tells them apart by
 * their first byte. Only a condition starts with this value.
 */
const CONDITION_TAG = 32

export const conditionCodec: t.Codec<Condition> = t.mapped(
  t.record({
    tag: t.u8,
    status: t.oneOf(...STATUSES),
    queueDepth: t.record({ critical: t.u32, high: t.u32, normal: t.u32, low: t.u32 }),
  }),
  ({ status, queueDepth }) => ({ status, queueDepth }),
  (condition) => ({ tag: CONDITION_TAG, ...condition }),
)

export function tryDecodeCondition(bytes: Uint8Array): Condition | undefined {
  return bytes[0] === CONDITION_TAG ? t.tryDecode(conditionCodec, bytes) : undefined
}

/** Returns the rate limit for conditions. `everyMs` is the length of the reporting period. */
export function conditionRate(everyMs: number): Rate {
  return { perSecond: (CONDITIONS_PER_PERIOD * 1_000) / everyMs, burst: CONDITIONS_PER_PERIOD }
}

export function totalDepth(queueDepth: QueueDepth): number {
  return PRIORITIES.reduce((sum, priority) => sum + queueDepth[priority], 0)
}

/**
 * Returns true if the client delivers enough of its messages, and at least half of its links are
 * within the limits. We tolerate some bad links, because the fault may lie at their other end.
 */
function isWithin(limits: HealthLimits, { delivered, failed, links }: Observations): boolean {
  const messages = delivered + failed
  const isDelivering = messages < SUCCESS_MESSAGES_MIN || delivered / messages >= limits.success
  const badLinks = links.filter(
    ({ roundTripMs = 0, loss = 0 }) => roundTripMs > limits.roundTripMs || loss > limits.loss,
  )

  return isDelivering && 2 * badLinks.length <= links.length
}

export function evaluateCondition(observations: Observations): Condition {
  const hasBacklog = totalDepth(observations.queueDepth) >= BACKLOG_MIN
  const queueDepth = hasBacklog ? observations.queueDepth : EMPTY_QUEUES

  if (isWithin(HEALTHY, observations)) {
    return { status: 'healthy', queueDepth }
  }

  return { status: isWithin(DEGRADED, observations) ? 'degraded' : 'unhealthy', queueDepth }
}

function hasChanged(sent: Condition, current: Condition): boolean {
  const depth = totalDepth(sent.queueDepth)
  const change = Math.abs(totalDepth(current.queueDepth) - depth)
  return sent.status !== current.status || change > depth * BACKLOG_CHANGE
}

/** Decides when a client sends its condition. */
export class ConditionUpdates {
  #lastSent = NORMAL
  /** The last time that the client's status was as bad as the one that it had sent, or worse. */
  #statusConfirmedAtMs = 0
  /** The state of the token bucket that limits how often we send. */
  #paidUntilMs = FULL_BUCKET

  /** The condition that `decide` last chose to send. */
  get lastSent(): Condition {
    return this.#lastSent
  }

  /**
   * Returns `send` if the caller should now send `lastSent`. Returns `wait` if the rate limit holds
   * an update back. With `shouldRepeat`, an abnormal condition is sent even if it has not changed,
   * because the room may have lost it.
   */
  decide(
    observed: Condition,
    nowMs: number,
    { everyMs, shouldRepeat = false }: { everyMs: number; shouldRepeat?: boolean },
  ): 'send' | 'wait' | 'unchanged' {
    const current = this.#delayRecovery(observed, nowMs, everyMs)
    const isAbnormal = current.status !== 'healthy' || totalDepth(current.queueDepth) > 0
    const needsSending = hasChanged(this.#lastSent, current) || (shouldRepeat && isAbnormal)
    if (!needsSending) {
      return 'unchanged'
    }

    const allowance = take(this.#paidUntilMs, conditionRate(everyMs), 1, nowMs)
    if (!allowance.ok) {
      return 'wait'
    }

    this.#paidUntilMs = allowance.paidUntilMs
    this.#lastSent = current
    return 'send'
  }

  /**
   * Keeps the status that we sent until we have been better for a whole period. Each change costs
   * the edge a request and a write, and a client that is close to a limit crosses it all the time.
   */
  #delayRecovery(observed: Condition, nowMs: number, everyMs: number): Condition {
    const { status } = this.#lastSent
    const isBetter = STATUSES.indexOf(observed.status) < STATUSES.indexOf(status)
    if (!isBetter) {
      this.#statusConfirmedAtMs = nowMs
      return observed
    }

    const hasRecovered = nowMs - this.#statusConfirmedAtMs >= everyMs
    return hasRecovered ? observed : { ...observed, status }
  }
}
