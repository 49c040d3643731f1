// Searches the DHT's shards for the records whose keys are nearest to a target. Each shard stores
// the keys with one prefix, and those that have not split are the *leaves* of a tree. The search
// asks the nearest leaf first, and then more in each round, until it has enough records.
// shard-query.ts makes the calls.

import { compareDistance } from './key-space.ts'
import type { ShardTree } from './shard-tree.ts'
import type { ClosestEntry, ClosestRequest, ShardAnswer } from './types.ts'

/** Number of additional leaves that are asked in each round. */
const LEAVES_PER_ROUND = [1, 3, 12, 48] as const

export class ClosestSearch {
  readonly #tree: ShardTree
  readonly #request: ClosestRequest
  readonly #askedLeaves = new Set<string>()
  #round = 0

  constructor(tree: ShardTree, request: ClosestRequest) {
    this.#tree = tree
    this.#request = request
  }

  /** Returns the nearest leaves that have not been asked, or none after the last round. */
  takeNextRound(): readonly string[] {
    const leafCount = LEAVES_PER_ROUND[this.#round] ?? 0
    this.#round++

    return this.takeUnasked(this.#tree.nearest(this.#request.target), leafCount)
  }

  /** Returns those of the leaves that have not been asked, and counts them as asked from now on. */
  takeUnasked(leaves: readonly string[], countMax = leaves.length): readonly string[] {
    const unasked = leaves.filter((leaf) => !this.#askedLeaves.has(leaf)).slice(0, countMax)
    for (const leaf of unasked) {
      this.#askedLeaves.add(leaf)
    }

    return unasked
  }

  needsMore(answers: readonly ShardAnswer[]): boolean {
    return answers.flatMap(recordsIn).length < this.#request.limit
  }

  /** Returns the nearest records. A shard's refusal counts only if no other shard found any. */
  merge(answers: readonly ShardAnswer[]): ShardAnswer {
    const records = answers.flatMap(recordsIn)
    const refused = answers.find(({ kind }) => kind === 'refused')
    if (records.length === 0 && refused !== undefined) {
      return refused
    }

    const { target, limit } = this.#request
    records.sort((a, b) => compareDistance(a.key, b.key, target))
    return { kind: 'closest', records: records.slice(0, limit) }
  }
}

function recordsIn(answer: ShardAnswer): readonly ClosestEntry[] {
  return answer.kind === 'closest' ? answer.records : []
}
