// Lists the Durable Objects (rooms, documents and so on) in which each user may have sockets, so
// that a revocation or a ban can reach them.
//
// A user's list is one row, which is written only when an object is new to it. Objects do not
// report that a socket has closed, so returning to the same rooms and documents writes nothing.
// Instead, we run a survey when the list is full and at each revocation: we call the objects, and
// drop those that answer that they have no socket.
//
// Invariant: once we have told an object that a socket's token is valid, that object stays on the
// user's list for as long as it has the socket.

import {
  includesObject,
  type ObjectAddress,
  type RevokedUser,
  type TokenInfo,
  type TokenStatus,
} from '../../../protocol/core/access/revocation.ts'
import { FULL_BUCKET, overdraw, take } from '../../../protocol/core/base/token-bucket.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import {
  NEW_OBJECTS_RATE,
  OBJECT_REFILLS_RATE,
  OBJECTS_PER_LOGIN_MAX,
  OBJECTS_PER_REFILL,
  OBJECTS_PER_USER_MAX,
} from '../../../protocol/features/users/limits.ts'
import { callHolder, type HolderCall, refreshBansIn } from '../../core/sockets/socket-holders.ts'

/** How many objects of a full list are asked whether they still belong on it. */
const SAMPLE_SIZE = 32

/**
 * How long a revocation waits for the listed objects. It wakes all of them at once, and where they
 * share one process, each answers only when nearly all are awake. We have measured 8 seconds.
 */
export const RECHECK_TIMEOUT_MS = 60_000

interface ListedObject extends ObjectAddress {
  /** The login whose socket has put the object on the list. */
  readonly loggedInAtMs?: number | undefined
}

interface UserRow {
  readonly objects: readonly ListedObject[]
  /** The token bucket of `NEW_OBJECTS_RATE`, from which each new object takes one. */
  readonly bucket: number
  /** The token bucket of `OBJECT_REFILLS_RATE`. */
  readonly refillBucket: number
}

const NEW_ROW: UserRow = { objects: [], bucket: FULL_BUCKET, refillBucket: FULL_BUCKET }

interface Survey {
  readonly userId: string
  /**
   * The objects that have registered a new socket during the survey. They may have answered before
   * that socket arrived, so they must stay on the list whatever they said.
   */
  readonly withNewSocket: ObjectAddress[]
}

const isUnused = (answer: unknown) => answer === false || answer === 'gone'

const socketsKey = (userId: string) => `sockets/${JSON.stringify(userId)}`

/** Holds the time until which an object may not know of the user's latest ban. */
const banKey = (userId: string) => `ban/${JSON.stringify(userId)}`

export class SocketIndex {
  readonly #kv: SyncKvStorage
  readonly #env: ServiceEnv
  readonly #surveys = new Set<Survey>()
  /** The survey of a sample that is under way, by user. */
  readonly #samplings = new Map<string, Promise<boolean>>()

  constructor(kv: SyncKvStorage, env: ServiceEnv) {
    this.#kv = kv
    this.#env = env
  }

  /** Returns `valid` if the object is on the list, and otherwise the limit that prevents it. */
  add({ userId, loggedInAtMs }: TokenInfo, object: ObjectAddress): TokenStatus {
    for (const survey of this.#surveys) {
      if (survey.userId === userId) {
        survey.withNewSocket.push(object)
      }
    }

    const { objects, bucket } = this.#read(userId)
    if (includesObject(objects, object)) {
      return 'valid'
    }

    const permit = take(bucket, NEW_OBJECTS_RATE, 1, Date.now())
    if (!permit.ok) {
      return 'too-many-opened'
    }

    const ofLogin = objects.filter((listed) => listed.loggedInAtMs === loggedInAtMs)
    if (objects.length >= OBJECTS_PER_USER_MAX || ofLogin.length >= OBJECTS_PER_LOGIN_MAX) {
      return 'too-many-open'
    }

    const added = { ...object, loggedInAtMs }
    this.#update(userId, { objects: [...objects, added], bucket: permit.paidUntilMs })
    return 'valid'
  }

  /**
   * Call this when the user's other logins have been ended, because a thief may have used up
   * `NEW_OBJECTS_RATE`. A thief can end them too, so only the server can do this without a limit.
   */
  refillRate(userId: string, isByServer: boolean): void {
    const { bucket, refillBucket } = this.#read(userId)
    const nowMs = Date.now()
    const permit = take(refillBucket, OBJECT_REFILLS_RATE, 1, nowMs)

    if (isByServer) {
      this.#update(userId, { bucket: FULL_BUCKET })
    } else if (permit.ok) {
      const refilled = overdraw(bucket, NEW_OBJECTS_RATE, -OBJECTS_PER_REFILL, nowMs)
      this.#update(userId, { bucket: refilled, refillBucket: permit.paidUntilMs })
    }
  }

  /**
   * Asks some of the listed objects whether they still have a socket, and drops those that have
   * none. The sample is random, so that long-lived sockets cannot hide the unused entries. Resolves
   * to true if it has found any.
   *
   * Callers share a survey, because hundreds of sockets can arrive while one is under way.
   */
  dropUnused(userId: string): Promise<boolean> {
    const sampling =
      this.#samplings.get(userId) ??
      this.#surveySample(userId).finally(() => this.#samplings.delete(userId))

    this.#samplings.set(userId, sampling)
    return sampling
  }

  async #surveySample(userId: string): Promise<boolean> {
    const { objects } = this.#read(userId)
    const start = Math.floor(Math.random() * objects.length)
    const sample = [...objects, ...objects].slice(start, start + SAMPLE_SIZE) // Wraps around.

    const answers = await this.#survey(userId, sample, (object) => object.hasSocketsOf(userId))
    return answers.some(isUnused)
  }

  /**
   * Makes each listed object check the user's sockets again. Resolves to the number of objects that
   * could not be reached.
   */
  async recheck(user: RevokedUser): Promise<number> {
    const { objects } = this.#read(user.userId)
    const recheckSockets: HolderCall = (object) => object.recheckSockets(user)
    const answers = await this.#survey(user.userId, objects, recheckSockets, RECHECK_TIMEOUT_MS)

    return answers.filter((answer) => answer === 'unreachable').length
  }

  /** Brings a ban to the listed objects. Resolves to the number that have not confirmed it. */
  announceBan(userId: string, knownEverywhereAtMs: number): Promise<number> {
    this.#kv.put(banKey(userId), knownEverywhereAtMs)
    return refreshBansIn(this.#env, this.#read(userId).objects)
  }

  /** Brings a recent ban to an object that has just been added. Resolves to false on failure. */
  async repeatRecentBan(userId: string, object: ObjectAddress): Promise<boolean> {
    const isRecent = Date.now() < (this.#kv.get<number>(banKey(userId)) ?? 0)
    return !isRecent || (await refreshBansIn(this.#env, [object])) === 0
  }

  /** Deletes the user's list. A socket that renews its lease puts its object back on it. */
  forget(userId: string): void {
    this.#kv.delete(socketsKey(userId))
    this.#kv.delete(banKey(userId))
  }

  /** Calls the objects, and drops those that have no socket. An unreachable one stays listed. */
  async #survey(
    userId: string,
    objects: readonly ObjectAddress[],
    hasSockets: HolderCall,
    timeoutMs?: number,
  ) {
    const survey: Survey = { userId, withNewSocket: [] }

    this.#surveys.add(survey)
    const answers = await Promise.all(
      objects.map((object) => callHolder(this.#env, object, hasSockets, timeoutMs)),
    )
    this.#surveys.delete(survey)

    const unused = objects
      .filter((_, index) => isUnused(answers[index]))
      .filter((object) => !includesObject(survey.withNewSocket, object))

    // Another survey may have dropped some of them meanwhile.
    const listed = this.#read(userId).objects
    const remaining = listed.filter((object) => !includesObject(unused, object))
    if (remaining.length < listed.length) {
      this.#update(userId, { objects: remaining })
    }

    return answers
  }

  #read(userId: string): UserRow {
    return this.#kv.get(socketsKey(userId)) ?? NEW_ROW
  }

  #update(userId: string, fields: Partial<UserRow>): void {
    this.#kv.put(socketsKey(userId), { ...this.#read(userId), ...fields })
  }
}
