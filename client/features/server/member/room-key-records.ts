// Reads and writes the records of room-keys.ts. Each method that writes does so atomically.

import { decodeCbor, encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { type BackendStore, readValue } from '../../../../protocol/features/server/backend-host.ts'
import { isObsolete, type KeyHolder } from '../../../../protocol/features/server/key-holders.ts'
import type { RoomEpoch } from './room-log.ts'

type Changes = Map<string, Uint8Array | undefined>

export interface HolderRecord extends KeyHolder {
  readonly room: string
}

/** A rotation that is due at `atMs`. */
export interface Intent {
  readonly room: string
  readonly atMs: number
  /** True if our record of who has the room's key may be incomplete. */
  readonly hasUnknownHolders?: boolean
}

/** The last restore from a backup for which we have scheduled the rotations. */
interface LastRestore {
  readonly restoreId: string
}

/** The path at which the search for obsolete records of holders continues. */
interface Sweep {
  readonly fromKey: string
}

/**
 * Whenever we record a new holder, we check this many existing records and delete the obsolete
 * ones, so that they cannot pile up. A record is obsolete once its generation is over, and it no
 * longer counts towards its user's rate limit.
 */
const SWEPT_PER_HOLDER = 8

/** The other records are complete only if this one names the latest restore. */
const LAST_RESTORE_PATH = 'room-keys/completeness'
const SWEEP_PATH = 'room-keys/sweep'
const HOLDERS = 'room-keys/holders/'
const ROOMS = 'room-keys/rooms/'
const INTENTS = 'room-keys/intents/'

const intentPath = (room: string) => INTENTS + room
const roomPath = (room: string) => ROOMS + room
const holderPath = (userId: string, room: string) => holderFolder(userId) + room

/** JSON's quotes keep one user's folder from being a prefix of another's, whatever the ids are. */
const holderFolder = (userId: string) => `${HOLDERS}${JSON.stringify(userId)}/`
/** Returns the first path after all those in a folder. In ASCII, '0' follows its final '/'. */
const folderEnd = (folder: string) => `${folder.slice(0, -1)}0`

// Our CBOR functions work on a sequence of values, and a record is a sequence of one.
const encodeRecord = (record: object) => encodeCbor([record], "a record of a room's key")
const decodeRecord = <Value>(bytes: Uint8Array) => decodeCbor(bytes)[0] as Value

function intentChanges(intents: readonly Intent[]): Changes {
  return new Map(intents.map((intent) => [intentPath(intent.room), encodeRecord(intent)]))
}

export class RoomKeyRecords {
  readonly #store: BackendStore

  constructor(store: BackendStore) {
    this.#store = store
  }

  /** The id of the last restore from a backup for which we have scheduled the rotations. */
  get restoreId(): string | undefined {
    return this.#readRecord<LastRestore>(LAST_RESTORE_PATH)?.restoreId
  }

  /** What the room's document looked like when we last read its list of members. */
  room(room: string): RoomEpoch | undefined {
    return this.#readRecord(roomPath(room))
  }

  roomNames(): string[] {
    return this.#entriesIn(ROOMS).map(({ key }) => key.slice(ROOMS.length))
  }

  intent(room: string): Intent | undefined {
    return this.#readRecord(intentPath(room))
  }

  intents(): Intent[] {
    return this.#listRecords(INTENTS)
  }

  holder(userId: string, room: string): HolderRecord | undefined {
    return this.#readRecord(holderPath(userId, room))
  }

  /** Returns the user's records in all rooms, or only in one. */
  holders(userId: string, onlyRoom?: string): HolderRecord[] {
    if (onlyRoom === undefined) {
      return this.#listRecords(holderFolder(userId))
    }

    const holder = this.holder(userId, onlyRoom)
    return holder === undefined ? [] : [holder]
  }

  saveRoom(room: string, record: RoomEpoch): void {
    this.#store.write(new Map([[roomPath(room), encodeRecord(record)]]))
  }

  /** Saves the room as it is after a rotation, and deletes the intent of that rotation. */
  saveRotatedRoom(room: string, record: RoomEpoch): void {
    const changes: Changes = new Map([[roomPath(room), encodeRecord(record)]])
    changes.set(intentPath(room), undefined)
    this.#store.write(changes)
  }

  saveIntent(intent: Intent): void {
    this.#store.write(intentChanges([intent]))
  }

  deleteIntent(room: string): void {
    this.#store.write(new Map([[intentPath(room), undefined]]))
  }

  /** Marks a restore as dealt with, and saves the rotations that it requires. */
  saveRestore(restoreId: string, intents: readonly Intent[]): void {
    const changes = intentChanges(intents)
    changes.set(LAST_RESTORE_PATH, encodeRecord({ restoreId }))
    this.#store.write(changes)
  }

  /** Saves a user's first record in a room, and deletes a few obsolete records of any user. */
  addHolder(userId: string, holder: HolderRecord, nowMs: number): void {
    const changes = this.#planSweep(nowMs)
    changes.set(holderPath(userId, holder.room), encodeRecord(holder))
    this.#store.write(changes)
  }

  /** Saves changed records of one user, together with the rotations that follow from them. */
  updateHolders(userId: string, holders: readonly HolderRecord[], intents: readonly Intent[] = []) {
    const changes = intentChanges(intents)
    for (const holder of holders) {
      changes.set(holderPath(userId, holder.room), encodeRecord(holder))
    }

    if (changes.size > 0) {
      this.#store.write(changes)
    }
  }

  /** Returns the changes that delete the obsolete ones among the next few records of holders. */
  #planSweep(nowMs: number): Changes {
    const fromPath = this.#readRecord<Sweep>(SWEEP_PATH)?.fromKey ?? HOLDERS
    const entries = this.#store.read(fromPath, folderEnd(HOLDERS), SWEPT_PER_HOLDER + 1)

    const changes: Changes = new Map()
    for (const { key, bytes } of entries.slice(0, SWEPT_PER_HOLDER)) {
      const holder = decodeRecord<HolderRecord>(bytes)
      if (isObsolete(holder, this.room(holder.room)?.generation, nowMs)) {
        changes.set(key, undefined)
      }
    }

    const nextPath = entries[SWEPT_PER_HOLDER]?.key ?? HOLDERS
    if (nextPath !== fromPath) {
      changes.set(SWEEP_PATH, encodeRecord({ fromKey: nextPath }))
    }

    return changes
  }

  #readRecord<Value>(path: string): Value | undefined {
    const bytes = readValue(this.#store, path)
    return bytes && decodeRecord<Value>(bytes)
  }

  #listRecords<Value>(folder: string): Value[] {
    return this.#entriesIn(folder).map(({ bytes }) => decodeRecord<Value>(bytes))
  }

  #entriesIn(folder: string) {
    return this.#store.read(folder, folderEnd(folder))
  }
}
