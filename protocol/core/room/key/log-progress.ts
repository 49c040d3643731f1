// Remembers how far we have read a room's *log*, the edge's numbered sequence of joins and frames,
// and where our membership began in it.
//
// Every encrypted frame says how far its sender had read the log. If the sender had not yet seen us
// join, it used a key that is not meant for us.

import { BoundedMap } from '../../base/bounded-map.ts'
import { isAfter } from './position.ts'
import type { LogPosition } from './types.ts'

/** How many logs we remember. A position in any other log counts as before our join. */
const KNOWN_LOGS_MAX = 8

export class LogProgress {
  /** The position of the last join, or announcement of a new key, that we have seen. */
  lastSeen: LogPosition = { log: 0, index: 0 }
  /** Where our membership began. A restart of the edge does not end a membership. */
  #membershipStart: LogPosition = this.lastSeen
  /** The ids of the logs in which we have been a member. Each restart of the edge begins a log. */
  readonly #knownLogs = new BoundedMap<number, true>(KNOWN_LOGS_MAX)

  /** Records that our socket has joined or rejoined the room. */
  onEntered(joinedAt: LogPosition, { isNewMembership }: { isNewMembership: boolean }): void {
    this.#knownLogs.set(joinedAt.log, true)

    if (isNewMembership) {
      this.#membershipStart = joinedAt
    }

    // Positions from before a restart of the edge mean nothing in its new log.
    if (this.lastSeen.log !== joinedAt.log) {
      this.lastSeen = joinedAt
    }
  }

  markSeen(position: LogPosition): void {
    if (isAfter(position, this.lastSeen)) {
      this.lastSeen = position
    }
  }

  /** True if a member that had read up to this position had not seen us join. */
  isBeforeOurJoin(position: LogPosition): boolean {
    return isAfter(this.#membershipStart, position) || !this.#knownLogs.has(position.log)
  }
}
