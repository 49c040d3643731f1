// A write that this node has started in the mesh, the peer-to-peer half of the DHT. It sends an
// item along several *paths* (lookup.ts), until enough nodes claim to have a copy. They may be
// lying, so it then searches for the item through another neighbour. If this *read-back* fails, the
// write goes on.

import { equalBytes } from '../../core/base/bytes.ts'
import { MESH_PATH_COPIES_MAX } from './limits.ts'
import { itemsIn, type Lookup, type LookupPaths } from './lookup.ts'
import type { NodeState } from './node-state.ts'
import { toItemKind } from './request-kinds.ts'
import type { PathAnswer } from './routed-request.ts'
import type { LookupResult, VerifiedItem } from './types.ts'

/** A write starts no further paths once this many copies exist (Kademlia's k). */
const MESH_COPIES_WANTED = 20
/**
 * After a failed read-back, we believe in only this many of the reported copies. Making up the
 * difference takes about two more paths.
 */
const MESH_COPIES_BELIEVED = 10

export class Write implements Lookup {
  readonly #paths: LookupPaths
  readonly #state: NodeState
  #phase: 'storing' | 'readingBack' | 'confirmed' = 'storing'
  #copies = 0

  /** Stores the first copy at once, if this node is among the nearest to the key. */
  constructor(paths: LookupPaths, state: NodeState, item: VerifiedItem) {
    this.#paths = paths
    this.#state = state

    const { kind, key } = paths.plan
    if (state.isNear(key) && state.store.put(toItemKind(kind), key, item, state.dateMs)) {
      this.#copies++
    }
  }

  get wakeAtMs(): number {
    return this.#paths.wakeAtMs
  }

  get result(): LookupResult {
    const { longestHops, startedCount } = this.#paths
    return { items: [], nodes: [], copies: this.#copies, hops: longestHops, paths: startedCount }
  }

  advance(): 'running' | 'finished' {
    if (this.#phase === 'confirmed' || this.#state.nowMs >= this.#paths.deadlineMs) {
      return 'finished'
    }

    this.#paths.widenIfSlow()

    if (this.#phase === 'readingBack') {
      return 'running'
    }

    // Without a neighbour to ask, we have to take the copies on trust.
    if (this.#copies >= MESH_COPIES_WANTED) {
      const isReadingBack = this.#paths.hasPathsLeft && this.#startReadBack()
      return isReadingBack ? 'running' : 'finished'
    }

    while (this.#paths.mayStartPath) {
      this.#paths.start((answer) => this.#countCopies(answer))
    }

    return this.#paths.runningCount > 0 ? 'running' : 'finished'
  }

  close(): void {
    this.#paths.abandon()
  }

  #countCopies(answer: PathAnswer): void {
    if (answer.kind === 'stored') {
      this.#copies += Math.min(answer.copies, MESH_PATH_COPIES_MAX)
    }
  }

  /** Returns false if the read-back cannot be sent. */
  #startReadBack(): boolean {
    const { kind, bytes } = this.#paths.plan
    const wasSent = this.#paths.startExtraSearch(kind === 'store' ? 'findValue' : 'getProviders', {
      onAnswer: (answer) => {
        if (itemsIn(answer).some((item) => equalBytes(item, bytes))) {
          this.#phase = 'confirmed'
        } else {
          this.#onReadBackFailed()
        }
      },
      onUnanswered: () => this.#onReadBackFailed(),
    })

    if (wasSent) {
      this.#phase = 'readingBack'
    }

    return wasSent
  }

  #onReadBackFailed(): void {
    this.#phase = 'storing'
    this.#copies = MESH_COPIES_BELIEVED
  }
}
