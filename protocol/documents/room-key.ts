// What a client and the application's server exchange about the key of a room's document. Both are
// JSON, so bytes are in base64url.

import type { GroupRole } from './entry.ts'

export const GROUP_ROLES = ['read', 'write'] as const satisfies readonly GroupRole[]

/** Names one key of a room's document without revealing it. */
export interface RoomKeyName {
  /** The hash of the roster entry that began the key's epoch. */
  readonly generation: string
  readonly role: GroupRole
}

export interface RoomKey extends RoomKeyName {
  /** The document's id. */
  readonly id: string
  /** The seed of the group with this role. */
  readonly seed: string
}

export interface RoomKeyRequest {
  /** The key that the client has, and that the edge has just denied. */
  readonly denied?: RoomKeyName | undefined
}
