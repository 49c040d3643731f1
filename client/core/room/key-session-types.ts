// The types that a room's key session (key-session.ts) shares with its callers. The session manages
// the key with which members encrypt what they send to the whole room. Each new key is announced by
// an *epoch record* in the room's *log*, the sequence in which the edge orders the room's events.

import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'

/** How we present ourselves in a room. */
export interface Membership {
  /** The room's name. */
  readonly name: string
  /** What the other members check before they give us the key. Empty if we ask for no key. */
  readonly credentials: Uint8Array
  /** Derived from the room's password, if it has one. */
  readonly passwordKey?: Uint8Array
}

/** What a key session needs from its room. */
export interface KeySessionRoom {
  /**
   * The session calls this only after we have entered the room. Until then, the room may still add
   * a proof of its password to the credentials.
   */
  getMembership(): Membership
  /** `onAppended` gets the record's index in the log. It is not called if the record is lost. */
  appendEpochRecord(frame: Uint8Array, onAppended: (index: number) => void): void
  /** Appends a frame which says that one of our messages is lost. Nobody waits for the result. */
  appendLossReport(frame: Uint8Array): void
  /** Encrypts and publishes our presence again, because the key that it used is too old. */
  resealPresence(): void
  /** Identifies the current log. A restart of the edge begins another. */
  logId(): number
}

/** What the session needs to know about a member. */
export type KeyMember = Pick<
  KnownMember,
  // The session identifies the member by a hash of these three.
  | 'peer'
  | 'session'
  | 'credentials'
  // `peer` and `session` as text, by which we find our link to the member.
  | 'id'
  | 'connectionId'
  // The member's number at the edge, the log entry of its join, and whether it is connected.
  | 'address'
  | 'joinPosition'
  | 'attendance'
>

/** To *seal* a frame is to encrypt and sign it. */
export interface SealOptions {
  /**
   * Normally a key stays in use for up to 30 seconds after one of its holders has left. If this is
   * true, the frame waits for a key that no former member holds.
   */
  readonly withoutFormerMembers?: boolean
  readonly signal?: AbortSignal
}
