// Lets Node processes that share an identity exchange the messages that browser tabs send each
// other (messages.ts). A BroadcastChannel does not reach other processes, so the messages travel
// through the identity's storage, which is already shared, encrypted and ordered.
//
// Each client becomes a member by taking the lowest free number, and holds a lock named after that
// number. Each member has a queue in storage, which clients in other processes write to and which
// it reads and empties. If a member's lock is free, its process has crashed, and whoever notices
// deletes its queue. A process that is alone writes no messages.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import {
  type Alarm,
  nowMs,
  type Processes,
  type Storage,
  setAlarm,
  storageBelow,
} from '../../host/index.ts'
import type { Changes } from '../storage.ts'
import type { TabMessage } from './messages.ts'

/** Maps each member's number to the id of its process. */
const MEMBERS = 'members/'
const queueFolder = (member: string) => `queues/${member}/`
const memberLock = (member: string) => `member ${member}`

/**
 * How many batches from one sender wait for a member. A process that has been stopped misses the
 * older ones, as a suspended tab would.
 */
const QUEUED_BATCHES_MAX = 1_024

/** After a failure, there may be no further commit that makes us read our queue again. */
const READ_RETRY_MS = 2_000

/** The structured clone algorithm, as `node:v8` provides it. */
interface Serializer {
  serialize(value: unknown): Uint8Array
  deserialize(bytes: Uint8Array): unknown
}

declare const process: { getBuiltinModule(name: 'node:v8'): Serializer }

interface Membership {
  readonly member: string
  readonly unlock: () => void
}

export interface ProcessChannelOptions {
  readonly storage: Storage
  /** Clients with the same id reach each other in another way, and are skipped. */
  readonly processId: string
  receive(message: TabMessage): void
  onFailure(problem: unknown): void
}

export class ProcessChannel {
  readonly #options: ProcessChannelOptions
  readonly #storage: Storage
  /** Locks that all processes share, and a way to notice their commits. */
  readonly #coordination: Processes
  readonly #serializer = process.getBuiltinModule('node:v8')
  readonly #tasks = new SerialQueue()
  readonly #senderId = crypto.randomUUID()
  readonly #stopWatching: () => void
  #membership: Membership | undefined
  /** The members that are in other processes. */
  readonly #remoteMembers = new Set<string>()
  readonly #unsent: TabMessage[] = []
  #retry: Alarm | undefined
  #nextBatch = 0
  #isClosed = false

  /** The client becomes a member with its first `post`, which mail makes as soon as it starts. */
  constructor(options: ProcessChannelOptions) {
    this.#options = options
    this.#storage = storageBelow(options.storage, 'processes/')

    // Every storage in Node has this, and channel.ts loads us nowhere else.
    this.#coordination = this.#storage.processes as Processes

    // Any commit by another client may have added to our queue.
    this.#stopWatching = this.#coordination.watch(() => this.#scheduleRead())
  }

  post(message: TabMessage): void {
    this.#unsent.push(message)

    // The first message schedules a flush, which also takes those that follow it.
    if (this.#unsent.length === 1) {
      void this.#run(() => this.#flush())
    }
  }

  /** Resolves when this client has received everything that is in its queue. */
  async drain(): Promise<void> {
    if (this.#remoteMembers.size > 0 && !this.#isClosed) {
      await this.#scheduleRead()
    }
  }

  /** Sends the remaining messages, and gives up the membership. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#stopWatching()
    this.#retry?.cancel()

    await this.#tasks.settled()

    if (this.#membership !== undefined) {
      const { member, unlock } = this.#membership
      await this.#deleteMember(member).catch(this.#options.onFailure)
      unlock()
    }
  }

  #scheduleRead(): Promise<void> {
    return this.#run(() => this.#read())
  }

  async #run(task: () => Promise<void>): Promise<void> {
    try {
      await this.#tasks.run(task)
    } catch (problem) {
      this.#options.onFailure(problem)
      this.#retry?.cancel()

      if (!this.#isClosed) {
        this.#retry = setAlarm(nowMs() + READ_RETRY_MS, () => void this.#scheduleRead())
      }
    }
  }

  /** Resolves to our member number, and takes one first if necessary. */
  async #join(): Promise<string> {
    for (let candidate = 0; this.#membership === undefined; candidate++) {
      const member = String(candidate)
      const unlock = this.#coordination.tryLock(memberLock(member))
      if (unlock === undefined) {
        continue
      }

      try {
        await this.#claimMember(member)
        await this.#findRemoteMembers()
        this.#membership = { member, unlock }
      } catch (problem) {
        unlock()
        throw problem
      }
    }

    return this.#membership.member
  }

  async #findRemoteMembers(): Promise<void> {
    const members = await this.#storage.list(MEMBERS)

    this.#remoteMembers.clear()

    for (const [key, processId] of members) {
      if (new TextDecoder().decode(processId) !== this.#options.processId) {
        this.#remoteMembers.add(key.slice(MEMBERS.length))
      }
    }
  }

  /** Records that our process has this member. Its queue may be left from a crashed process. */
  async #claimMember(member: string): Promise<void> {
    const changes = changesToDelete(await this.#storage.list(queueFolder(member)))
    changes.set(MEMBERS + member, utf8(this.#options.processId))

    await this.#storage.commit(changes)
  }

  async #deleteMember(member: string): Promise<void> {
    const changes = changesToDelete(await this.#storage.list(queueFolder(member)))
    changes.set(MEMBERS + member, undefined)

    await this.#storage.commit(changes)
  }

  async #read(): Promise<void> {
    const member = await this.#join()

    // We read the list of members after the queue, so that it includes the sender of every batch
    // and our replies reach them all.
    const batches = await this.#storage.list(queueFolder(member))
    await this.#findRemoteMembers()

    if (batches.length === 0) {
      return
    }

    await this.#storage.commit(changesToDelete(batches))

    if (this.#isClosed) {
      return
    }

    for (const [, bytes] of batches) {
      for (const message of this.#serializer.deserialize(bytes) as TabMessage[]) {
        this.#options.receive(message)
      }
    }
  }

  async #flush(): Promise<void> {
    const messages = this.#unsent.splice(0)
    await this.#join()
    await this.#forgetEndedMembers()

    if (this.#remoteMembers.size > 0) {
      await this.#addToQueues(messages)
    }
  }

  async #addToQueues(messages: readonly TabMessage[]): Promise<void> {
    const batch = this.#nextBatch++
    const bytes = this.#serializer.serialize(messages)
    const changes: Changes = new Map()

    // Storage sorts the numbers in keys numerically, so each sender's batches are read in order.
    for (const member of this.#remoteMembers) {
      const folder = `${queueFolder(member)}${this.#senderId}/`
      changes.set(folder + batch, bytes)

      if (batch >= QUEUED_BATCHES_MAX) {
        changes.set(folder + (batch - QUEUED_BATCHES_MAX), undefined)
      }
    }

    await this.#storage.commit(changes)
  }

  /** Removes the members whose lock is free, which means that their process has ended. */
  async #forgetEndedMembers(): Promise<void> {
    for (const member of this.#remoteMembers) {
      const unlock = this.#coordination.tryLock(memberLock(member))
      if (unlock !== undefined) {
        await this.#deleteMember(member).finally(unlock)
        this.#remoteMembers.delete(member)
      }
    }
  }
}

/** In a commit, a key without a value is deleted. */
function changesToDelete(entries: readonly (readonly [key: string, value: Uint8Array])[]): Changes {
  return new Map(entries.map(([key]) => [key, undefined]))
}
