// The types that a room's key session (key-session.ts) shares with its callers. The session manages
// the key with which members encrypt what they send to the whole room. Each new key begins an
// *epoch*, and is announced by an *epoch record* in the log that the edge keeps for the room.

import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'

/** How we present ourselves in a room. */
export interface Membership {
  /** The room's name. */
  readonly name: string
  /** What the other members check before they give us the key. A guest has none. */
  readonly credentials: Uint8Array
  /** Derived from the room's password, if it has one. */
  readonly passwordKey?: Uint8Array
}

/** What a key session needs from its room. */
export interface KeySessionPort {
  /** Read when we have entered the room, because a password changes it before that. */
  getMembership(): Membership
  /** Appends an epoch record to the log. The session learns its position from `recordAppended`. */
  append(frame: Uint8Array): void
  /** Appends a frame whose confirmation nobody waits for. */
  appendNotice(frame: Uint8Array): void
  /** Encrypts and publishes our presence again, because the key that it used is many epochs old. */
  resealPresence(): void
  /** Identifies the current log. A restart of the edge begins another. */
  logId(): number
}

/** What the session needs to know about a member. */
export type KeyMember = Pick<
  KnownMember,
  | 'id'
  | 'connectionId'
  | 'peer'
  | 'session'
  | 'address'
  | 'attendance'
  | 'credentials'
  | 'joinPosition'
>

/** Where a member was in the room when an event happened. */
export interface Placement {
  /** The number by which the edge addresses the member. */
  readonly address: number
  /** The id of the log to which `joinPosition` refers. */
  readonly log: number
  /** The index of the member's join in that log. */
  readonly joinPosition: number
  readonly isReachable: boolean
}

/** To *seal* a frame is to encrypt and sign it. */
export interface SealOptions {
  /**
   * Normally a key stays in use for up to 30 seconds after one of its holders has left. If this is
   * true, the frame waits for a key that no former member holds.
   */
  readonly withoutFormerMembers?: boolean
  readonly signal?: AbortSignal
}
