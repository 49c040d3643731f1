// Each member sends its room a *report* about its traffic and its links to other peers. The room
// combines those into a *summary* for the dashboard. These types are what it remembers in between.
//
// A room loses its memory when it hibernates, except for a small *attachment* on each socket. This
// state is therefore kept there, as one *note* per socket.

import type { Metrics } from '../core/edge/metrics.ts'
import { NOTE_LENGTH_MAX } from '../core/room/server/limits.ts'
import type { Condition } from './condition.ts'
import type { MemberLink } from './merge-links.ts'
import type { ReportedOutsideLink } from './telemetry.ts'

export interface LastReport {
  readonly atMs: number
  /** True if all of the member's cryptography uses native implementations. */
  readonly native: boolean
  /** The sum of all reports since the member joined. */
  readonly traffic: Metrics
  readonly links: readonly MemberLink[]
  /**
   * Its links to peers in other rooms. Present only if this is one of the rooms among which the
   * subscribers of a publish/subscribe topic are divided.
   */
  readonly outsideLinks?: readonly ReportedOutsideLink[]
}

/** How healthy a member last said that its connections were. */
export interface LastCondition extends Condition {
  readonly atMs: number
  /**
   * A token bucket limits how often the member may send its condition. It is stored as this one
   * number: the time at which the bucket will be full again.
   */
  readonly paidUntilMs: number
}

/** A peer that recently lost its connection, and until when it is shown as disconnected. */
type LostPeer = readonly [id: string, untilMs: number]

export interface RoomState {
  /** When the room last sent a summary. */
  reportedAtMs: number
  /** When a summary last included `counts`. */
  countsSentAtMs: number
  /** True once every member has reported. The room then sends one summary ahead of time. */
  wasComplete: boolean
  /** Set while a member is waiting for the next summary to list it. */
  hasUnlistedJoin?: true | undefined
  /** The events that have not been sent to the metrics service yet. */
  counts: Metrics
  lost?: readonly LostPeer[]
}

/** What one socket's attachment holds: its member's last report, and perhaps the room's state. */
export interface Note {
  /** The last report of this socket's member. */
  readonly own?: LastReport | undefined
  readonly condition?: LastCondition | undefined
  readonly room?: RoomState
  /** The version of `room`. Several notes may hold a copy, and the highest version counts. */
  readonly version?: number
}

/**
 * Encodes a note for a socket's attachment, which has a size limit. If the note is too long, the
 * member's links are left out. Should the room then hibernate, it knows those links only from the
 * reports of their other ends, until this member reports again.
 *
 * Without links, a note always fits: there are few lost peers, and the counts have a fixed set of
 * names. test/monitoring/attachment-size.test.ts checks the largest one.
 */
export function encodeNote(note: Note): string {
  const text = JSON.stringify(note)
  if (text.length <= NOTE_LENGTH_MAX) {
    return text
  }

  const own = note.own && { ...note.own, links: [], outsideLinks: [] }
  return JSON.stringify({ ...note, own })
}
