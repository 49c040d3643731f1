// The users of private routes that have chosen this peer as their entry hop or delivery hop. Each
// of them sends a `hello` in every *tick*, an interval of a few seconds.

import type { PeerId } from '../../../core/identity/peer-id.ts'
import { SILENT_TICKS, USER_IDLE_TICKS } from '../limits.ts'

interface HopUser {
  readonly id: PeerId
  /** The id by which senders address this user. */
  readonly mailbox: PeerId
  readonly lastSeenTick: number
  /** At a delivery hop, the envelopes that wait to be sent to the user. */
  readonly queue: Uint8Array[]
}

export class HopUsers {
  readonly #usersMax: number
  readonly #users = new Map<PeerId, HopUser>()

  constructor(usersMax: number) {
    this.#usersMax = usersMax
  }

  get all(): HopUser[] {
    return [...this.#users.values()]
  }

  has(id: PeerId): boolean {
    return this.#users.has(id)
  }

  /** Adds a user, or notes that it is still there. Returns false if there is no room for it. */
  admit(id: PeerId, mailbox: PeerId, currentTick: number): boolean {
    const known = this.#users.get(id)
    if (known === undefined && this.#users.size >= this.#usersMax) {
      return false
    }

    this.#users.set(id, { id, mailbox, lastSeenTick: currentTick, queue: known?.queue ?? [] })
    return true
  }

  /** A user that falls silent soon stops counting as active, but keeps its place for longer. */
  countActive(currentTick: number): number {
    return this.all.filter(({ lastSeenTick }) => currentTick - lastSeenTick <= SILENT_TICKS).length
  }

  removeIdle(currentTick: number): void {
    for (const { id, lastSeenTick } of this.all) {
      if (currentTick - lastSeenTick > USER_IDLE_TICKS) {
        this.#users.delete(id)
      }
    }
  }
}
