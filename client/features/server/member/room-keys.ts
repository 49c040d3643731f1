// Hands out the keys of the rooms' documents, records who holds them, and rotates them. When a
// holder loses access, protocol/features/server/key-holders.ts decides when the rotation is due. No
// key is handed out while a rotation is due, or before its user has been recorded as a holder.
//
// The backend can be stopped at any time. So each rotation is first stored as an intent, which is
// deleted only once the edge has the document's new ACL. `#syncAndRotate` reads it,
// and carries out any rotation that is due. The alarm finishes the rotations that were
// postponed or interrupted.
//
// If our storage has been restored from a backup, a key may have holders that we do not know of.
// `#scheduleAllIfRestored` notices that, and makes a rotation of every room due.

import type { RoomAccess } from '../../../../protocol/core/access/access.ts'
import { hasErrorCode, WaypostError } from '../../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { SerialQueue } from '../../../../protocol/core/base/promises.ts'
import { KeyedRateLimiter, type Rate } from '../../../../protocol/core/base/token-bucket.ts'
import { KIB } from '../../../../protocol/core/base/units.ts'
import type { Charge } from '../../../../protocol/core/edge/allowance/payments.ts'
import type { GroupRole } from '../../../../protocol/features/documents/entry.ts'
import type { RoomKey, RoomKeyName } from '../../../../protocol/features/documents/room-key.ts'
import type {
  BackendHost,
  BackendStore,
  Safeguard,
} from '../../../../protocol/features/server/backend-host.ts'
import type { JobInput } from '../../../../protocol/features/server/jobs.ts'
import {
  type AccessChange,
  afterChange,
  afterGrant,
  chargeTotal,
  grantWaitMs,
  isSameRecord,
  type RevocationCause,
  totalWaitMs,
} from '../../../../protocol/features/server/key-holders.ts'
import { type HolderRecord, type Intent, RoomKeyRecords } from './room-key-records.ts'
import type { RoomAcl, RoomEpoch } from './room-log.ts'

/** Each rotation holds a ACL in memory, and a socket. */
const PARALLEL_ROTATIONS = 4
/**
 * Maximum number of rotations in one request or alarm. Each takes a few calls to other Durable
 * Objects, and Cloudflare allows a request only 1,000 of those.
 */
const ROTATIONS_PER_JOB = 100
/** An intent that is still stored after this time has been interrupted, and is tried again. */
export const ROTATION_RETRY_MS = 30_000

/**
 * If a client reports that the edge has denied its key, we read the ACL again, but at most this
 * often.
 */
const REREAD_RATE: Rate = { perSecond: 1 / 10, burst: 1 }
const REREAD_ROOMS_MAX = 10_000

/**
 * The backend's own writes are not charged to any allowance, so we charge the user who causes
 * them. Creating a room's document writes the document's object, and its list of members both there
 * and in the backend.
 */
const NEW_DOCUMENT_COST = { rows: 32, bytes: 64 * KIB }

/** The user's debt across rooms is recorded under this name, which no room can have. */
const ALL_ROOMS = ''

/** The user's token is valid, but allows no role in the room. */
const TOKEN_WITHOUT_ACCESS: AccessChange = { kind: 'newToken', role: 'none' }

export interface RoomKeyPorts {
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
  /** Resolves to true if the room's document exists, as it does once the server has used it. */
  hasDocument(room: string): Promise<boolean>
  withAcl<Result>(room: string, work: (acl: RoomAcl) => Promise<Result>): Promise<Result>
  readonly runCharged: BackendHost['runCharged']
  /** Resolves to the secret from which the users with this role derive their keys. */
  deriveSeed(epoch: RoomEpoch, role: GroupRole): Promise<Uint8Array>
}

type GrantRequest = JobInput<'grantRoomKey'>

export class RoomKeys {
  readonly #ports: RoomKeyPorts
  readonly #records: RoomKeyRecords

  /** The queue of each room that has a task running. */
  readonly #queues = new Map<string, SerialQueue>()
  readonly #rereads = new KeyedRateLimiter(REREAD_ROOMS_MAX)

  constructor(ports: RoomKeyPorts) {
    this.#ports = ports
    this.#records = new RoomKeyRecords(ports.host.store)
  }

  /**
   * Resolves to the room's key for a role. If that creates the room's document, the request's
   * `payer` is charged for it.
   */
  grant(request: GrantRequest): Promise<RoomKey> {
    return this.#ports.runCharged((charge) =>
      this.#runExclusively(request.room, () => this.#grant(request, charge)),
    )
  }

  listHeldRooms(userId: string): string[] {
    return this.#records
      .holders(userId)
      .filter(({ room, generation }) => generation === this.#records.room(room)?.generation)
      .map(({ room }) => room)
  }

  /**
   * Has the keys that the user holds rotated, except for those that `keep` still allows. One call
   * handles a limited number of rooms, so call `continueRevocation` until `isDone` is true.
   */
  async revokeEverywhere(
    userId: string,
    cause: RevocationCause,
    keep?: RoomAccess,
  ): Promise<{ readonly isDone: boolean }> {
    await this.#scheduleAllIfRestored()

    const change: AccessChange = keep ? { kind: 'regranted', keep } : { kind: 'revoked', cause }
    this.#scheduleRotationsFor(userId, change)

    return this.continueRevocation(userId)
  }

  /**
   * Carries out more of the rotations that are due in the user's rooms. It schedules none, because
   * a user who is still logged in fetches the new keys meanwhile, and we would never finish.
   */
  async continueRevocation(userId: string): Promise<{ readonly isDone: boolean }> {
    // The user may also have the key of any room whose holders we do not know.
    const concernsUser = ({ room, hasUnknownHolders }: Intent) =>
      hasUnknownHolders || this.#records.holder(userId, room)?.caused !== undefined
    const due = this.#records.intents().filter(({ atMs }) => atMs <= this.#ports.nowMs())
    const rooms = due.filter(concernsUser).map(({ room }) => room)

    await this.#rotateAll(rooms.slice(0, ROTATIONS_PER_JOB))
    return { isDone: rooms.length <= ROTATIONS_PER_JOB }
  }

  /** Call this when the user has been refused access to the room. It goes by our records alone. */
  async revokeInRoom(userId: string, room: string): Promise<void> {
    const dueRooms = this.#scheduleRotationsFor(userId, TOKEN_WITHOUT_ACCESS, room)
    await this.#rotateAll(dueRooms)
  }

  /**
   * Deletes a room's document with `remove`. We first clear the roles in our record of the room.
   * Later grants then have to read the document's ACL, and so learn of the deletion.
   */
  stopGrantsAndDelete(room: string, remove: () => Promise<void>): Promise<void> {
    return this.#runExclusively(room, async () => {
      const recorded = this.#records.room(room)
      if (recorded !== undefined) {
        this.#records.saveRoom(room, { ...recorded, roles: [] })
      }

      await remove()
    })
  }

  /**
   * Brings a room's document back with `undelete`, and rotates its key. Users may have lost access
   * while it was deleted, and a deleted document's key cannot be rotated.
   */
  undeleteAndRotate(room: string, undelete: () => Promise<void>): Promise<void> {
    return this.#runExclusively(room, async () => {
      const intent = { room, atMs: this.#ports.nowMs(), hasUnknownHolders: true }
      this.#scheduleWakeUp([intent])
      this.#records.saveIntent(intent)

      await undelete()
      await this.#syncAndRotate(room)
    })
  }

  async #grant(request: GrantRequest, charge: Charge): Promise<RoomKey> {
    const { room, userId, role, payer } = request
    if (this.#records.room(room) === undefined && !(await this.#ports.hasDocument(room))) {
      charge(payer, NEW_DOCUMENT_COST)
    }

    await this.#scheduleAllIfRestored()

    // A token need not name a user. Revocations go by user id, so there is nothing to record.
    if (userId === undefined) {
      return this.#deriveKey(await this.#ensureCurrentEpoch(request), role)
    }

    this.#checkRate(userId, room)

    // The user may hold a key that allows more than this role does, which must then be rotated.
    this.#scheduleRotationsFor(userId, accessShownBy(request), room)

    const epoch = await this.#ensureCurrentEpoch(request)
    const holder = this.#records.holder(userId, room)
    this.#recordGrant(userId, room, holder, { generation: epoch.generation, role })
    return this.#deriveKey(epoch, role)
  }

  async #deriveKey(epoch: RoomEpoch, role: GroupRole): Promise<RoomKey> {
    const seed = await this.#ports.deriveSeed(epoch, role)
    return { generation: epoch.generation, role, id: epoch.id, seed: toBase64url(seed) }
  }

  /**
   * Resolves to the room's current epoch, after any rotation that is due. We answer from our record
   * if possible, so that all members can fetch the next key without our opening the document.
   */
  async #ensureCurrentEpoch({ room, role, denied }: GrantRequest): Promise<RoomEpoch> {
    const recorded = this.#records.room(room)
    if (recorded === undefined || !recorded.roles.includes(role) || this.#isDue(room)) {
      return this.#syncAndRotate(room, role)
    }

    // If the client reports that the edge has denied the very key that we have on record, either
    // the edge or we have lost data. The ACL then shows what is current.
    const isDenied = denied?.generation === recorded.generation && denied.role === role
    const mayReread = isDenied && this.#rereads.take(room, REREAD_RATE, 1, this.#ports.nowMs()).ok
    return mayReread ? this.#syncAndRotate(room, role) : recorded
  }

  #checkRate(userId: string, room: string): void {
    const nowMs = this.#ports.nowMs()
    const holder = this.#records.holder(userId, room)
    const hasKey =
      holder !== undefined && holder.generation === this.#records.room(room)?.generation

    const inRoomMs = grantWaitMs(holder, nowMs)
    const inTotalMs = hasKey ? 0 : totalWaitMs(this.#records.holder(userId, ALL_ROOMS), nowMs)
    const retryAfterMs = Math.max(inRoomMs, inTotalMs)
    if (retryAfterMs > 0) {
      const keys = inRoomMs > inTotalMs ? "this room's key" : "their rooms' keys"
      const message = `this user has caused too many changes of ${keys}, as by removing devices`
      throw new WaypostError('rate-limited', message, { retryAfterMs })
    }
  }

  #recordGrant(
    userId: string,
    room: string,
    before: HolderRecord | undefined,
    keyName: RoomKeyName,
  ): void {
    const holder = afterGrant(before, keyName)

    if (before === undefined) {
      this.#records.addHolder(userId, { ...holder, room }, this.#ports.nowMs())
    } else if (!isSameRecord(holder, before)) {
      this.#records.updateHolders(userId, [{ ...holder, room }])
    }
  }

  /**
   * Updates the user's records, and stores the intent to rotate each key that the user must lose.
   * Returns the rooms whose rotation is due now.
   */
  #scheduleRotationsFor(userId: string, change: AccessChange, onlyRoom?: string): string[] {
    const nowMs = this.#ports.nowMs()
    const changedHolders: HolderRecord[] = []
    const intents: Intent[] = []
    let chargedCount = 0

    for (const before of this.#records.holders(userId, onlyRoom)) {
      const { room } = before
      const generation = this.#records.room(room)?.generation
      const { holder, rotateAtMs } = afterChange(before, change, generation, nowMs)
      if (!isSameRecord(holder, before)) {
        changedHolders.push({ ...holder, room })
        chargedCount += Number(holder.paidUntilMs > before.paidUntilMs)
      }

      if (rotateAtMs !== undefined) {
        const earlier = this.#records.intent(room)
        const atMs = Math.min(rotateAtMs, earlier?.atMs ?? Infinity)
        intents.push({ ...earlier, room, atMs })
      }
    }

    if (chargedCount > 0) {
      const isTotal = ({ room }: HolderRecord) => room === ALL_ROOMS
      const total = changedHolders.find(isTotal) ?? this.#records.holder(userId, ALL_ROOMS)
      changedHolders.push({ ...chargeTotal(total, chargedCount, nowMs), room: ALL_ROOMS })
    }

    this.#scheduleWakeUp(intents)
    this.#records.updateHolders(userId, changedHolders, intents)

    return intents.filter(({ atMs }) => atMs <= nowMs).map(({ room }) => room)
  }

  // ---- rotating ---------------------------------------------------------------------------------

  /** Finishes the rotations that were postponed or interrupted. */
  async rotateDue(): Promise<void> {
    const intents = this.#records.intents()
    this.#scheduleWakeUp(intents)

    const due = intents.filter(({ atMs }) => atMs <= this.#ports.nowMs())
    await this.#rotateAll(due.slice(0, ROTATIONS_PER_JOB).map(({ room }) => room))
  }

  /**
   * If the storage has been lost or restored from a backup, our records may omit users who were
   * given a key. So we schedule an immediate rotation of every room, once for each such restore.
   */
  async #scheduleAllIfRestored(): Promise<void> {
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

    this.#scheduleWakeUp(intents)
    this.#records.saveRestore(restoreId, intents)
  }

  /**
   * Sets the alarm for the earliest intent. An intent that is due now is about to be carried out,
   * so its alarm is for a retry, in case that is interrupted.
   */
  #scheduleWakeUp(intents: readonly Intent[]): void {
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
        await this.#syncAndRotate(room)
      } catch (error) {
        if (!hasErrorCode(error, 'deleted')) {
          throw error
        }

        // A deleted document cannot be rotated, so we drop the intent. If the document is restored,
        // its key is rotated anyway.
        this.#records.deleteIntent(room)
      }
    })
  }

  #isDue(room: string): boolean {
    const intent = this.#records.intent(room)
    return intent !== undefined && intent.atMs <= this.#ports.nowMs()
  }

  /**
   * Reads the ACL, and rotates the keys if necessary. With `role`, it also makes sure that the
   * users with that role have a key. Call this within `#runExclusively`.
   */
  #syncAndRotate(room: string, role?: GroupRole): Promise<RoomEpoch> {
    return this.#ports.withAcl(room, async (acl) => {
      const recorded = this.#records.room(room)

      if (recorded === undefined) {
        await this.#ports.host.safeguard.addRoom(room)
      }

      // If we have no record of the current epoch, we cannot know who has its keys.
      const isEpochUnknown = recorded?.generation !== acl.epoch.generation
      const mustRotate = isEpochUnknown || this.#isDue(room)
      if (mustRotate) {
        await acl.rotate()
      }

      if (role !== undefined) {
        await acl.addGroup(role)
      }

      // The epoch now reflects the changes above. Any member can make us read it, so we write only
      // if it is new.
      const { epoch } = acl
      if (mustRotate) {
        this.#records.saveRotatedRoom(room, epoch) // This also deletes the intent.
      } else if (epoch.roles.join() !== recorded.roles.join()) {
        this.#records.saveRoom(room, epoch)
      }

      return epoch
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

/**
 * Returns what a request shows about the user's access. `denied` is the client's previous key, if
 * the edge has refused it.
 */
function accessShownBy({ role, denied }: GrantRequest): AccessChange {
  // A client that was already a reader has lost nothing. If its user holds the writer's key, that
  // went to another client, such as a second tab.
  const isStillReader = role === 'read' && denied?.role === 'read'
  return isStillReader ? { kind: 'readOnlyClient' } : { kind: 'newToken', role }
}
