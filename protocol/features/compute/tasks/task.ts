// One task of `compute.map`: who is working on it, and what each peer has returned for it. Peers
// may be faulty or hostile, so several of them run the same task, and their results are compared.

import { equalBytes } from '../../../core/base/formats/bytes.ts'

export interface PeerResult {
  readonly peer: string
  readonly data: Uint8Array
}

interface AcceptanceRule {
  /** Our own id. We always trust our own result. */
  readonly self: string
  /** How many other peers must return the same result. */
  readonly copies: number
  readonly hasOwnWorker: boolean
}

export class Task {
  /** The position of the task's input in the call of `map`. */
  readonly index: number
  /** The peers that are currently working on the task, each with the time of its assignment. */
  readonly assignees = new Map<string, number>()
  /** The error message of each peer on which the task has thrown. */
  readonly errors = new Map<string, Uint8Array>()
  #results: readonly PeerResult[] = []
  /** The largest group of equal results. */
  #agreeing: readonly PeerResult[] = []

  constructor(index: number) {
    this.index = index
  }

  get agreeingCount(): number {
    return this.#agreeing.length
  }

  /** True if the results differ, or the task has thrown on some peer. */
  get isDisputed(): boolean {
    return this.#agreeing.length < this.#results.length || this.errors.size > 0
  }

  /** True if the peer has neither answered the task, nor is working on it. */
  isNewTo(peer: string): boolean {
    return !this.hasResultFrom(peer) && !this.errors.has(peer) && !this.assignees.has(peer)
  }

  hasResultFrom(peer: string): boolean {
    return this.#results.some((result) => result.peer === peer)
  }

  addResult(peer: string, data: Uint8Array): void {
    // Equal results share one copy in memory.
    const equal = this.#results.find((result) => equalBytes(result.data, data))
    this.#setResults([...this.#results, { peer, data: equal?.data ?? data }])
  }

  removeResultFrom(peer: string): void {
    this.#setResults(this.#results.filter((result) => result.peer !== peer))
  }

  /** Returns the result that we can trust, if there is one yet. */
  findWinner({ self, copies, hasOwnWorker }: AcceptanceRule): PeerResult | undefined {
    const ownResult = this.#results.find(({ peer }) => peer === self)
    if (ownResult !== undefined) {
      return ownResult
    }

    // When results differ and we have a worker, we accept none of them until that worker has
    // computed its own. Without a worker, we go with the majority.
    const isUnanimous = this.agreeingCount === this.#results.length
    const hasMajority = 2 * this.agreeingCount > this.#results.length
    const isDecided = hasOwnWorker ? isUnanimous : hasMajority

    return isDecided && this.agreeingCount >= copies ? this.#agreeing[0] : undefined
  }

  /** Returns the peers whose result differs from this one. */
  findDissenters(data: Uint8Array): string[] {
    return this.#results.filter((result) => !equalBytes(result.data, data)).map(({ peer }) => peer)
  }

  #setResults(results: readonly PeerResult[]): void {
    const groups = results.map(({ data }) =>
      results.filter((other) => equalBytes(data, other.data)),
    )

    this.#results = results
    this.#agreeing = groups.reduce((a, b) => (b.length > a.length ? b : a), [])
  }
}
