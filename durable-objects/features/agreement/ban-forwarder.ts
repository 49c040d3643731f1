// The members of a room can ban someone by voting in the room's *agreement*, a shared log of
// decisions. The agreement's Durable Object (agreement-log.ts) uses this class to send those bans
// to the room's object, where room-bans.ts enforces them. A ban is stored as unsent until the room
// has confirmed it, so it survives a failed call or a restart.

import { hasPasswordTag } from '../../../protocol/core/base/names.ts'
import type { LedgerEntry } from '../../../protocol/features/agreement/ledger.ts'
import type { Alarm } from '../../core/alarm.ts'
import { logFailure } from '../../core/log-failure.ts'
import type { BanChanges } from './room-bans.ts'

/** The storage prefix of all decided keys, which log-store.ts writes. */
const DECIDED_PREFIX = 'entry/'
/** The storage prefix of the bans that have not been forwarded to the room yet. */
const UNSENT_PREFIX = 'unsent/'
/** How long we wait before we try again to forward bans to the room. */
const RETRY_MS = 2_000

export interface Rooms {
  getByName(name: string): { callFeature(feature: string, changes: BanChanges): Promise<void> }
}

export class BanForwarder {
  readonly #ctx: DurableObjectState
  readonly #rooms: Rooms
  readonly #alarm: Alarm

  /** When the alarm fires, its owner must call `forwardUnsent`. */
  constructor(ctx: DurableObjectState, rooms: Rooms, alarm: Alarm) {
    this.#ctx = ctx
    this.#rooms = rooms
    this.#alarm = alarm
  }

  /** Queues a decision that imposes or lifts a ban, such as `ban/carol` with the value true. */
  queue(key: string, value: unknown): void {
    this.#ctx.storage.kv.put(UNSENT_PREFIX + key, { value })
    this.#alarm.noLaterThan(Date.now() + RETRY_MS)
  }

  hasUnsent(): boolean {
    return this.#listBans(UNSENT_PREFIX).length > 0
  }

  /** Calls must not overlap with `queue`. The owner ensures that by running one task at a time. */
  async forwardUnsent(): Promise<void> {
    const changes = this.#listBans(UNSENT_PREFIX)
    try {
      await this.#notifyRoom(changes)
      for (const [key] of changes) {
        this.#ctx.storage.kv.delete(UNSENT_PREFIX + key)
      }
    } catch (error) {
      logFailure("an agreement's bans could not be forwarded, and will be retried", error)
      this.#alarm.noLaterThan(Date.now() + RETRY_MS)
    }
  }

  /**
   * Sends all bans again, because rooms are not backed up, and the edge may have been restored from
   * a backup. After a failure, the next start of the object repeats this.
   */
  async resendAll(): Promise<void> {
    await this.#notifyRoom(this.#listBans(DECIDED_PREFIX)).catch((error) => {
      logFailure("an agreement's bans could not be sent to its room again", error)
    })
  }

  liftAll(): Promise<void> {
    return this.#notifyRoom(this.#listBans(DECIDED_PREFIX).map(([key]) => [key, false]))
  }

  async #notifyRoom(changes: BanChanges): Promise<void> {
    // An agreement's object is named like its room. A room with a password enforces no bans.
    const name = this.#ctx.id.name ?? ''

    if (changes.length > 0 && !hasPasswordTag(name)) {
      await this.#rooms.getByName(name).callFeature('agreement', changes)
    }
  }

  #listBans(prefix: string): BanChanges {
    const { kv } = this.#ctx.storage
    const entries = [...kv.list<Pick<LedgerEntry, 'value'>>({ prefix: `${prefix}ban/` })]

    return entries.map(([key, { value }]) => [key.slice(prefix.length), value === true])
  }
}
