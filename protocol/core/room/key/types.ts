// The types and sizes that users of the room key need.
//
// The *room key* encrypts the *frames* that a member sends to everyone through the edge. To *seal*
// a frame is to encrypt and sign it, and to *open* it is the reverse. The room's *log* is its
// numbered sequence of joins, leaves and frames. An *epoch record* in it announces a new key.

import type { DropReason } from '../../base/drops.ts'

/** Identifies a member from its join to its leave. An endpoint gets a new one with each join. */
export type MemberHash = string

/** A place in a room's log. A restart of the edge begins a log with another id. */
export interface LogPosition {
  readonly log: number
  readonly index: number
}

/**
 * How the log continued when we entered the room. `gap` means that entries are lost, and
 * `restarted` that the edge has begun a new log.
 */
export type Continuity = 'first' | 'continued' | 'gap' | 'restarted'

export type FrameKind = 'reliable' | 'unreliable' | 'presence'

/** The signed fields by which a receiver detects repeated, reordered and missing frames. */
export interface FrameLabel {
  readonly kind: FrameKind
  /** Each message priority is a stream with its own order. */
  readonly stream: number
  /** The frame's number among the sender's frames of this kind and stream. */
  readonly counter: number
}

export interface FrameContent extends FrameLabel {
  readonly plaintext: Uint8Array
}

/**
 * `not-for-us` means that the frame was sealed before its sender saw us join. `key-unavailable`
 * means that we should have been able to read the frame, but nobody gave us its key.
 */
export type KeyFailure = 'not-for-us' | 'key-unavailable'

/** `seen` is the last join or epoch record that the sender had seen when it sealed the frame. */
export type OpenResult =
  | (FrameContent & { readonly outcome: 'opened'; readonly seen: LogPosition })
  | (FrameLabel & { readonly outcome: KeyFailure; readonly seen: LogPosition })
  | { readonly outcome: 'dropped'; readonly reason: DropReason }
  /** The frame holds nothing for the application. */
  | { readonly outcome: 'epoch-record' }

/** What a frame adds to its plaintext: a header of 46 bytes, the tag and the signature. */
export const ROOM_FRAME_OVERHEAD_BYTES = 126

/** The largest plaintext. With its padding and the overhead, it fits into one entry of the log. */
export const ROOM_PLAINTEXT_BYTES_MAX = 64_800
