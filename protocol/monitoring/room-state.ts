// What a room remembers about its members' reports, and the note in which it stores them.

import type { Metrics } from '../core/edge/metrics.ts'
import { NOTE_LENGTH_MAX } from '../core/room/server/limits.ts'
import type { Condition } from './condition.ts'
import type { MemberLink } from './merge-links.ts'
import type { RoomDetail } from './room-detail.ts'
import type { ReportedOutsideLink } from './telemetry.ts'

/** The last report of a member. */
export interface MemberState {
  readonly atMs: number
  /** True if all of the member's cryptography uses native implementations. */
  readonly native: boolean
  /** The sum of all reports since the member joined. */
  readonly traffic: Metrics
  readonly links: readonly MemberLink[]
  /** Its links to peers in a topic's other rooms. Absent unless this room belongs to a topic. */
  readonly outsideLinks?: readonly ReportedOutsideLink[]
}

/** The last condition of a member, and the state of its rate limit. */
export interface MemberCondition extends Condition {
  readonly atMs: number
  readonly paidUntilMs: number
}

export interface RoomState {
  reportedAtMs: number
  countsSentAtMs: number
  /** True once there has been a moment at which every member had reported. */
  wasComplete: boolean
  /** The events that have not been sent to the metrics service yet. */
  counts: Metrics
  /** The peers that recently lost their connection, and until when each counts as disconnected. */
  lost?: NonNullable<RoomDetail['lost']>
}

/** What one socket's attachment holds: its member's last report, and perhaps the room's state. */
export interface Note {
  /** The last report of this socket's member. */
  readonly own?: MemberState | undefined
  readonly condition?: MemberCondition | undefined
  readonly room?: RoomState
  /** The version of `room`. Several notes may hold a copy, and the highest version counts. */
  readonly version?: number
}

/**
 * Encodes a note for a socket's attachment, which has a size limit. If the note is too long, the
 * member's links are left out. Should the room then hibernate, it loses this member's view of them,
 * and they count as one-sided until the member's next report.
 */
export function encodeNote(note: Note): string {
  const text = JSON.stringify(note)
  if (text.length <= NOTE_LENGTH_MAX) {
    return text
  }

  const own = note.own && { ...note.own, links: [], outsideLinks: [] }
  return JSON.stringify({ ...note, own })
}
