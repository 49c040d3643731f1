// Connects a signaling room to its monitor (protocol/monitoring/room-monitor.ts), which collects
// the room's metrics, and uploads them to the metrics service.
//
// Members send the room two kinds of message: a periodic *report* of their traffic and links, and
// their *condition*, which is their own view of their health. The room combines these with its own
// events into a *summary* for the service.
//
// Each client may make the service write only so many rows a day. An upload is charged to the
// client that caused it, which is its *payer*.

import type { Access } from '../../protocol/core/access/access.ts'
import { WAITING_ROOM_PREFIX } from '../../protocol/core/access/login.ts'
import type { DropReason } from '../../protocol/core/base/drops.ts'
import type { SourceId, SourceState } from '../../protocol/core/edge/metrics.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import type { RoomEffect } from '../../protocol/core/room/server/host-interface.ts'
import type { Member } from '../../protocol/core/room/server/member.ts'
import { tryDecodeReport } from '../../protocol/monitoring/client-report.ts'
import { type Condition, tryDecodeCondition } from '../../protocol/monitoring/condition.ts'
import type { RegionName } from '../../protocol/monitoring/room-detail.ts'
import { RoomMonitor } from '../../protocol/monitoring/room-monitor.ts'
import { NO_TELEMETRY, tryDecodeTelemetry } from '../../protocol/monitoring/telemetry.ts'
import type { ObservedRoom, RoomObserver } from '../core/feature.ts'
import { type MetricsEnv, MetricsReporter } from '../core/metrics-reporter.ts'
import { exportClientSpans } from './client-spans.ts'
import { countEffect } from './effect-counts.ts'
import { NoteStore } from './note-store.ts'

/**
 * Uploads are rate-limited. Large rooms have long summaries and should send them less often, so an
 * upload counts once more towards that limit for every this many members.
 */
const MEMBERS_PER_WEIGHT = 50

/** A user in a waiting room has been refused, and so counts neither as a peer nor as a room. */
export function observeRoom(room: ObservedRoom): RoomObserver | undefined {
  const isWaitingRoom = getRoomName(room).startsWith(WAITING_ROOM_PREFIX)
  return isWaitingRoom ? undefined : new RoomReporter(room)
}

class RoomReporter implements RoomObserver {
  readonly #room: ObservedRoom
  readonly #uploader: MetricsReporter
  readonly #monitor: RoomMonitor
  /** Lets the monitor's state survive hibernation, in a *note* on each member's socket. */
  readonly #notes: NoteStore

  constructor(room: ObservedRoom) {
    const source: SourceId = { kind: 'room', network: room.network, name: getRoomName(room) }
    const isGroup = source.name.startsWith(GROUP_PREFIX)

    this.#room = room
    this.#uploader = new MetricsReporter(room.env as MetricsEnv, source, () => this.#takeSummary())
    this.#monitor = new RoomMonitor(this.#uploader.everyMs, { isGroup })
    this.#notes = new NoteStore(room, this.#monitor)

    for (const member of room.members()) {
      this.#notes.restore(member)
    }

    // A room that wakes after the edge's settings have changed closes its sockets. We get no
    // `remove` effects for those members, so nothing else would trigger an upload.
    if (room.droppedSocketsOnWake()) {
      this.#uploader.scheduleReport('edge')
    }
  }

  get #isMonitoringOff(): boolean {
    return this.#uploader.everyMs === 0
  }

  // ---- messages from members --------------------------------------------------------------------

  /** Returns a reason if the message is dropped. */
  onMemberMessage(from: Member, bytes: Uint8Array, nowMs: number): DropReason | undefined {
    const condition = tryDecodeCondition(bytes)
    if (condition !== undefined) {
      return this.#receiveCondition(from, condition, nowMs)
    }

    return this.#receiveReport(from, bytes, nowMs)
  }

  #receiveReport(from: Member, bytes: Uint8Array, nowMs: number): DropReason | undefined {
    // Telemetry is the optional part of a report: trace spans, and links to peers in other rooms.
    const report = tryDecodeReport(bytes)
    const telemetry = report?.telemetry ? tryDecodeTelemetry(report.telemetry) : NO_TELEMETRY
    if (report === undefined || telemetry === undefined) {
      return 'malformed'
    }

    if (this.#isMonitoringOff) {
      return undefined
    }

    const region = this.#getRegion(from)
    const { outsideLinks, spans } = telemetry
    const isAccepted = this.#monitor.receive(from.address, region, report, nowMs, outsideLinks)
    if (!isAccepted) {
      return 'rate-limited'
    }

    this.#notes.saveMemberAndRoom(from)
    exportClientSpans(this.#room, spans, region, nowMs)
    return undefined
  }

  #receiveCondition(from: Member, condition: Condition, nowMs: number): DropReason | undefined {
    if (this.#isMonitoringOff) {
      return undefined
    }

    const outcome = this.#monitor.receiveCondition(from.address, condition, nowMs)
    if (outcome === 'rate-limited') {
      return outcome
    }

    this.#notes.saveMemberAndRoom(from)

    if (outcome === 'changed') {
      this.#scheduleUpload(from)
    }

    return undefined
  }

  // ---- events in the room -----------------------------------------------------------------------

  /** The room calls this after each event, with the effects that the event has produced. */
  observe(effects: readonly RoomEffect[], nowMs: number): void {
    if (this.#isMonitoringOff) {
      return
    }

    let causeOfUpload: Member | undefined
    let haveCountsChanged = false

    for (const effect of effects) {
      if (effect.kind === 'accept') {
        if (this.#monitor.recordJoin(this.#room.memberCount, nowMs)) {
          causeOfUpload = effect.member
        }

        // A member that resumes has a new socket, which has no note yet.
        this.#notes.saveMemberAndRoom(effect.member)
      } else if (effect.kind === 'remove') {
        causeOfUpload = effect.member
        this.#recordRemoval(effect, nowMs)
      } else if (countEffect(this.#monitor, effect)) {
        haveCountsChanged = true
      }
    }

    const isSummaryDue = this.#monitor.claimDueSummary(this.#room.memberCount, nowMs)
    if (causeOfUpload !== undefined) {
      this.#scheduleUpload(causeOfUpload)
    } else if (isSummaryDue) {
      this.#schedulePeriodicUpload()
    }

    if (haveCountsChanged || causeOfUpload !== undefined) {
      this.#notes.saveRoomStateSoon(nowMs)
    }
  }

  #recordRemoval({ member, reason }: Extract<RoomEffect, { kind: 'remove' }>, nowMs: number): void {
    // If this member's close event woke the room, the constructor did not see its note.
    this.#notes.restore(member)

    const wasLost = reason === 'lost' || reason === 'vanished'
    this.#monitor.removeMember(member, wasLost ? 'lost' : 'left', nowMs)
  }

  // ---- uploads ----------------------------------------------------------------------------------

  #scheduleUpload(causedBy: Member): void {
    const weight = 1 + Math.floor(this.#room.memberCount / MEMBERS_PER_WEIGHT)
    const payer = this.#room.payerOf(causedBy)
    this.#uploader.scheduleReport(payer, weight)
  }

  /** Nobody has caused a periodic upload, so it is charged to the first member. */
  #schedulePeriodicUpload(): void {
    const [firstMember] = this.#room.members()
    if (firstMember !== undefined) {
      this.#scheduleUpload(firstMember)
    }
  }

  #takeSummary(): SourceState {
    const members = [...this.#room.members()].map((member) => ({
      address: member.address, // The number that identifies the member within the room.
      peer: member.peer,
      joinedAtMs: member.joinedAtMs,
      userId: this.#readUserId(member),
      region: this.#getRegion(member),
    }))

    // Taking a summary resets the counts in it. We save that, so that they are not sent twice.
    const summary = this.#monitor.takeSummary(members, Date.now())
    this.#notes.saveRoomState()
    return summary
  }

  /** On an edge with access control, each socket has a lease with its user's access as JSON. */
  #readUserId(member: Member): string | undefined {
    const access: Access = JSON.parse(this.#room.leaseOf(member)?.user ?? '{}')
    return access.userId
  }

  #getRegion(member: Member): RegionName {
    return this.#room.regionOf(member) || 'unknown'
  }
}

/** A room's Durable Object is named `<network>/<room>`. The result keeps any password tag. */
function getRoomName({ ctx, network }: ObservedRoom): string {
  return (ctx.id.name ?? '').slice(`${network}/`.length)
}
