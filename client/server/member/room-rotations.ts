// *Rotates* (replaces) the keys of the rooms' documents for room-keys.ts, by appending an entry to
// a document's *roster*, its signed list of members.
//
// The Durable Object that runs this can be stopped at any time. So each rotation is first stored as
// an *intent*, which is deleted only once the edge has the new roster. The object's alarm finishes
// the rotations that were postponed or interrupted.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { GroupRole } from '../../../protocol/documents/entry.ts'
import type { BackendStore, Safeguard } from '../../../protocol/server/backend-host.ts'
import type { Intent, RoomKeyRecords } from './room-key-records.ts'
import type { RoomEpoch, RoomRoster } from './room-log.ts'

/** Each rotation holds a roster in memory, and a socket. */
const PARALLEL_ROTATIONS = 4
/**
 * Maximum number of rotations in one request or alarm. Each takes a few calls to other Durable
 * Objects, and Cloudflare allows a request only 1,000 of those.
 */
export const ROTATIONS_PER_JOB = 100
/** An intent that is still stored after this time has been interrupted, and is tried again. */
export const ROTATION_RETRY_MS = 30_000

export interface RotationPorts {
  readonly host: {
    readonly store: BackendStore
    /** Keeps a list of the rooms in another object, in case `store` is lost. */
    readonly safeguard: Pick<Safeguard, 'addRoom' | 'rooms'>
    /** Changes whenever `store` is restored from a backup. */
    readonly restoreId: string
  }
  nowMs(): number
  /** Durably schedules a call of `rotateDue`, unless an earlier one is scheduled. */
  wakeAt(atMs: number): void
  withRoster<Result>(room: string, work: (roster: RoomRoster) => Promise<Result>): Promise<Result>
}

export class RoomRotations {
  readonly #ports: RotationPorts
  readonly #records: RoomKeyRecords
  /** The queue of each room that has a task running. */
  readonly #queues = new Map<string, SerialQueue>()

  constructor(ports: RotationPorts, records: RoomKeyRecords) {
    this.#ports = ports
    this.#records = records
  }

  /** Finishes the rotations that were postponed or interrupted. */
  async rotateDue(): Promise<void> {
    const intents = this.#records.intents()
    this.scheduleWakeUp(intents)

    const due = intents.filter(({ atMs }) => atMs <= this.#ports.nowMs())
    await this.rotateAll(due.slice(0, ROTATIONS_PER_JOB).map(({ room }) => room))
  }

  /**
   * If the storage has been lost or restored from a backup, our records may omit users who were
   * given a key. So we schedule an immediate rotation of every room, once for each such restore.
   */
  async scheduleAllIfRestored(): Promise<void> {
    const { safeguard, restoreId } = this.#ports.host
    const isRestoreHandled = () => this.#records.restoreId === restoreId
    if (isRestoreHandled()) {
      return
    }

    // A concurrent call may do this work while we wait for the list of rooms.
    const safeguardedRooms = await safeguard.rooms()
    if (isRestoreHandled()) {
      return
    }

    const recordedRooms = this.#records.roomNames()
    const atMs = this.#ports.nowMs()
    const intents = [...safeguardedRooms, ...recordedRooms].map((room) => ({
      room,
      atMs,
      hasUnknownHolders: true,
    }))

    this.scheduleWakeUp(intents)
    this.#records.saveRestore(restoreId, intents)
  }

  /**
   * Sets the alarm for the earliest intent. An intent that is due now is about to be carried out,
   * so its alarm is for a retry, in case that is interrupted.
   */
  scheduleWakeUp(intents: readonly Intent[]): void {
    const nowMs = this.#ports.nowMs()
    const retryAtMs = nowMs + ROTATION_RETRY_MS
    const wakeTimes = intents.map(({ atMs }) => (atMs > nowMs ? atMs : retryAtMs))

    if (wakeTimes.length > 0) {
      const earliestMs = wakeTimes.reduce((a, b) => Math.min(a, b))
      this.#ports.wakeAt(earliestMs)
    }
  }

  /**
   * Rotates the keys of these rooms, a few at a time. If one fails, the others are still rotated,
   * and the first error is thrown at the end.
   */
  async rotateAll(rooms: readonly string[]): Promise<void> {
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
    return this.runExclusively(room, async () => {
      if (!this.isDue(room)) {
        return
      }

      try {
        await this.syncAndRotate(room)
      } catch (error) {
        if (!(error instanceof WaypostError && error.code === 'deleted')) {
          throw error
        }

        // A deleted document cannot be rotated, so we drop the intent. If the document is restored,
        // its key is rotated anyway.
        this.#records.deleteIntent(room)
      }
    })
  }

  isDue(room: string): boolean {
    const intent = this.#records.intent(room)
    return intent !== undefined && intent.atMs <= this.#ports.nowMs()
  }

  /**
   * Reads the roster, and rotates the keys if necessary. With `role`, it also makes sure that the
   * users with that role have a key. Call this within `runExclusively`.
   */
  syncAndRotate(room: string, role?: GroupRole): Promise<RoomEpoch> {
    return this.#ports.withRoster(room, async (roster) => {
      const recorded = this.#records.room(room)

      if (recorded === undefined) {
        await this.#ports.host.safeguard.addRoom(room)
      }

      // Each rotation starts an *epoch* with new keys, which its `generation` identifies. If we
      // have no record of the current epoch, we cannot know who has its keys.
      const isEpochUnknown = recorded?.generation !== roster.epoch.generation
      const mustRotate = isEpochUnknown || this.isDue(room)
      if (mustRotate) {
        await roster.rotate()
      }

      if (role !== undefined) {
        await roster.addGroup(role)
      }

      // `roster.epoch` now reflects the changes above.
      const record = { ...roster.epoch, readAtMs: this.#ports.nowMs() }
      if (mustRotate) {
        this.#records.saveRotatedRoom(room, record) // This also deletes the intent.
      } else {
        this.#records.saveRoom(room, record)
      }

      return roster.epoch
    })
  }

  /** Runs the tasks of one room one after another. */
  async runExclusively<Result>(room: string, task: () => Promise<Result>): Promise<Result> {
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
