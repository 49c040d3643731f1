// The types that a room's key session (key-session.ts) shares with its callers. The session manages
// the key with which members encrypt what they send to the whole room. Each new key begins an
// *epoch*, and is announced by an *epoch record* in the log that the edge keeps for the room.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Links } from '../link/links.ts'

/** What the parts of a room need from their client. */
export interface ClientServices {
  readonly parts: ClientParts
  readonly links: Links
  dropped(reason: DropReason): void
}

/**
 * How we present ourselves in a room. If the room has a password, the join sets `passwordKey` and
 * appends a proof of the password to `credentials`, before it connects.
 */
export interface Membership {
  /** The room's name. */
  readonly name: string
  credentials: Uint8Array
  passwordKey?: Uint8Array
}

/** How a key session writes to its room. */
export interface KeySessionPort {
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
