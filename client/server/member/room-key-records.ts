// The records that room-keys.ts stores, their storage keys, and the queries for them.
//
// A *holder* is a user who has been given the key of a room's document. An *intent* is a rotation
// of that key which has been decided but not yet finished.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { isObsolete, type KeyHolder } from '../../../protocol/server/key-holders.ts'
import { type MemberStore, readValue } from '../../../protocol/server/member.ts'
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
interface LastRestore {
  readonly restoreId: string
}

/** Where the search for obsolete records of holders continues. */
interface Sweep {
  readonly fromKey: string
}

/**
 * Whenever we record a new holder, we check this many existing records and delete the obsolete
 * ones, so that they cannot pile up.
 */
const SWEPT_PER_HOLDER = 8

export const LAST_RESTORE_KEY = 'room-keys/completeness'
const SWEEP_KEY = 'room-keys/sweep'
const HOLDERS = 'room-keys/holders/'
const ROOMS = 'room-keys/rooms/'
const INTENTS = 'room-keys/intents/'

export const intentKey = (room: string) => INTENTS + room
export const roomRowKey = (room: string) => ROOMS + room
// The user id is quoted as JSON, so that no user's folder is a prefix of another's, even if an id
// contains a slash.
const holderFolder = (userId: string) => `${HOLDERS}${JSON.stringify(userId)}/`
export const holderKey = (userId: string, room: string) => holderFolder(userId) + room
// Returns the first key after all keys in a folder, by replacing its final '/' with the next
// character, '0'.
const folderEnd = (folder: string) => `${folder.slice(0, -1)}0`
export const encodeRow = (row: object) => encodeCbor([row], "a record of a room's key")

export class RoomKeyRecords {
  readonly #store: MemberStore

  constructor(store: MemberStore) {
    this.#store = store
  }

  /** The restore from a backup that we have last dealt with. */
  get restoreId(): string | undefined {
    return this.#readRow<LastRestore>(LAST_RESTORE_KEY)?.restoreId
  }

  room(room: string): RoomRow | undefined {
    return this.#readRow(roomRowKey(room))
  }

  roomNames(): string[] {
    return this.#entriesIn(ROOMS).map(({ key }) => key.slice(ROOMS.length))
  }

  intent(room: string): Intent | undefined {
    return this.#readRow(intentKey(room))
  }

  intents(): Intent[] {
    return this.#listRows(INTENTS)
  }

  holder(userId: string, room: string): HolderRow | undefined {
    return this.#readRow(holderKey(userId, room))
  }

  /** Returns the user's records in all rooms, or only in one. */
  holders(userId: string, onlyRoom?: string): HolderRow[] {
    if (onlyRoom === undefined) {
      return this.#listRows(holderFolder(userId))
    }

    const holder = this.holder(userId, onlyRoom)
    return holder === undefined ? [] : [holder]
  }

  /** Returns the changes that delete the obsolete ones among the next few records of holders. */
  planSweep(nowMs: number): Changes {
    const { fromKey } = this.#readRow<Sweep>(SWEEP_KEY) ?? { fromKey: HOLDERS }
    const entries = this.#store.read(fromKey, folderEnd(HOLDERS), SWEPT_PER_HOLDER + 1)

    const changes: Changes = new Map()
    for (const { key, bytes } of entries.slice(0, SWEPT_PER_HOLDER)) {
      const holder = decodeCbor(bytes)[0] as HolderRow
      if (isObsolete(holder, this.room(holder.room)?.generation, nowMs)) {
        changes.set(key, undefined)
      }
    }

    const nextKey = entries[SWEPT_PER_HOLDER]?.key ?? HOLDERS
    if (nextKey !== fromKey) {
      changes.set(SWEEP_KEY, encodeRow({ fromKey: nextKey }))
    }

    return changes
  }

  #readRow<Row>(key: string): Row | undefined {
    const bytes = readValue(this.#store, key)
    return bytes && (decodeCbor(bytes)[0] as Row)
  }

  #listRows<Row>(folder: string): Row[] {
    return this.#entriesIn(folder).map(({ bytes }) => decodeCbor(bytes)[0] as Row)
  }

  #entriesIn(folder: string) {
    return this.#store.read(folder, folderEnd(folder))
  }
}
