// Keeps track of the *groups* to which a topic's relay at the edge has assigned this subscriber. A
// group is a hidden room in which subscribers find peers to link to. The number of groups depends
// on the topic's size, so we ask for a new assignment when that has changed enough.

import { groupCount, needsOtherGroups, REGROUP_MS } from '../../protocol/topics/groups.ts'

export interface AssignedGroups {
  /** The group in which we stay. */
  readonly home: string
  /** A group that we only visit, to get links to random peers outside our own. */
  readonly temporary: string
}

export class GroupAssignment {
  readonly #requestGroups: () => void
  readonly #closed: AbortSignal
  /** Our groups, and how many groups the topic had when we got them. */
  #current: { readonly groups: AssignedGroups; readonly groupCount: number } | undefined
  /** The relay sends the first assignment without being asked. */
  #isAwaitingGroups = true
  #timer: ReturnType<typeof setTimeout> | undefined

  constructor(requestGroups: () => void, closed: AbortSignal) {
    this.#requestGroups = requestGroups
    this.#closed = closed
    closed.addEventListener('abort', () => clearTimeout(this.#timer))
  }

  /** Undefined until the first assignment has arrived. */
  get groups(): AssignedGroups | undefined {
    return this.#current?.groups
  }

  onTopicSize(size: number): void {
    if (this.#current !== undefined && needsOtherGroups(size, this.#current.groupCount)) {
      this.requestLater()
    }
  }

  /** Handles an assignment from the relay. Returns true if we have adopted it. */
  tryAdopt(groups: AssignedGroups, topicSize: number): boolean {
    // Groups that we did not ask for may come from a relay that has just restarted, which
    // undercounts its subscribers until they have all reconnected.
    if (!this.#isAwaitingGroups) {
      this.requestLater()
      return false
    }

    this.#isAwaitingGroups = false
    this.#current = { groups, groupCount: groupCount(topicSize) }
    return true
  }

  /** Asks for new groups after a random delay, so that the subscribers do not all move at once. */
  requestLater(): void {
    if (this.#closed.aborted) {
      return
    }

    const request = () => {
      this.#timer = undefined
      this.#isAwaitingGroups = true
      this.#requestGroups()
    }
    this.#timer ??= setTimeout(request, REGROUP_MS * (1 + Math.random()))
  }
}
