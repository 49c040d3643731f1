// Supplies the keys of the rooms' documents, remembers who has them, and rotates them.
//
// A rotation is stored as an intent before it begins, and the intent is deleted only once the edge
// has the new roster. No key is handed out while a rotation is due, and none before its holder has
// been stored. The object's alarm finishes the rotations that were postponed or interrupted.

import { decodeCbor, encodeCbor } from '../../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import type { GroupRole } from '../../../protocol/documents/entry.ts'
import type { RoomKey } from '../../../protocol/documents/room-key.ts'
import type { JobInput } from '../../../protocol/server/jobs.ts'
import {
  type AccessChange,
  afterGrant,
  grantWaitMs,
  type KeyHolder,
  rotationAfter,
} from '../../../protocol/server/key-holders.ts'
import type { Storage } from '../../core/index.ts'
import type { RoomEpoch, RoomRoster } from '../../documents/room-admin.ts'

/** Each rotation holds a document in memory, and a socket. */
const PARALLEL_ROTATIONS = 4
/** A rotation takes a few calls to other objects, of which one request may make 1,000. */
const ROTATIONS_PER_JOB = 100
/** Clients whose key was denied make us read a document again at most this often. */
const REREAD_INTERVAL_MS = 10_000

export interface RoomKeyPorts {
  readonly storage: Pick<Storage, 'get' | 'list' | 'commit'>
  nowMs(): number
  withRoster<Result>(room: string, work: (roster: RoomRoster) => Promise<Result>): Promise<Result>
  seedOf(epoch: RoomEpoch, role: GroupRole): Promise<Uint8Array>
}

interface RoomRow extends RoomEpoch {
  readonly readAtMs: number
}

interface HolderRow extends KeyHolder {
  readonly room: string
}

interface Intent {
  readonly room: string
  readonly atMs: number
}

// The quotes keep a name from being taken for a number.
const segment = (name: string) => encodeURIComponent(JSON.stringify(name))
const INTENTS = 'intents/'
const intentKey = (room: string) => INTENTS + segment(room)
const roomKey = (room: string) => `rooms/${segment(room)}`
const holderFolder = (userId: string) => `holders/${segment(userId)}/`
const holderKey = (userId: string, room: string) => holderFolder(userId) + segment(room)
const encodeRow = (row: object) => encodeCbor([row], "a record of a room's key")

export class RoomKeys {
  readonly #ports: RoomKeyPorts
  /** Serializes the changes of rows that depend on other rows. It never waits for the network. */
  readonly #records = new SerialQueue()
  /** The last task of each room that has any. */
  readonly #lastTasks = new Map<string, Promise<unknown>>()

  constructor(ports: RoomKeyPorts) {
    this.#ports = ports
  }

  /** Resolves to undefined if the room is new, and `mayCreate` is false. */
  grant(request: JobInput<'grantRoomKey'>): Promise<RoomKey | undefined> {
    const { room, userId, role, denied, mayCreate } = request
    return this.#inTurn(room, async () => {
      if (!mayCreate && (await this.#get(roomKey(room))) === undefined) {
        return undefined
      }

      if (userId !== undefined) {
        await this.#checkRate(userId, room)
        // A user can have a device with each role. One that already reads is no sign of a change.
        if (denied?.role !== 'read') {
          await this.#recordChange(userId, role, room)
        }
      }

      const epoch = await this.#epochFor(request)
      const name = { generation: epoch.generation, role }
      if (userId !== undefined) {
        await this.#records.run(async () => {
          const key = holderKey(userId, room)
          const holder = afterGrant(await this.#get<HolderRow>(key), name)
          await this.#ports.storage.commit(new Map([[key, encodeRow({ ...holder, room })]]))
        })
      }

      return { ...name, id: epoch.id, seed: toBase64url(await this.#ports.seedOf(epoch, role)) }
    })
  }

  /** Takes the user's keys out of use. Call it again until it is done, if there are many. */
  async revoke(userId: string): Promise<{ readonly isDone: boolean }> {
    const rooms = await this.#recordChange(userId, 'revoked')
    await this.#rotateAll(rooms.slice(0, ROTATIONS_PER_JOB))
    return { isDone: rooms.length <= ROTATIONS_PER_JOB }
  }

  /** Call this when the user has been refused access to the room. */
  async withdraw(userId: string, room: string): Promise<void> {
    await this.#rotateAll(await this.#recordChange(userId, 'none', room))
  }

  /** Finishes the rotations that were postponed or interrupted. */
  async rotateDue(): Promise<void> {
    const intents = await this.#list<Intent>(INTENTS)
    const due = intents.filter(({ atMs }) => atMs <= this.#ports.nowMs())
    await this.#rotateAll(due.slice(0, ROTATIONS_PER_JOB).map(({ room }) => room))
  }

  /** Resolves to the time at which `rotateDue` next has work, which may be in the past. */
  async nextRotationAtMs(): Promise<number> {
    const intents = await this.#list<Intent>(INTENTS)
    return intents.reduce((earliest, { atMs }) => Math.min(earliest, atMs), Infinity)
  }

  async #checkRate(userId: string, room: string): Promise<void> {
    const holder = await this.#get<HolderRow>(holderKey(userId, room))
    const retryAfterMs = grantWaitMs(holder, this.#ports.nowMs())
    if (retryAfterMs > 0) {
      const message = "this user has caused too many rotations of the room's key"
      throw new WaypostError('rate-limited', message, { retryAfterMs })
    }
  }

  /** Stores an intent for each room whose key the user must lose, and returns those rooms. */
  #recordChange(userId: string, change: AccessChange, onlyRoom?: string): Promise<string[]> {
    return this.#records.run(async () => {
      const nowMs = this.#ports.nowMs()
      const changes = new Map<string, Uint8Array>()
      const intents: Intent[] = []

      for (const holder of await this.#holders(userId, onlyRoom)) {
        const { room } = holder
        const current = await this.#get<RoomRow>(roomKey(room))
        const rotation = current && rotationAfter(change, holder, current.generation, nowMs)
        if (rotation === undefined) {
          continue
        }

        const earlier = await this.#get<Intent>(intentKey(room))
        const intent = { room, atMs: Math.min(rotation.atMs, earlier?.atMs ?? Infinity) }
        intents.push(intent)
        changes.set(intentKey(room), encodeRow(intent))
        changes.set(holderKey(userId, room), encodeRow({ ...rotation.holder, room }))
      }

      if (intents.length > 0) {
        await this.#ports.storage.commit(changes)
      }
      return intents.map(({ room }) => room)
    })
  }

  async #holders(userId: string, room: string | undefined): Promise<HolderRow[]> {
    if (room === undefined) {
      return this.#list<HolderRow>(holderFolder(userId))
    }

    const holder = await this.#get<HolderRow>(holderKey(userId, room))
    return holder === undefined ? [] : [holder]
  }

  /** A room that fails does not keep the others from being rotated. */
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
    return this.#inTurn(room, async () => {
      if (await this.#isDue(room)) {
        await this.#update(room)
      }
    })
  }

  async #isDue(room: string): Promise<boolean> {
    const intent = await this.#get<Intent>(intentKey(room))
    return intent !== undefined && intent.atMs <= this.#ports.nowMs()
  }

  /** Usually answers from storage, so a full room can fetch the next key without a socket. */
  async #epochFor({ room, role, denied }: JobInput<'grantRoomKey'>): Promise<RoomEpoch> {
    const known = await this.#get<RoomRow>(roomKey(room))
    if (known === undefined || !known.roles.includes(role) || (await this.#isDue(room))) {
      return this.#update(room, role)
    }

    // If the edge denies the current key, either it or we have lost data.
    const isDenied = denied?.generation === known.generation && denied.role === role
    const mayReread = this.#ports.nowMs() >= known.readAtMs + REREAD_INTERVAL_MS
    return isDenied && mayReread ? this.#update(room, role) : known
  }

  /** Reads the roster, rotates the keys if necessary, and then adds the role's group. */
  #update(room: string, role?: GroupRole): Promise<RoomEpoch> {
    return this.#ports.withRoster(room, async (roster) => {
      const known = await this.#get<RoomRow>(roomKey(room))

      // Without a record of this generation, we cannot know who has its keys.
      const mustRotate = known?.generation !== roster.epoch.generation || (await this.#isDue(room))
      if (mustRotate) {
        await roster.rotate()
      }
      if (role !== undefined) {
        await roster.addGroup(role)
      }

      const row = encodeRow({ ...roster.epoch, readAtMs: this.#ports.nowMs() })
      const changes = new Map<string, Uint8Array | undefined>([[roomKey(room), row]])
      if (mustRotate) {
        changes.set(intentKey(room), undefined)
      }
      await this.#records.run(() => this.#ports.storage.commit(changes))
      return roster.epoch
    })
  }

  async #inTurn<Result>(room: string, task: () => Promise<Result>): Promise<Result> {
    const result = (this.#lastTasks.get(room) ?? Promise.resolve()).then(task, task)
    this.#lastTasks.set(room, result)

    try {
      return await result
    } finally {
      if (this.#lastTasks.get(room) === result) {
        this.#lastTasks.delete(room)
      }
    }
  }

  async #get<Row>(key: string): Promise<Row | undefined> {
    const bytes = await this.#ports.storage.get(key)
    return bytes && (decodeCbor(bytes)[0] as Row)
  }

  async #list<Row>(folder: string): Promise<Row[]> {
    const entries = await this.#ports.storage.list(folder)
    return entries.map(([, bytes]) => decodeCbor(bytes)[0] as Row)
  }
}
