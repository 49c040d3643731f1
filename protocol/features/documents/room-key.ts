// What a client and the application's server exchange about the key of a room's document. Both are
// JSON, so bytes are in base64url.
//
// All users with the same role in a room share one key. The server replaces the keys after a user
// has lost access, which starts a new generation.

import type { GroupRole } from './entry.ts'

export const GROUP_ROLES = ['read', 'write'] as const satisfies readonly GroupRole[]

/** Names one key of a room's document without revealing it. */
export interface RoomKeyName {
  /** The hash of the entry in the document's list of members that started the generation. */
  readonly generation: string
  readonly role: GroupRole
}

export interface RoomKey extends RoomKeyName {
  /** The document's id. */
  readonly id: string
  /** The secret from which the users with this role derive their keys. */
  readonly seed: string
}

export interface RoomKeyRequest {
  /** The key that the client has, and that the edge has just denied. */
  readonly denied?: RoomKeyName | undefined
}
