// The records that room-keys.ts stores, and their storage keys.
//
// A *holder* is a user who has been given the key of a room's document. An *intent* is a rotation
// of that key which has been decided but not yet finished.

import { encodeCbor } from '../../../protocol/core/base/cbor.ts'
import type { KeyHolder } from '../../../protocol/server/key-holders.ts'
import type { RoomEpoch } from '../../documents/room-admin.ts'

export type Changes = Map<string, Uint8Array | undefined>

/** What the room's document looked like when we last read its list of members. */
export interface RoomRow extends RoomEpoch {
  readonly readAtMs: number
}

export interface HolderRow extends KeyHolder {
  readonly room: string
}

/** A rotation that is due at `atMs`. */
export interface Intent {
  readonly room: string
  readonly atMs: number
  /** True if our record of who has the room's key may be incomplete. */
  readonly hasUnknownHolders?: boolean
}

/**
 * Records the restore from a backup that we have last dealt with. If the storage's `restoreId`
 * differs, our records of holders may be incomplete.
 */
export interface Completeness {
  readonly restoreId: string
}

/** Where the search for obsolete records of holders continues. */
export interface Sweep {
  readonly fromKey: string
}

export const COMPLETENESS = 'room-keys/completeness'
export const SWEEP = 'room-keys/sweep'
export const HOLDERS = 'room-keys/holders/'
export const ROOMS = 'room-keys/rooms/'
export const INTENTS = 'room-keys/intents/'

export const intentKey = (room: string) => INTENTS + room
export const roomRowKey = (room: string) => ROOMS + room
// The user id is quoted as JSON, so that no user's folder is a prefix of another's, even if an id
// contains a slash.
export const holderFolder = (userId: string) => `${HOLDERS}${JSON.stringify(userId)}/`
export const holderKey = (userId: string, room: string) => holderFolder(userId) + room
// Returns the first key after all keys in a folder, by replacing its final '/' with the next
// character, '0'.
export const folderEnd = (folder: string) => `${folder.slice(0, -1)}0`
export const encodeRow = (row: object) => encodeCbor([row], "a record of a room's key")
