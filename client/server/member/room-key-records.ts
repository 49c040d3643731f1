// Reads and writes the records of room-keys.ts. Each method that writes does so atomically.
//
// A *holder* is a user who has been given the key of a room's document. An *intent* is a rotation
// of that key which has been decided but not yet finished.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { type BackendStore, readValue } from '../../../protocol/server/backend-host.ts'
import { isObsolete, type KeyHolder } from '../../../protocol/server/key-holders.ts'
import type { RoomEpoch } from '../../documents/room-admin.ts'

type Changes = Map<string, Uint8Array | undefined>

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

const LAST_RESTORE_KEY = 'room-keys/completeness'
const SWEEP_KEY = 'room-keys/sweep'
const HOLDERS = 'room-keys/holders/'
const ROOMS = 'room-keys/rooms/'
const INTENTS = 'room-keys/intents/'

const intentKey = (room: string) => INTENTS + room
const roomKey = (room: string) => ROOMS + room
const holderKey = (userId: string, room: string) => holderFolder(userId) + room

/** JSON's quotes keep one user's folder from being a prefix of another's, whatever the ids are. */
const holderFolder = (userId: string) => `${HOLDERS}${JSON.stringify(userId)}/`
/** Returns the first key after all those in a folder. In ASCII, '0' follows its final '/'. */
const folderEnd = (folder: string) => `${folder.slice(0, -1)}0`

const encodeRow = (row: object) => encodeCbor([row], "a record of a room's key")
const decodeRow = <Row>(bytes: Uint8Array) => decodeCbor(bytes)[0] as Row

function intentChanges(intents: readonly Intent[]): Changes {
  return new Map(intents.map((intent) => [intentKey(intent.room), encodeRow(intent)]))
}

export class RoomKeyRecords {
  readonly #store: BackendStore

  constructor(store: BackendStore) {
    this.#store = store
  }

  /** The restore from a backup that we have last dealt with. */
  get restoreId(): string | undefined {
    return this.#readRow<LastRestore>(LAST_RESTORE_KEY)?.restoreId
  }

  room(room: string): RoomRow | undefined {
    return this.#readRow(roomKey(room))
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

  saveRoom(room: string, row: RoomRow): void {
    this.#store.write(new Map([[roomKey(room), encodeRow(row)]]))
  }

  /** Saves the room as it is after a rotation, and deletes the intent of that rotation. */
  saveRotatedRoom(room: string, row: RoomRow): void {
    const changes: Changes = new Map([[roomKey(room), encodeRow(row)]])
    changes.set(intentKey(room), undefined)
    this.#store.write(changes)
  }

  saveIntent(intent: Intent): void {
    this.#store.write(intentChanges([intent]))
  }

  deleteIntent(room: string): void {
    this.#store.write(new Map([[intentKey(room), undefined]]))
  }

  /** Marks a restore as dealt with, and saves the rotations that it requires. */
  saveRestore(restoreId: string, intents: readonly Intent[]): void {
    const changes = intentChanges(intents)
    changes.set(LAST_RESTORE_KEY, encodeRow({ restoreId }))
    this.#store.write(changes)
  }

  /** Saves a user's first record in a room, and deletes a few obsolete records of any user. */
  addHolder(userId: string, holder: HolderRow, nowMs: number): void {
    const changes = this.#planSweep(nowMs)
    changes.set(holderKey(userId, holder.room), encodeRow(holder))
    this.#store.write(changes)
  }

  /** Saves changed records of one user, together with the rotations that follow from them. */
  updateHolders(userId: string, holders: readonly HolderRow[], intents: readonly Intent[] = []) {
    const changes = intentChanges(intents)
    for (const holder of holders) {
      changes.set(holderKey(userId, holder.room), encodeRow(holder))
    }

    if (changes.size > 0) {
      this.#store.write(changes)
    }
  }

  /** Returns the changes that delete the obsolete ones among the next few records of holders. */
  #planSweep(nowMs: number): Changes {
    const { fromKey } = this.#readRow<Sweep>(SWEEP_KEY) ?? { fromKey: HOLDERS }
    const entries = this.#store.read(fromKey, folderEnd(HOLDERS), SWEPT_PER_HOLDER + 1)

    const changes: Changes = new Map()
    for (const { key, bytes } of entries.slice(0, SWEPT_PER_HOLDER)) {
      const holder = decodeRow<HolderRow>(bytes)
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
    return bytes && decodeRow<Row>(bytes)
  }

  #listRows<Row>(folder: string): Row[] {
    return this.#entriesIn(folder).map(({ bytes }) => decodeRow<Row>(bytes))
  }

  #entriesIn(folder: string) {
    return this.#store.read(folder, folderEnd(folder))
  }
}
