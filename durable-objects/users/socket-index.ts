// Remembers in which objects each user of a shard may have sockets, so that a revocation can reach
// them.
//
// A user's list is one row, which is written only when an object is new to it. Objects do not
// report that a socket has closed, so returning to the same rooms and documents writes nothing.
// Instead, we drop the objects that say they have no socket when the list is full, or at a
// revocation.
//
// Invariant: once we have told an object that a socket's token is valid, that object stays on the
// user's list for as long as it has the socket.

import type { ObjectAddress, RevokedUser, SocketHolder } from '../../protocol/core/access/grant.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import type { Remote } from '../../protocol/core/edge/service-object.ts'
import { OBJECTS_PER_USER_MAX } from '../../protocol/users/directory.ts'
import { retryOnce } from '../core/object-calls.ts'

/** How many objects of a full list are asked whether they still belong on it. */
const SAMPLE_SIZE = 32
/** This is shorter than the time for which the Worker waits for us. */
const CALL_TIMEOUT_MS = 8_000

type Holder = Remote<SocketHolder>

export type HolderBindings = Readonly<Record<string, { getByName(name: string): Holder }>>

/** A round of calls to some of a user's objects. */
interface Survey {
  readonly userId: string
  /**
   * The objects that have registered a new socket during the survey. They may have answered before
   * that socket arrived, so they must stay on the list whatever they said.
   */
  readonly withNewSocket: ObjectAddress[]
}

const socketsKey = (userId: string) => `sockets/${JSON.stringify(userId)}`

function includesObject(
  objects: readonly ObjectAddress[],
  { binding, name }: ObjectAddress,
): boolean {
  return objects.some((object) => object.name === name && object.binding === binding)
}

export class SocketIndex {
  readonly #kv: SyncKvStorage
  readonly #env: HolderBindings
  readonly #surveys = new Set<Survey>()

  constructor(kv: SyncKvStorage, env: HolderBindings) {
    this.#kv = kv
    this.#env = env
  }

  /** Returns false if the user's list is full. */
  add(userId: string, object: ObjectAddress): boolean {
    for (const survey of this.#surveys) {
      if (survey.userId === userId) {
        survey.withNewSocket.push(object)
      }
    }

    const objects = this.#readList(userId)
    if (includesObject(objects, object)) {
      return true
    }

    if (objects.length >= OBJECTS_PER_USER_MAX) {
      return false
    }

    this.#kv.put(socketsKey(userId), [...objects, object])
    return true
  }

  /**
   * Asks some of the listed objects whether they still have a socket, and drops those that have
   * none. The sample is random, so that long-lived sockets cannot hide the unused entries.
   */
  async makeRoom(userId: string): Promise<void> {
    const objects = this.#readList(userId)
    const start = Math.floor(Math.random() * objects.length)
    const sample = [...objects, ...objects].slice(start, start + SAMPLE_SIZE) // Wraps around.

    await this.#survey(userId, sample, (holder) => holder.hasSocketsOf(userId))
  }

  /**
   * Makes each listed object check the user's sockets again. Resolves to the number of objects that
   * could not be told.
   */
  recheck(user: RevokedUser): Promise<number> {
    const { userId } = user
    return this.#survey(userId, this.#readList(userId), (holder) => holder.recheckSockets(user))
  }

  /** Calls the objects, drops those without a socket, and resolves to the number of failures. */
  async #survey(
    userId: string,
    objects: readonly ObjectAddress[],
    hasSockets: (holder: Holder) => Promise<boolean>,
  ): Promise<number> {
    const callObject = async ({ binding, name }: ObjectAddress) => {
      // The feature of this object may have been switched off since.
      const namespace = this.#env[binding]
      return namespace !== undefined && retryOnce(() => hasSockets(namespace.getByName(name)))
    }

    const survey: Survey = { userId, withNewSocket: [] }
    this.#surveys.add(survey)

    // An answer is undefined if the call failed or timed out. Such an object stays on the list, and
    // counts as a failure, which makes a revocation fail too.
    const answers = await Promise.all(
      objects.map((object) =>
        withDeadline(callObject(object), CALL_TIMEOUT_MS, () => undefined).catch(() => undefined),
      ),
    )

    this.#surveys.delete(survey)

    // An object is dropped only if it has said that it has no socket, and has gained none since.
    const unused = objects.filter(
      (object, index) => answers[index] === false && !includesObject(survey.withNewSocket, object),
    )
    if (unused.length > 0) {
      const remaining = this.#readList(userId).filter((object) => !includesObject(unused, object))
      this.#kv.put(socketsKey(userId), remaining)
    }

    return answers.filter((answer) => answer === undefined).length
  }

  #readList(userId: string): ObjectAddress[] {
    return this.#kv.get(socketsKey(userId)) ?? []
  }
}
