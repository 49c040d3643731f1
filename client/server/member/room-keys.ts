// Hands out the keys of the rooms' documents, records who holds them, and rotates them when a
// holder loses access. room-key-jobs.ts calls this in the backend's Durable Object.
//
// In a document's roster of members, all users with one role share a *group* and its key. Each
// rotation starts a new epoch, which is named by a hash, its *generation*.
//
// The object can be stopped at any time. So each rotation is first stored as an *intent*, which is
// deleted only once the edge has the new roster. The object's alarm finishes the rotations that
// were postponed or interrupted. No key is handed out while a rotation is due, or before its holder
// has been recorded.
//
// After the storage has been lost or restored from a backup, anyone may have a key without being on
// record. All rooms are then rotated once, and no revocation resolves before that.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { GroupRole } from '../../../protocol/documents/entry.ts'
import type { RoomKeyName } from '../../../protocol/documents/room-key.ts'
import type { BackendStore, Safeguard } from '../../../protocol/server/backend-host.ts'
import type { JobInput, JobResult } from '../../../protocol/server/jobs.ts'
import {
  type AccessChange,
  type AccessEnd,
  afterChange,
  afterGrant,
  grantWaitMs,
  mustPayForRotation,
} from '../../../protocol/server/key-holders.ts'
import type { RoomEpoch, RoomRoster } from '../../documents/room-admin.ts'
import { type HolderRow, type Intent, RoomKeyRecords } from './room-key-records.ts'

/** Each rotation holds a roster in memory, and a socket. */
const PARALLEL_ROTATIONS = 4
/**
 * Maximum number of rotations in one job. Each takes a few calls to other Durable Objects, and
 * Cloudflare allows a request only 1,000 of those.
 */
const ROTATIONS_PER_JOB = 100
/** An intent that is still stored after this time has been interrupted, and is tried again. */
export const ROTATION_RETRY_MS = 30_000
/**
 * If a client reports that the edge has denied its key, we read the roster again, but at most this
 * often.
 */
const REREAD_INTERVAL_MS = 10_000

export interface RoomKeyPorts {
  readonly store: BackendStore
  /** A list of the rooms that the user directory keeps for us, in case `store` is lost. */
  readonly safeguard: Pick<Safeguard, 'addRoom' | 'rooms'>
  readonly restoreId: string
  nowMs(): number
  /** Durably schedules a call of `rotateDue`, unless an earlier one is scheduled. */
  wakeAt(atMs: number): void
  withRoster<Result>(room: string, work: (roster: RoomRoster) => Promise<Result>): Promise<Result>
  deriveSeed(epoch: RoomEpoch, role: GroupRole): Promise<Uint8Array>
}

export class RoomKeys {
  readonly #ports: RoomKeyPorts
  readonly #records: RoomKeyRecords
  /** The queue of each room that has a task running. */
  readonly #queues = new Map<string, SerialQueue>()

  constructor(ports: RoomKeyPorts) {
    this.#ports = ports
    this.#records = new RoomKeyRecords(ports.store)
  }

  /**
   * Resolves to the room's key for a role. A room's first key, and the first key after a rotation
   * that this user has caused, are charged to the user's storage budget. In those cases, this
   * resolves to `{ due }` instead, and the caller must charge the budget and call again with
   * `isPaid`.
   */
  grant(request: JobInput<'grantRoomKey'>): Promise<JobResult<'grantRoomKey'>> {
    // `denied` names the client's previous key, if the edge has refused that one.
    const { room, userId, role, denied, isPaid } = request
    return this.#runExclusively(room, async () => {
      await this.#invalidateKeysIfRestored()

      if (!isPaid && this.#records.room(room) === undefined) {
        return { due: 'room' }
      }

      // A writer who now gets only a reader's key still has the writer's, so that must be rotated.
      // The rotation is less urgent if this client was using a reader's key anyway (`also-reads`).
      if (userId !== undefined) {
        this.#checkRate(userId, room)
        const wasReader = role === 'read' && denied?.role === 'read'
        this.#recordChange(userId, wasReader ? 'also-reads' : role, room)
      }

      const epoch = await this.#findEpoch(request)
      const keyName = { generation: epoch.generation, role }

      if (userId !== undefined) {
        const holder = this.#records.holder(userId, room)
        if (!isPaid && mustPayForRotation(holder, epoch.generation)) {
          return { due: 'rotation' }
        }

        this.#recordGrant(userId, room, holder, keyName)
      }

      const seed = await this.#ports.deriveSeed(epoch, role)
      return { ...keyName, id: epoch.id, seed: toBase64url(seed) }
    })
  }

  /**
   * Has the keys that the user holds rotated. One call handles a limited number of rooms, so repeat
   * it until `isDone` is true.
   */
  async revoke(userId: string, end: AccessEnd): Promise<{ readonly isDone: boolean }> {
    await this.#invalidateKeysIfRestored()

    // The user may also have the key of any room whose holders we do not know.
    const withUnknownHolders = this.#records.intents().filter((intent) => intent.hasUnknownHolders)
    const dueRooms = this.#recordChange(userId, end)
    const rooms = [...new Set([...dueRooms, ...withUnknownHolders.map(({ room }) => room)])]

    await this.#rotateAll(rooms.slice(0, ROTATIONS_PER_JOB))
    return { isDone: rooms.length <= ROTATIONS_PER_JOB }
  }

  /** Call this when the user has been refused access to the room. */
  async withdraw(userId: string, room: string): Promise<void> {
    await this.#rotateAll(this.#recordChange(userId, 'none', room))
  }

  /**
   * Deletes a room's document with `remove`. We first clear the roles in our record of the room.
   * Later grants then have to read the roster, and so learn what has become of the document.
   */
  retire(room: string, remove: () => Promise<void>): Promise<void> {
    return this.#runExclusively(room, async () => {
      const roomRow = this.#records.room(room)
      if (roomRow !== undefined) {
        this.#records.saveRoom(room, { ...roomRow, roles: [] })
      }

      await remove()
    })
  }

  /**
   * Brings a room's document back with `undelete`, and rotates its key. No rotation was possible
   * while it was deleted.
   */
  reopen(room: string, undelete: () => Promise<void>): Promise<void> {
    return this.#runExclusively(room, async () => {
      const intent = { room, atMs: this.#ports.nowMs(), hasUnknownHolders: true }
      this.#scheduleWakeUp([intent])
      this.#records.saveIntent(intent)

      await undelete()
      await this.#syncRoster(room)
    })
  }

  /** Finishes the rotations that were postponed or interrupted. */
  async rotateDue(): Promise<void> {
    const intents = this.#records.intents()
    this.#scheduleWakeUp(intents)

    const due = intents.filter(({ atMs }) => atMs <= this.#ports.nowMs())
    await this.#rotateAll(due.slice(0, ROTATIONS_PER_JOB).map(({ room }) => room))
  }

  // ---- who has which key ------------------------------------------------------------------------

  /** Makes a rotation of every room due, if the records are new or come from a backup. */
  async #invalidateKeysIfRestored(): Promise<void> {
    const { safeguard, restoreId } = this.#ports

    // `restoreId` changes with each restore, and we store the last one that we have dealt with.
    const isRestoreHandled = () => this.#records.restoreId === restoreId
    if (isRestoreHandled()) {
      return
    }

    // Another job may do this work while we wait for the user directory's list of rooms.
    const directoryRooms = await safeguard.rooms()
    if (isRestoreHandled()) {
      return
    }

    const recordedRooms = this.#records.roomNames()
    const atMs = this.#ports.nowMs()
    const intents = [...directoryRooms, ...recordedRooms].map((room) => ({
      room,
      atMs,
      hasUnknownHolders: true,
    }))

    this.#scheduleWakeUp(intents)
    this.#records.saveRestore(restoreId, intents)
  }

  #checkRate(userId: string, room: string): void {
    const holder = this.#records.holder(userId, room)
    const retryAfterMs = grantWaitMs(holder, this.#ports.nowMs())
    if (retryAfterMs > 0) {
      const message = "this user has caused too many rotations of the room's key"
      throw new WaypostError('rate-limited', message, { retryAfterMs })
    }
  }

  #recordGrant(
    userId: string,
    room: string,
    before: HolderRow | undefined,
    keyName: RoomKeyName,
  ): void {
    const holder = afterGrant(before, keyName)

    if (before === undefined) {
      this.#records.addHolder(userId, { ...holder, room }, this.#ports.nowMs())
    } else if (holder !== before) {
      this.#records.updateHolders(userId, [{ ...holder, room }])
    }
  }

  /** Stores an intent for each room whose key the user must lose, and returns those due now. */
  #recordChange(userId: string, change: AccessChange, onlyRoom?: string): string[] {
    const nowMs = this.#ports.nowMs()
    const changedHolders: HolderRow[] = []
    const intents: Intent[] = []

    for (const before of this.#records.holders(userId, onlyRoom)) {
      const { room } = before
      const generation = this.#records.room(room)?.generation
      const { holder, rotateAtMs } = afterChange(before, change, generation, nowMs)
      if (holder !== before) {
        changedHolders.push({ ...holder, room })
      }

      if (rotateAtMs !== undefined) {
        const earlier = this.#records.intent(room)
        const atMs = Math.min(rotateAtMs, earlier?.atMs ?? Infinity)
        intents.push({ ...earlier, room, atMs })
      }
    }

    this.#scheduleWakeUp(intents)
    this.#records.updateHolders(userId, changedHolders, intents)

    return intents.filter(({ atMs }) => atMs <= nowMs).map(({ room }) => room)
  }

  // ---- rotating ---------------------------------------------------------------------------------

  /**
   * Sets the alarm for the earliest intent. An intent that is due now is about to be carried out,
   * so its alarm is for a retry, in case that is interrupted.
   */
  #scheduleWakeUp(intents: readonly Intent[]): void {
    const nowMs = this.#ports.nowMs()
    const times = intents.map(({ atMs }) => (atMs > nowMs ? atMs : nowMs + ROTATION_RETRY_MS))
    if (times.length > 0) {
      this.#ports.wakeAt(times.reduce((earliest, atMs) => Math.min(earliest, atMs)))
    }
  }

  /**
   * Rotates the keys of these rooms, a few at a time. If one fails, the others are still rotated,
   * and the first error is thrown at the end.
   */
  async #rotateAll(rooms: readonly string[]): Promise<void> {
    const waiting = [...rooms]
    const errors: unknown[] = []

    const work = async () => {
      for (let room = waiting.pop(); room !== undefined; room = waiting.pop()) {
        await this.#rotateIfDue(room).catch((error) => errors.push(error))
      }
    }

    await Promise.all(Array.from({ length: PARALLEL_ROTATIONS }, work))

    if (errors.length > 0) {
      throw errors[0]
    }
  }

  #rotateIfDue(room: string): Promise<void> {
    return this.#runExclusively(room, async () => {
      if (!this.#isDue(room)) {
        return
      }

      try {
        await this.#syncRoster(room)
      } catch (error) {
        if (!(error instanceof WaypostError && error.code === 'deleted')) {
          throw error
        }

        // A deleted document cannot be rotated, so we drop the intent. If the document is restored,
        // `reopen` rotates its key anyway.
        this.#records.deleteIntent(room)
      }
    })
  }

  #isDue(room: string): boolean {
    const intent = this.#records.intent(room)
    return intent !== undefined && intent.atMs <= this.#ports.nowMs()
  }

  /**
   * Resolves to the room's current epoch. We answer from our stored record if possible, so that all
   * members of a room can fetch the next key without our opening a socket to the document.
   */
  async #findEpoch({ room, role, denied }: JobInput<'grantRoomKey'>): Promise<RoomEpoch> {
    const roomRow = this.#records.room(room)
    if (roomRow === undefined || !roomRow.roles.includes(role) || this.#isDue(room)) {
      return this.#syncRoster(room, role)
    }

    // If the client reports that the edge has denied the very key that we have on record, either
    // the edge or we have lost data. The roster then shows what is current.
    const isDenied = denied?.generation === roomRow.generation && denied.role === role
    const mayReread = this.#ports.nowMs() >= roomRow.readAtMs + REREAD_INTERVAL_MS
    return isDenied && mayReread ? this.#syncRoster(room, role) : roomRow
  }

  /** Reads the roster, rotates the keys if necessary, and then adds the role's group. */
  #syncRoster(room: string, role?: GroupRole): Promise<RoomEpoch> {
    return this.#ports.withRoster(room, async (roster) => {
      const roomRow = this.#records.room(room)

      if (roomRow === undefined) {
        await this.#ports.safeguard.addRoom(room)
      }

      // Without a record of this generation, we cannot know who has its keys.
      const mustRotate = roomRow?.generation !== roster.epoch.generation || this.#isDue(room)
      if (mustRotate) {
        await roster.rotate()
      }

      if (role !== undefined) {
        await roster.addGroup(role)
      }

      const row = { ...roster.epoch, readAtMs: this.#ports.nowMs() }
      if (mustRotate) {
        this.#records.saveRotatedRoom(room, row)
      } else {
        this.#records.saveRoom(room, row)
      }

      return roster.epoch
    })
  }

  /** Runs the tasks of one room one after another. */
  async #runExclusively<Result>(room: string, task: () => Promise<Result>): Promise<Result> {
    const queue = this.#queues.get(room) ?? new SerialQueue()
    this.#queues.set(room, queue)

    try {
      return await queue.run(task)
    } finally {
      if (queue.size === 0 && this.#queues.get(room) === queue) {
        this.#queues.delete(room)
      }
    }
  }
}
