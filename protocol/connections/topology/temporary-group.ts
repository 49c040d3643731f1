// The second group of a peer in an overlay. A *group* is a hidden room in which peers meet, and its
// *roster* is its member list. A peer joins a second group only for as long as it needs to open
// links to random peers, and at most once per round, because each join costs a request to the edge.

import { NEVER } from '../../core/base/units.ts'
import { ANSWER_WAIT_MS } from '../limits.ts'
import type { Group } from './group.ts'

export class TemporaryGroup {
  /** The group's members. machine.ts sets this when the roster arrives. */
  group: Group | undefined
  /** True from our request to join until we leave. */
  isJoined = false
  /** When we stop waiting for the roster. */
  rosterDeadlineMs = NEVER
  #hasJoinedThisRound = false

  get mayJoin(): boolean {
    return !this.isJoined && !this.#hasJoinedThisRound
  }

  awaitsRoster(nowMs: number): boolean {
    return this.isJoined && this.group === undefined && nowMs < this.rosterDeadlineMs
  }

  join(nowMs: number): void {
    this.isJoined = true
    this.#hasJoinedThisRound = true
    this.rosterDeadlineMs = nowMs + ANSWER_WAIT_MS
  }

  leave(): void {
    this.isJoined = false
    this.group = undefined
  }

  /** Called at the start of each round. */
  allowJoin(): void {
    this.#hasJoinedThisRound = false
  }
}
