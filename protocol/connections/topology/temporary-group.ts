// The temporary group of a peer in an overlay. A *group* is a hidden room in which peers meet, and
// its *roster* is its member list. Besides its home group, a peer joins this one only for as long
// as it needs to open links to random peers. It does so at most once per round, because each join
// costs a request to the edge.

import { NEVER } from '../../core/base/units.ts'
import { ANSWER_WAIT_MS } from '../limits.ts'
import { Group } from './group.ts'
import type { OverlayMember } from './types.ts'

export class TemporaryGroup {
  /** Set from our request to join until we leave. */
  #visit: { readonly rosterDeadlineMs: number } | undefined
  #group: Group | undefined
  #hasJoinedThisRound = false

  /** The group's members, once its roster has arrived. */
  get group(): Group | undefined {
    return this.#group
  }

  get isJoined(): boolean {
    return this.#visit !== undefined
  }

  get mayJoin(): boolean {
    return !this.isJoined && !this.#hasJoinedThisRound
  }

  /** When we stop waiting for the roster. */
  get rosterDeadlineMs(): number {
    return this.#visit?.rosterDeadlineMs ?? NEVER
  }

  awaitsRoster(nowMs: number): boolean {
    return this.isJoined && this.#group === undefined && nowMs < this.rosterDeadlineMs
  }

  join(nowMs: number): void {
    this.#visit = { rosterDeadlineMs: nowMs + ANSWER_WAIT_MS }
    this.#hasJoinedThisRound = true
  }

  setRoster(members: readonly OverlayMember[]): void {
    this.#group = Group.fromRoster(members)
  }

  leave(): void {
    this.#visit = undefined
    this.#group = undefined
  }

  onRoundStarted(): void {
    this.#hasJoinedThisRound = false
  }
}
