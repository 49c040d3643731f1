// Holds the pending vertices of a DAG, and knows which vertices are no longer pending.
//
// A vertex is *settled* if it is final or has expired, and *ready* if each of its parents is settled or ready. An expired parent does not
// hold up its children, so a hostile author cannot take honest vertices down with its own.

import { isExpired } from './batch.ts'
import type { Checkpoint, Vertex } from './crypto/wire.ts'
import { BATCH_BYTES_MAX, PARENTS_MAX, TIPS_MAX } from './limits.ts'

interface Entry {
  readonly vertex: Vertex
  /** The time and the checkpoint at which the vertex became ready. */
  readonly atMs: number
  readonly number: number
}

export class Pool {
  /** In the order in which they became ready, so parents come before their children. */
  readonly ready = new Map<string, Entry>()
  readonly waiting = new Map<string, Vertex>()
  readonly #tips = new Set<string>()
  readonly #bytes = new Map<string, number>()
  /** Each waiting vertex is either unchecked, or listed under a parent that it lacks. */
  #unchecked: Vertex[] = []
  readonly #blocked = new Map<string, Set<Vertex>>()
  #recent = new Set<string>()
  #number = 0

  isSettled(id: string): boolean {
    return this.#recent.has(id) || isExpired(id, this.#number)
  }

  get(id: string): Vertex | undefined {
    return this.ready.get(id)?.vertex ?? this.waiting.get(id)
  }

  bytesOf(author: string): number {
    return this.#bytes.get(author) ?? 0
  }

  add(vertex: Vertex): void {
    this.waiting.set(vertex.id, vertex)
    this.#unchecked.push(vertex)
    this.#bytes.set(vertex.author, this.bytesOf(vertex.author) + vertex.bytes.length)
  }

  /** Returns the waiting vertices that have become ready. */
  promote(nowMs: number): Vertex[] {
    const promoted: Vertex[] = []
    for (const vertex of this.#unchecked) {
      const missing = this.#missingFor(vertex)
      if (missing !== undefined) {
        this.#blocked.set(missing, (this.#blocked.get(missing) ?? new Set()).add(vertex))
        continue
      }
      this.waiting.delete(vertex.id)
      this.#addReady({ vertex, atMs: nowMs, number: this.#number })
      promoted.push(vertex)
      this.#unchecked.push(...(this.#blocked.get(vertex.id) ?? []))
      this.#blocked.delete(vertex.id)
    }
    this.#unchecked = []
    return promoted
  }

  /** Forgets settled vertices. It also forgets those of former members and their descendants, because nobody would vote for them. */
  prune({ number, recent }: Checkpoint, members: readonly string[]): void {
    const [ready, waiting] = [[...this.ready.values()], [...this.waiting.values()]]
    const isKept = ({ id, author }: Vertex) => !this.isSettled(id) && members.includes(author)
    this.#number = number
    this.#recent = new Set(recent)
    for (const each of [this.ready, this.waiting, this.#blocked, this.#tips, this.#bytes]) each.clear()
    for (const entry of ready) {
      if (!isKept(entry.vertex) || this.#missingFor(entry.vertex) !== undefined) continue
      this.add(entry.vertex)
      this.#addReady(entry)
    }
    this.waiting.clear()
    this.#unchecked = []
    for (const vertex of waiting) if (isKept(vertex)) this.add(vertex)
  }

  /** Returns the parents for a new vertex: our previous one, which keeps our vertices in order, and the newest tips. */
  parentsAfter(previous = ''): string[] {
    const own = this.ready.has(previous) ? [previous] : []
    const tips = this.#tips.size > 0 ? [...this.#tips] : [...this.#recent].slice(-1)
    return [...new Set([...own, ...tips.reverse()])].slice(0, PARENTS_MAX)
  }

  /** Returns the oldest ready vertices that fit into one decision. */
  oldest(): Entry[] {
    const entries: Entry[] = []
    const tips = new Set<string>()
    let bytes = 0
    for (const entry of this.ready.values()) {
      for (const parent of entry.vertex.parents) tips.delete(parent)
      bytes += entry.vertex.bytes.length
      if (tips.add(entry.vertex.id).size > TIPS_MAX || bytes > BATCH_BYTES_MAX) break
      entries.push(entry)
    }
    return entries
  }

  /**
   * Returns the tips and their unsettled ancestors, with parents before children. Returns undefined if `find` lacks one of them, or if they
   * are too large for a decision.
   */
  ancestry(tips: readonly string[], find: (id: string) => Vertex | undefined): Vertex[] | undefined {
    const [entered, done] = [new Map<string, Vertex>(), new Set<Vertex>()]
    const stack = [...tips]
    let bytes = 0
    for (let id = stack.pop(); id !== undefined; id = stack.pop()) {
      const known = entered.get(id)
      if (known !== undefined) done.add(known)
      if (known !== undefined || this.isSettled(id)) continue
      const vertex = find(id)
      bytes += vertex?.bytes.length ?? 0
      if (vertex === undefined || vertex.seen > this.#number || bytes > BATCH_BYTES_MAX) return undefined
      entered.set(id, vertex)
      stack.push(id, ...vertex.parents)
    }
    return [...done]
  }

  /** Returns the parent that the vertex is waiting for, or its own id if it is waiting for a later checkpoint. */
  #missingFor({ id, seen, parents }: Vertex): string | undefined {
    return seen > this.#number
      ? id
      : parents.find((parent) => !this.ready.has(parent) && !this.isSettled(parent))
  }

  #addReady(entry: Entry): void {
    this.ready.set(entry.vertex.id, entry)
    for (const parent of entry.vertex.parents) this.#tips.delete(parent)
    this.#tips.add(entry.vertex.id)
  }
}
