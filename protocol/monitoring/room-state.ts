// Members send their room reports about their traffic and their links to other peers. The room
// combines those into a report of its own, for the dashboard. These types are what it remembers in
// between.
//
// A room loses its memory when it hibernates, except for a small *attachment* on each socket. This
// state is therefore kept there, as one *note* per socket.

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

/** How healthy a member last said that its connections were. */
export interface MemberCondition extends Condition {
  readonly atMs: number
  /** The token bucket that limits how often the member may send its condition. */
  readonly paidUntilMs: number
}

export interface RoomState {
  /** When the room last sent its own report. */
  reportedAtMs: number
  /** When such a report last included `counts`. */
  countsSentAtMs: number
  /** True once every member has reported. The room then sends one report ahead of its schedule. */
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
 * member's links are left out. Should the room then hibernate, it knows those links only from the
 * reports of their other ends, until this member reports again.
 */
export function encodeNote(note: Note): string {
  const text = JSON.stringify(note)
  if (text.length <= NOTE_LENGTH_MAX) {
    return text
  }

  const own = note.own && { ...note.own, links: [], outsideLinks: [] }
  return JSON.stringify({ ...note, own })
}
