// Holds the pending vertices of a DAG for its state machine (machine.ts), and chooses which of them
// to propose next. Each vertex holds signed appends, and names earlier ones as its parents. The
// members vote to make a batch of them final, which yields the next numbered checkpoint. A batch is
// identified by its *tips*, the vertices that have no child in it.
//
// A vertex is *settled* if it is final, or has expired by staying pending for too many checkpoints.
// Its field `seen` is the newest checkpoint that its author knew when making it. It is *ready* once
// we have reached that checkpoint too, and each of its parents is settled or ready.
//
// `findRoomFor` and `markReady` run for every arriving vertex, so they have indexes. The other
// methods scan the pool, which is bounded.

import { findTips, isExpired, totalWeight, weightOf } from './batch.ts'
import type { Checkpoint, Vertex } from './crypto/wire.ts'
import { BATCH_BYTES_MAX, PARENTS_MAX, pendingBytesMax, type Roles, TIPS_MAX } from './limits.ts'

/** While a batch is too large, the number of vertices per author shrinks by this factor. */
const SHARE_SHRINK_FACTOR = 0.8

export type FindVertex = (id: string) => Vertex | undefined

export class Pool {
  readonly #pending = new Map<string, Vertex>()
  readonly #weightByAuthor = new Map<string, number>()
  /** The pending vertices that are not ready yet. */
  readonly #unready = new Set<Vertex>()
  /**
   * Maps the ids of ready vertices to the checkpoint at which they became ready. Parents come
   * before their children.
   */
  readonly #ready = new Map<string, number>()
  /** The final vertices that have not expired. */
  #recentFinalIds = new Set<string>()
  #checkpointNumber = 0

  /** The number of our newest checkpoint. */
  get checkpointNumber(): number {
    return this.#checkpointNumber
  }

  /** All vertices that are not settled yet, ready or not, by id. */
  get pending(): ReadonlyMap<string, Vertex> {
    return this.#pending
  }

  get readyCount(): number {
    return this.#ready.size
  }

  /** For how many checkpoints the oldest ready vertex has been ready. */
  get longestWait(): number {
    const [readyAt = this.#checkpointNumber] = this.#ready.values()
    return this.#checkpointNumber - readyAt
  }

  add(vertex: Vertex): void {
    if (this.#pending.has(vertex.id)) {
      return
    }

    this.#pending.set(vertex.id, vertex)
    this.#unready.add(vertex)
    this.#addWeight(vertex)
  }

  /** An id begins with the vertex's `seen`, so the id alone tells whether it has expired. */
  isSettled(id: string): boolean {
    return this.#recentFinalIds.has(id) || isExpired(id, this.#checkpointNumber)
  }

  isKnown(id: string): boolean {
    return this.isSettled(id) || this.#pending.has(id)
  }

  /** Returns how much more this author's pending vertices may weigh. */
  findRoomFor(author: string, roles: Roles): number {
    return pendingBytesMax(author, roles) - (this.#weightByAuthor.get(author) ?? 0)
  }

  #addWeight(vertex: Vertex): void {
    const { author } = vertex
    this.#weightByAuthor.set(author, (this.#weightByAuthor.get(author) ?? 0) + weightOf(vertex))
  }

  /** Marks the vertices that have become ready, and returns them. */
  markReady(): Vertex[] {
    const newlyReady: Vertex[] = []
    let countBefore: number

    // A vertex that becomes ready can complete others, so we repeat until a pass finds none.
    do {
      countBefore = newlyReady.length

      for (const vertex of this.#unready) {
        if (this.#meetsReadyConditions(vertex)) {
          this.#unready.delete(vertex)
          this.#ready.set(vertex.id, this.#checkpointNumber)
          newlyReady.push(vertex)
        }
      }
    } while (newlyReady.length > countBefore)

    return newlyReady
  }

  /**
   * Forgets settled vertices. It also forgets those of former members, and the ready vertices that
   * descend from them, because nobody would vote for them.
   */
  prune({ number, recent }: Checkpoint, members: readonly string[]): void {
    this.#checkpointNumber = number
    this.#recentFinalIds = new Set(recent)

    for (const [id, vertex] of this.#pending) {
      if (this.isSettled(id) || !members.includes(vertex.author)) {
        this.#pending.delete(id)
        this.#unready.delete(vertex)
      }
    }

    this.#pruneReady()

    this.#weightByAuthor.clear()
    for (const vertex of this.#pending.values()) {
      this.#addWeight(vertex)
    }
  }

  /**
   * Forgets each ready vertex that has been pruned, or has lost a parent. One pass is enough,
   * because `#ready` lists parents before their children.
   */
  #pruneReady(): void {
    for (const id of this.#ready.keys()) {
      const vertex = this.#pending.get(id)
      if (vertex === undefined || !this.#meetsReadyConditions(vertex)) {
        this.#ready.delete(id)
        this.#pending.delete(id)
      }
    }
  }

  /**
   * Returns the parents for a new vertex: our previous one, which keeps our vertices in order, and
   * the newest tips. Only a tab that proposes may name those. The validators might never accept a
   * vertex that a hostile member has sent to us alone, and ours would then wait for it.
   */
  parentsAfter(previousId: string | undefined, canPropose: boolean): string[] {
    const parents = new Set<string>()
    if (previousId !== undefined && this.#ready.has(previousId)) {
      parents.add(previousId)
    }

    // Without a tip, the newest final one keeps the graph connected.
    const ready = canPropose ? this.#readyVertices() : []
    const newestFinal = [...this.#recentFinalIds].slice(-1)
    const tips = ready.length > 0 ? findTips(ready) : newestFinal

    for (const tip of tips.toReversed()) {
      parents.add(tip)
    }

    return [...parents].slice(0, PARENTS_MAX)
  }

  /** Returns the ready vertices that we would propose, in their final order. */
  nextBatch(): Vertex[] {
    const ready = this.#readyVertices()

    // If not all of them fit, each author gets the same share, so that a flood does not push the
    // others back.
    const byAuthor = [...Map.groupBy(ready, ({ author }) => author).values()]
    const fairBatch = this.#fitBatch(byAuthor)
    if (fairBatch !== undefined) {
      return fairBatch
    }

    // Even one vertex per author has too many ancestors, so we take the oldest from one queue.
    return this.#fitBatch([ready]) ?? []
  }

  /** Returns the largest batch we find that takes the same number of vertices from each queue. */
  #fitBatch(queues: readonly Vertex[][]): Vertex[] | undefined {
    let perQueue = this.#ready.size

    while (perQueue > 0) {
      const selected = queues.flatMap((queue) => queue.slice(0, perQueue))
      const batch = this.#completeBatch(selected)
      if (batch !== undefined) {
        return batch
      }

      perQueue = Math.floor(SHARE_SHRINK_FACTOR * perQueue)
    }

    return undefined
  }

  /** Adds the ancestors of the selected vertices. Returns undefined if the batch is too large. */
  #completeBatch(selected: readonly Vertex[]): Vertex[] | undefined {
    const find = (id: string) => this.#pending.get(id)

    const selectedTips = findTips(selected)
    if (selectedTips.length > TIPS_MAX) {
      return undefined
    }

    const vertices = this.ancestry(selectedTips, find)
    if (vertices === undefined) {
      return undefined
    }

    // One of those tips may be an ancestor of another, through a vertex that we did not select. The
    // other members derive the order from the batch's real tips, so we do that too.
    return this.ancestry(findTips(vertices), find)
  }

  /**
   * Returns the tips and their unsettled ancestors in the final order, which is depth first with
   * parents before children. Returns undefined if `find` lacks one of them, or if they are too
   * large for a batch. If the tip C has the parents A and B, the order is B, A, C.
   */
  ancestry(tips: readonly string[], find: FindVertex): Vertex[] | undefined {
    const visited = new Map<string, Vertex>()
    const ordered = new Set<Vertex>()
    const stack = tips.toReversed()

    // When we first meet an id, we push it back with its parents on top. When it comes up again,
    // those parents are in `ordered`, so it can follow them. The set ignores any further repeats.
    for (let id = stack.pop(); id !== undefined; id = stack.pop()) {
      const revisited = visited.get(id)
      if (revisited !== undefined) {
        ordered.add(revisited)
        continue
      }

      if (this.isSettled(id)) {
        continue
      }

      const vertex = find(id)
      if (vertex === undefined || vertex.seen > this.#checkpointNumber) {
        return undefined
      }

      visited.set(id, vertex)
      stack.push(id, ...vertex.parents)
    }

    const vertices = [...ordered]
    return vertices.length > 0 && totalWeight(vertices) <= BATCH_BYTES_MAX ? vertices : undefined
  }

  #readyVertices(): Vertex[] {
    return [...this.#ready.keys()].map((id) => this.#pending.get(id) as Vertex)
  }

  /**
   * An expired parent does not hold up its children, so a hostile author cannot take honest
   * vertices down with its own.
   */
  #meetsReadyConditions({ seen, parents }: Vertex): boolean {
    return (
      seen <= this.#checkpointNumber &&
      parents.every((id) => this.#ready.has(id) || this.isSettled(id))
    )
  }
}
