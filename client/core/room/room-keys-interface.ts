// The types that room-keys.ts shares with key-session.ts and with their callers.

import type { DropReason } from '../../../protocol/core/base/drops.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { ClientParts } from '../client-parts.ts'
import type { Links } from '../link/links.ts'

export interface RoomKeysOwner {
  readonly parts: ClientParts
  readonly links: Links
  dropped(reason: DropReason): void
}

/** Our own stay in a room. In a room with a password, it is completed before we connect. */
export interface Membership {
  readonly name: string
  credentials: Uint8Array
  passwordKey?: Uint8Array
}

export interface RoomKeysPort {
  /** Appends an epoch record to the log. Report its position with `recordAppended`. */
  append(frame: Uint8Array): void
  /** Appends a frame whose confirmation nobody waits for. */
  appendNotice(frame: Uint8Array): void
  /** Our presence must be sealed again, because its key is many epochs old. */
  resealPresence(): void
  logId(): number
}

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
  readonly address: number
  readonly log: number
  readonly joinPosition: number
  readonly isReachable: boolean
}

export interface SealOptions {
  /** Waits for a key that no former member holds, instead of allowing them 30 seconds. */
  readonly withoutFormerMembers?: boolean
  readonly signal?: AbortSignal
}
