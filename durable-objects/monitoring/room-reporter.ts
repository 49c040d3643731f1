// Collects a signaling room's metrics and sends them to the metrics service. The room calls
// `observe` with the effects of each event, and `receive` with what members report about
// themselves. This class feeds both to the room monitor (protocol/monitoring/room-monitor.ts), and
// keeps the monitor's state while the room hibernates.
//
// The state lives in the attachments of the members' sockets, which need no storage. Each
// attachment has a JSON note with that member's last report, and the first member's note also holds
// the state of the room.

import type { Access } from '../../protocol/core/access/access.ts'
import type { DropReason } from '../../protocol/core/base/drops.ts'
import type { SourceState } from '../../protocol/core/edge/metrics.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import type { RoomEffect } from '../../protocol/core/room/server/host-interface.ts'
import type { ConnectedMember } from '../../protocol/core/room/server/member.ts'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import { tryDecodeReport } from '../../protocol/monitoring/client-report.ts'
import { type Condition, tryDecodeCondition } from '../../protocol/monitoring/condition.ts'
import type { RegionName } from '../../protocol/monitoring/room-detail.ts'
import { RoomMonitor } from '../../protocol/monitoring/room-monitor.ts'
import { encodeNote, type Note } from '../../protocol/monitoring/room-state.ts'
import { NO_TELEMETRY, tryDecodeTelemetry } from '../../protocol/monitoring/telemetry.ts'
import type { ObservedRoom, RoomObserver } from '../core/feature.ts'
import { type MetricsEnv, MetricsReporter } from '../core/metrics-reporter.ts'
import { exportSpans, type TraceSettings } from '../core/tracing.ts'
import { toTraceSpan } from './client-spans.ts'

/** Drop reasons that count as failed deliveries. All other reasons count as refusals. */
const UNDELIVERED_REASONS: ReadonlySet<DropReason> = new Set<DropReason>([
  'no-such-member',
  'slow-receiver',
])
/** Frames that the room relays from one member to others. */
const RELAYED_FRAMES: ReadonlySet<number | undefined> = new Set([
  FRAME.relay,
  FRAME.signal,
  FRAME.broadcast,
  FRAME.logged,
])
/**
 * Minimum interval at which a busy room saves its counts. The interval is short, because a pending
 * timer keeps the room awake and billed.
 */
const SAVE_EVERY_MS = 10
/**
 * In the rate limit on reports, a change has a weight of one plus the member count divided by this
 * number. Large rooms therefore send their long reports less often.
 */
const MEMBERS_PER_WEIGHT = 50

export class RoomReporter implements RoomObserver {
  readonly #room: ObservedRoom
  readonly #reporter: MetricsReporter
  readonly #monitor: RoomMonitor
  #savedAtMs = 0
  #isSaveScheduled = false

  constructor(room: ObservedRoom) {
    const { ctx, env, network } = room
    const source = {
      kind: 'room',
      network,
      name: (ctx.id.name ?? '').slice(network.length + 1),
    } as const

    this.#room = room
    this.#reporter = new MetricsReporter(env as MetricsEnv, source, () => this.#buildReport())
    const isGroup = source.name.startsWith(GROUP_PREFIX)
    this.#monitor = new RoomMonitor(this.#reporter.everyMs, { isGroup })

    for (const member of room.members()) {
      this.#restoreNote(member)
    }

    // A room that wakes after the edge's settings have changed closes its sockets. We get no
    // `remove` effects for those members, so nothing else would trigger a report.
    if (room.droppedSocketsOnWake()) {
      this.#reporter.scheduleReport(undefined)
    }
  }

  get #isReportingOff(): boolean {
    return this.#reporter.everyMs === 0
  }

  /** Reads back what `#saveNotes` stored in the member's socket. */
  #restoreNote(member: ConnectedMember): void {
    const note: Note = JSON.parse(this.#room.noteOf(member) ?? '{}')
    this.#monitor.restoreNote(member.address, note)
  }

  /** Handles a member's condition or periodic report. Returns a reason if it is dropped. */
  onMemberMessage(from: ConnectedMember, bytes: Uint8Array, nowMs: number): DropReason | undefined {
    const condition = tryDecodeCondition(bytes)
    if (condition !== undefined) {
      return this.#receiveCondition(from, condition, nowMs)
    }

    const report = tryDecodeReport(bytes)
    const telemetry = report?.telemetry ? tryDecodeTelemetry(report.telemetry) : NO_TELEMETRY
    if (report === undefined || telemetry === undefined) {
      return 'malformed'
    }

    if (this.#isReportingOff) {
      return undefined
    }

    const region = this.#regionOf(from)
    if (!this.#monitor.receive(from.address, region, report, nowMs, telemetry.outsideLinks)) {
      return 'rate-limited'
    }

    this.#saveNotes(from)

    const settings = this.#room.env as TraceSettings
    const spans = telemetry.spans.map((span) => toTraceSpan(span, region, nowMs))
    if (spans.length > 0 && Number(settings.TRACE_SAMPLE) > 0) {
      this.#room.ctx.waitUntil(exportSpans(settings, 'waypost-client', spans))
    }

    return undefined
  }

  #receiveCondition(
    from: ConnectedMember,
    condition: Condition,
    nowMs: number,
  ): DropReason | undefined {
    if (this.#isReportingOff) {
      return undefined
    }

    const outcome = this.#monitor.receiveCondition(from.address, condition, nowMs)
    if (outcome === 'rate-limited') {
      return outcome
    }

    this.#saveNotes(from)

    if (outcome === 'changed') {
      this.#scheduleReport(from)
    }

    return undefined
  }

  /** Schedules a report of the room, and charges it to the budget of the member that caused it. */
  #scheduleReport(member: ConnectedMember): void {
    const weight = 1 + Math.floor(this.#room.memberCount / MEMBERS_PER_WEIGHT)
    this.#reporter.scheduleReport(this.#room.payerOf(member), weight)
  }

  observe(effects: readonly RoomEffect[], nowMs: number): void {
    if (this.#isReportingOff) {
      return
    }

    const { memberCount } = this.#room
    let joinedOrLeftMember: ConnectedMember | undefined
    let hasCounted = false

    for (const effect of effects) {
      if (this.#countEffect(effect)) {
        hasCounted = true
      }

      if (effect.kind === 'accept') {
        joinedOrLeftMember = effect.member

        // A member that resumes has a new socket, which has no note yet.
        this.#saveNotes(effect.member)
      } else if (effect.kind === 'remove') {
        joinedOrLeftMember = effect.member
        this.#recordRemoval(effect, nowMs)
      }
    }

    // Periodic reports are charged to the first member.
    const isDue = this.#monitor.claimDueReport(memberCount, nowMs)
    const [firstMember] = isDue ? this.#room.members() : []
    const payingMember = joinedOrLeftMember ?? firstMember
    if (payingMember !== undefined) {
      this.#scheduleReport(payingMember)
    }

    if (hasCounted || joinedOrLeftMember !== undefined) {
      this.#saveSoon(nowMs)
    }
  }

  #recordRemoval({ member, reason }: Extract<RoomEffect, { kind: 'remove' }>, nowMs: number): void {
    // If this member's close event woke the room, the constructor did not see its note.
    this.#restoreNote(member)

    const wasLost = reason === 'lost' || reason === 'vanished'
    this.#monitor.removeMember(member, wasLost ? 'lost' : 'left', nowMs)
  }

  /** Returns true if the effect changed the counts. */
  #countEffect(effect: RoomEffect): boolean {
    switch (effect.kind) {
      case 'send':
      case 'sendAll':
        if (!RELAYED_FRAMES.has(effect.frame[0])) {
          return false
        }

        this.#monitor.count('messages')
        this.#monitor.count('bytes', effect.frame.length)
        return true

      case 'refuseJoin':
        this.#monitor.count(`refused ${effect.code}`)
        return true

      case 'drop':
        if (UNDELIVERED_REASONS.has(effect.reason)) {
          this.#monitor.count('dropped', effect.times)
        } else {
          this.#monitor.count(`refused ${effect.reason}`)
        }
        return true

      default:
        return false
    }
  }

  #buildReport(): SourceState {
    const members = [...this.#room.members()].map((member) => {
      const { address, peer, joinedAtMs } = member
      const { userId }: Access = JSON.parse(this.#room.leaseOf(member)?.user ?? '{}')
      return { address, peer, joinedAtMs, userId, region: this.#regionOf(member) }
    })

    const report = this.#monitor.report(members, Date.now())
    this.#saveNotes()
    return report
  }

  #regionOf(member: ConnectedMember): RegionName {
    return this.#room.regionOf(member) || 'unknown'
  }

  #saveSoon(nowMs: number): void {
    if (this.#isSaveScheduled) {
      return
    }

    if (nowMs - this.#savedAtMs >= SAVE_EVERY_MS) {
      this.#saveNotes()
      return
    }

    this.#isSaveScheduled = true
    setTimeout(() => {
      this.#isSaveScheduled = false
      this.#saveNotes()
    }, SAVE_EVERY_MS)
  }

  /** Saves the state of the room, and the last report of `member`. */
  #saveNotes(member?: ConnectedMember): void {
    const [first] = this.#room.members()

    if (member !== undefined && member !== first) {
      this.#room.saveNote(member, encodeNote(this.#monitor.createNote(member.address)))
    }

    if (first !== undefined) {
      this.#room.saveNote(first, encodeNote(this.#monitor.createNoteWithRoomState(first.address)))
    }

    this.#savedAtMs = Date.now()
  }
}
