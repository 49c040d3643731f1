// The types and sizes that users of the room key need.
//
// Members send frames to everyone through the edge. The sender *seals* each frame, which means that
// it encrypts it with the room key and signs it. The receivers *open* it again.

import type { DropReason } from '../../base/drops.ts'

/** Identifies a member from its join to its leave. An endpoint gets a new one with each join. */
export type MemberHash = string

/** A place in a room's *log*, the numbered sequence of its joins, leaves and frames. */
export interface LogPosition {
  /** The id of the log. After a restart, the edge begins a log with another id. */
  readonly log: number
  readonly index: number
}

/** Each time we connect to the room, this says how its log relates to what we have read before. */
export type Continuity =
  /** This is our first join. */
  | 'first'
  /** We resume reading where we stopped. */
  | 'continued'
  /** We have missed entries that we should have read. */
  | 'gap'
  /** The edge has begun a new log. */
  | 'restarted'

export type FrameKind = 'reliable' | 'unreliable' | 'presence'

/** The signed fields by which a receiver detects repeated, reordered and missing frames. */
export interface FrameLabel {
  readonly kind: FrameKind
  /** Each message priority has its own order. */
  readonly priorityIndex: number
  /** The frame's number among the sender's frames of this kind and priority. */
  readonly counter: number
}

export interface FrameContent extends FrameLabel {
  readonly plaintext: Uint8Array
}

/** Why we lack the key to a frame. */
export type KeyFailure =
  /** The frame was sealed before its sender saw us join. */
  | 'not-for-us'
  /** We should have been able to read the frame, but nobody gave us its key. */
  | 'key-unavailable'

/**
 * The result of opening a frame. `seen` says how far its sender had read the log when it sealed the
 * frame: it is the position of the last join or new key that the sender knew of.
 */
export type OpenResult =
  | (FrameContent & { readonly outcome: 'opened'; readonly seen: LogPosition })
  | (FrameLabel & { readonly outcome: KeyFailure; readonly seen: LogPosition })
  | { readonly outcome: 'dropped'; readonly reason: DropReason }
  /** The frame announces a new room key, and holds nothing for the application. */
  | { readonly outcome: 'epoch-record' }

/** What a frame adds to its plaintext: a header of 46 bytes, the tag and the signature. */
export const ROOM_FRAME_OVERHEAD_BYTES = 126

/** The largest plaintext. With its padding and the overhead, it fits into one entry of the log. */
export const ROOM_PLAINTEXT_BYTES_MAX = 64_800
