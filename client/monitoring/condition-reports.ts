// A client's *condition* consists of its health status, which is derived from failed messages and
// the quality of its links, and its backlog of unsent messages. This file tells the edge when the
// condition changes, without waiting for the next periodic report (index.ts). It checks shortly
// after the client has used a link, and at the end of each reporting period, so an idle client
// needs no extra timer.

import { encode } from '../../protocol/core/base/codec.ts'
import { PRIORITIES } from '../../protocol/core/base/priority-queue.ts'
import {
  type Condition,
  ConditionUpdates,
  conditionCodec,
  EMPTY_QUEUES,
  evaluateCondition,
  totalDepth,
} from '../../protocol/monitoring/condition.ts'
import { type Alarm, nowMs, setAlarm } from '../core/index.ts'
import type { ReportSource } from '../core/internals.ts'

/** The delay before a check, so that an ordinary burst of messages is not seen as a backlog. */
const CHECK_DELAY_MS = 2_000

export interface MessageCounts {
  readonly delivered: number
  readonly failed: number
}

export class ConditionReports {
  readonly #source: ReportSource
  readonly #updates = new ConditionUpdates()
  /** The reporting period. Nothing is checked until the edge has set one. */
  #everyMs = 0
  #nextCheck: Alarm | undefined
  /**
   * The room to which we last sent our condition. We keep using it while we are in it, because it
   * would otherwise be left with an outdated condition.
   */
  #lastRoomName: string | undefined
  /**
   * The message totals at the start of this period and of the previous one. The status is based on
   * the messages of both periods.
   */
  #countsAtThisPeriod: MessageCounts
  #countsAtPreviousPeriod: MessageCounts

  /** `reported` has the counts at the start of this period. */
  constructor(source: ReportSource, reported: MessageCounts) {
    this.#source = source
    this.#countsAtThisPeriod = reported
    this.#countsAtPreviousPeriod = reported
    source.signal.addEventListener('abort', () => this.#nextCheck?.cancel())
  }

  start(everyMs: number): void {
    this.#everyMs = everyMs
    this.checkSoon()
  }

  checkSoon(): void {
    const isReporting = this.#everyMs !== 0 && !this.#source.signal.aborted
    if (!isReporting || this.#nextCheck !== undefined) {
      return
    }

    this.#nextCheck = setAlarm(nowMs() + CHECK_DELAY_MS, () => {
      this.#nextCheck = undefined
      this.#check({ repeat: false })
    })
  }

  endPeriod(): void {
    this.#countsAtPreviousPeriod = this.#countsAtThisPeriod
    this.#countsAtThisPeriod = this.#source.counts
    this.#check({ repeat: true })
  }

  /** With `repeat`, an abnormal condition is sent even if it has not changed. */
  #check({ repeat }: { repeat: boolean }): void {
    const { rooms } = this.#source
    const room = rooms.find(({ name }) => name === this.#lastRoomName) ?? rooms[0]
    if (room === undefined) {
      return
    }

    const condition = this.#evaluate()

    // A room that we have not used before does not know our condition yet.
    const isNewRoom = room.name !== this.#lastRoomName
    const decision = this.#updates.decide(condition, nowMs(), {
      everyMs: this.#everyMs,
      shouldRepeat: repeat || isNewRoom,
    })
    if (decision === 'send') {
      this.#lastRoomName = room.name
      room.sendToEdge(encode(conditionCodec, this.#updates.lastSent))
    }

    // Keep checking while an update is rate-limited, or until the backlog has drained.
    if (decision === 'wait' || totalDepth(condition.queueDepth) > 0) {
      this.checkSoon()
    }
  }

  #evaluate(): Condition {
    const { rooms, counts } = this.#source

    const queueDepth = { ...EMPTY_QUEUES }
    for (const link of this.#source.links.values()) {
      for (const priority of PRIORITIES) {
        queueDepth[priority] += link.queueDepth(priority)
      }
    }

    return evaluateCondition({
      delivered: counts.delivered - this.#countsAtPreviousPeriod.delivered,
      failed: counts.failed - this.#countsAtPreviousPeriod.failed,
      links: rooms.flatMap(({ links }) => links).filter(({ via }) => via !== undefined),
      queueDepth,
    })
  }
}
