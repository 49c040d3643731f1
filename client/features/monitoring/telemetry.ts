// The optional part of the reports to the edge: changes in the client's condition, its traces, and
// the links of its topics. index.ts loads this file when a link first shows trouble, when the edge
// asks for traces, or when the client has opened a topic.

import { PRIORITIES } from '../../../protocol/core/base/containers/priority-queue.ts'
import { encode } from '../../../protocol/core/base/formats/codec.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { pairRank } from '../../../protocol/features/monitoring/client-report.ts'
import {
  type Condition,
  ConditionUpdates,
  conditionCodec,
  EMPTY_QUEUES,
  evaluateCondition,
  totalDepth,
} from '../../../protocol/features/monitoring/condition.ts'
import { REPORT_LINKS_MAX, REPORT_SPANS_MAX } from '../../../protocol/features/monitoring/limits.ts'
import {
  encodeTelemetry,
  type ReportedOutsideLink,
  type ReportedSpan,
} from '../../../protocol/features/monitoring/telemetry.ts'
import { GROUP_PREFIX } from '../../../protocol/rooms/origin.ts'
import {
  type Alarm,
  nowMs,
  type ReportSource,
  type SpanOutcome,
  type SpanStart,
  setAlarm,
  type Tracer,
} from '../../host/index.ts'

export interface ReportSettings {
  readonly reportEveryMs?: number
  readonly traceSample?: number
}

export class TelemetryCollector {
  readonly conditions: ConditionReports
  readonly #traces = new Traces()
  readonly #source: ReportSource

  constructor(source: ReportSource, reported: MessageCounts) {
    this.#source = source
    this.conditions = new ConditionReports(source, reported)
    source.setTracer(this.#traces)
  }

  /** Applies the edge's settings, which the client asks for in each period. */
  configure({ reportEveryMs = 0, traceSample = 0 }: ReportSettings = {}): void {
    this.#traces.setSampleFraction(traceSample)
    this.conditions.start(reportEveryMs)
  }

  get hasSpans(): boolean {
    return this.#traces.hasSpans
  }

  /** Links that leave our groups are reported only once, to the first group. */
  listOutsideLinks(room: string): ReportedOutsideLink[] {
    const firstGroup = this.#source.rooms.find(({ name }) => name.startsWith(GROUP_PREFIX))
    return room === firstGroup?.name ? this.#outsideLinks() : []
  }

  /** Returns what a report should carry, if anything. */
  take(outsideLinks: ReportedOutsideLink[]): Uint8Array | undefined {
    const spans = this.#traces.take()

    const isEmpty = spans.length === 0 && outsideLinks.length === 0
    return isEmpty ? undefined : encodeTelemetry({ spans, outsideLinks })
  }

  /**
   * Returns our links to subscribers of our topics with whom we share no room. The edge introduced
   * those peers to us, so reporting them reveals little. Other links outside rooms, such as those
   * of private routes, must stay unknown to the edge, and are never listed.
   */
  #outsideLinks(): ReportedOutsideLink[] {
    const { self, rooms, topicLinks } = this.#source
    const inRooms = new Set(rooms.flatMap(({ links }) => links.map(({ peer }) => peer)))
    const byPeer = new Map(topicLinks.map((link) => [link.peer, link]))

    // If there are too many links, we choose by a rank that both ends compute alike, so that they
    // tend to report the same ones.
    return [...byPeer.values()]
      .filter(({ peer }) => !inRooms.has(peer))
      .map((link) => ({ link, rank: pairRank(self, parsePeerId(link.peer)) }))
      .sort((a, b) => a.rank - b.rank)
      .slice(0, REPORT_LINKS_MAX)
      .map(({ link }) => link)
  }
}

// ---- the condition ------------------------------------------------------------------------------

// We tell the edge when our condition changes, without waiting for the next periodic report. We
// check shortly after the client has used a link, and at the end of each period, so an idle client
// needs no extra timer.

/** The delay before a check, so that an ordinary burst of messages is not seen as a backlog. */
const CHECK_DELAY_MS = 2_000

export interface MessageCounts {
  readonly delivered: number
  readonly failed: number
}

class ConditionReports {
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

// ---- traces -------------------------------------------------------------------------------------

// Traces a sample of room messages, topic messages and compute tasks, if the edge has a trace
// collector.
//
// Each message or task has random bytes that its sender and receivers all know, such as its id.
// They use those bytes as the trace id, and decide from them alone whether to sample, so they agree
// without communicating. Finished spans are sent with the client's next report, at the end of the
// period. Mail and private routes are never traced, because matching spans would tell the edge who
// writes to whom.

/** Maps an id to a number from 0 to 1. The first byte is skipped, because it may contain flags. */
const sampleRank = (id: Uint8Array) => new DataView(id.buffer, id.byteOffset).getUint32(1) / 2 ** 32

type FinishedSpan = Omit<ReportedSpan, 'agoMs'> & {
  /** When the span started. A report states this as an age, `agoMs`. */
  readonly atMs: number
}

class Traces implements Tracer {
  #sampleFraction = 0
  #spans: FinishedSpan[] = []

  get hasSpans(): boolean {
    return this.#spans.length > 0
  }

  /** Sets the fraction of messages and tasks to trace, from 0 to 1. */
  setSampleFraction(fraction: number): void {
    this.#sampleFraction = fraction
  }

  /** Returns the function that ends the span, or undefined if it is not in the sample. */
  start(span: SpanStart): ((outcome: SpanOutcome) => void) | undefined {
    if (sampleRank(span.id) >= this.#sampleFraction) {
      return undefined
    }

    const atMs = nowMs()
    const id = span.id.slice()
    return (outcome) => {
      this.#spans.push({ ...span, id, outcome, atMs, durationMs: nowMs() - atMs })

      // Both ends keep the spans with the lowest ranks, so they tend to keep the same traces when
      // there are too many.
      this.#spans = this.#spans
        .sort((a, b) => sampleRank(a.id) - sampleRank(b.id))
        .slice(0, REPORT_SPANS_MAX)
    }
  }

  /**
   * Records the whole span of a message. `route` says how the message travels, such as 'direct'. A
   * receiver already knows that, while a sender passes a promise of it.
   */
  readonly traceMessage: Tracer['traceMessage'] = ({ kind, channel, id }, sizeBytes, route) => {
    if (isReservedName(channel)) {
      return
    }

    const isSender = typeof route !== 'string'
    const end = this.start({ type: kind, id, bytes: sizeBytes, isSender })
    if (end === undefined) {
      return
    }

    const endWithRoute = (via: string) => end(via === 'direct' ? 'direct' : 'relay')
    if (isSender) {
      route.then(endWithRoute, () => end('failed'))
    } else {
      endWithRoute(route)
    }
  }

  /** Removes and returns the finished spans. */
  take(): ReportedSpan[] {
    return this.#spans.splice(0).map(({ atMs, ...span }) => ({ ...span, agoMs: nowMs() - atMs }))
  }
}
