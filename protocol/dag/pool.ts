// Holds the pending vertices of a DAG, and knows which vertices are no longer pending.
//
// A vertex is *settled* if it is final or has expired, and *ready* if each of its parents is
// settled or ready. An expired parent does not hold up its children, so a hostile author cannot
// take honest vertices down with its own. The methods scan the pool instead of keeping indexes,
// because the pool is bounded, and each vertex costs a signature check anyway.

import { bytesOf, isExpired, tipsOf } from './batch.ts'
import type { Checkpoint, Vertex } from './crypto/wire.ts'
import { BATCH_BYTES_MAX, PARENTS_MAX, pendingBytesMax, type Roles, TIPS_MAX } from './limits.ts'

export type Find = (id: string) => Vertex | undefined

export class Pool {
  readonly pending = new Map<string, Vertex>()
  /**
   * Maps the ids of ready vertices to the checkpoint at which they became ready. Parents come
   * before their children.
   */
  readonly ready = new Map<string, number>()
  #recent = new Set<string>()
  #number = 0

  isSettled(id: string): boolean {
    return this.#recent.has(id) || isExpired(id, this.#number)
  }

  /** Returns false if the vertex would take its author over the limit on pending vertices. */
  hasRoomFor(vertex: Vertex, roles: Roles): boolean {
    const held = [...this.pending.values()].filter(({ author }) => author === vertex.author)
    return bytesOf([...held, vertex]) <= pendingBytesMax(vertex.author, roles)
  }

  /** Returns the vertices that have become ready. */
  promote(): Vertex[] {
    const promoted: Vertex[] = []
    for (let count = -1; count < promoted.length; ) {
      count = promoted.length
      for (const [id, vertex] of this.pending) {
        if (this.ready.has(id) || !this.#isComplete(vertex)) {
          continue
        }

        this.ready.set(id, this.#number)
        promoted.push(vertex)
      }
    }

    return promoted
  }

  /**
   * Forgets settled vertices. It also forgets those of former members and their descendants,
   * because nobody would vote for them.
   */
  prune({ number, recent }: Checkpoint, members: readonly string[]): void {
    this.#number = number
    this.#recent = new Set(recent)

    for (const [id, { author }] of this.pending) {
      if (this.isSettled(id) || !members.includes(author)) {
        this.pending.delete(id)
      }
    }

    for (const id of this.ready.keys()) {
      const vertex = this.pending.get(id)
      if (vertex !== undefined && this.#isComplete(vertex)) {
        continue
      }

      this.ready.delete(id)
      this.pending.delete(id)
    }
  }

  /**
   * Returns the parents for a new vertex: our previous one, which keeps our vertices in order, and
   * the newest tips.
   */
  parentsAfter(previous = ''): string[] {
    const own = this.ready.has(previous) ? [previous] : []
    const tips = this.ready.size > 0 ? tipsOf(this.#readyVertices()) : [...this.#recent].slice(-1)
    return [...new Set([...own, ...tips.reverse()])].slice(0, PARENTS_MAX)
  }

  /**
   * Returns the ready vertices that we would propose, in their final order. If not all of them fit
   * into a decision, each author gets the same share, so that a flood does not push the others
   * back. If their ancestors alone are too large for that, the oldest vertices go first.
   */
  nextBatch(): Vertex[] {
    const ready = this.#readyVertices()
    const authors = [...Map.groupBy(ready, ({ author }) => author).values()]
    const find = (id: string) => this.pending.get(id)

    for (const queues of [authors, [ready]]) {
      for (let share = ready.length; share > 0; share = Math.floor(0.8 * share)) {
        const tips = tipsOf(queues.flatMap((queue) => queue.slice(0, share)))
        const vertices = tips.length <= TIPS_MAX && this.ancestry(tips, find)

        // One of those tips may be an ancestor of another, and the order is defined by the real
        // ones.
        if (vertices) {
          return this.ancestry(tipsOf(vertices), find) as Vertex[]
        }
      }
    }

    return []
  }

  /**
   * Returns the tips and their unsettled ancestors in the final order, which is depth first with
   * parents before children. Returns undefined if `find` lacks one of them, or if they are too
   * large for a decision.
   */
  ancestry(tips: readonly string[], find: Find): Vertex[] | undefined {
    const [entered, done] = [new Map<string, Vertex>(), new Set<Vertex>()]
    const stack = tips.toReversed()
    for (let id = stack.pop(); id !== undefined; id = stack.pop()) {
      const known = entered.get(id)
      if (known !== undefined) {
        done.add(known)
      }

      if (known !== undefined || this.isSettled(id)) {
        continue
      }

      const vertex = find(id)
      if (vertex === undefined || vertex.seen > this.#number) {
        return undefined
      }

      entered.set(id, vertex)
      stack.push(id, ...vertex.parents)
    }

    return done.size > 0 && bytesOf([...done]) <= BATCH_BYTES_MAX ? [...done] : undefined
  }

  #readyVertices(): Vertex[] {
    return [...this.ready.keys()].map((id) => this.pending.get(id) as Vertex)
  }

  #isComplete({ seen, parents }: Vertex): boolean {
    return seen <= this.#number && parents.every((id) => this.ready.has(id) || this.isSettled(id))
  }
}
