// The peers that can run the tasks of one call of `compute.map`. They include ourselves if we have
// a worker, which is a Web Worker or a thread.

import type { Task } from './task.ts'

/** Once a peer has missed three heartbeats, its tasks are also assigned to other peers. */
export const SUSPECTED_AFTER_MS = 6_000
/** A peer that has sent nothing for this long is assigned no more tasks until it responds. */
export const FAILED_AFTER_MS = 10_000

export interface JobPeer {
  readonly id: string
  readonly workerCount: number
  /** The tasks that the peer is working on, or has queued. */
  readonly tasks: Set<Task>
}

export class JobPeers {
  readonly #peers = new Map<string, JobPeer>()
  readonly #lastSeenAtMs = new Map<string, number>()
  readonly #excludedIds = new Set<string>()

  get all(): JobPeer[] {
    return [...this.#peers.values()]
  }

  get size(): number {
    return this.#peers.size
  }

  get(id: string): JobPeer | undefined {
    return this.#peers.get(id)
  }

  has(id: string): boolean {
    return this.#peers.has(id)
  }

  /** Returns how long ago we last heard from the peer. */
  silenceMs(id: string, nowMs: number): number {
    return nowMs - (this.#lastSeenAtMs.get(id) ?? 0)
  }

  markSeen({ id }: JobPeer, nowMs: number): void {
    this.#lastSeenAtMs.set(id, nowMs)
  }

  /** Records in both the peer and the task that the peer is working on it. */
  assign(peer: JobPeer, task: Task, nowMs: number): void {
    // An idle peer sends no heartbeats, so its silence counts only from now on.
    if (peer.tasks.size === 0) {
      this.markSeen(peer, nowMs)
    }

    peer.tasks.add(task)
    task.assignees.set(peer.id, nowMs)
  }

  unassign(peer: JobPeer, task: Task): void {
    peer.tasks.delete(task)
    task.assignees.delete(peer.id)
  }

  /** Takes the number of workers of each peer that is present now. */
  update(workerCounts: ReadonlyMap<string, number>, nowMs: number): void {
    for (const id of this.#peers.keys()) {
      if (!workerCounts.has(id)) {
        this.#remove(id)
      }
    }

    for (const [id, workerCount] of workerCounts) {
      if (workerCount > 0 && !this.#peers.has(id) && !this.#excludedIds.has(id)) {
        this.#peers.set(id, { id, workerCount, tasks: new Set() })
        this.#lastSeenAtMs.set(id, nowMs)
      }
    }
  }

  /** Removes a peer for good, even though it is still present. */
  exclude(id: string): void {
    this.#excludedIds.add(id)
    this.#remove(id)
  }

  #remove(id: string): void {
    for (const task of this.#peers.get(id)?.tasks ?? []) {
      task.assignees.delete(id)
    }

    this.#peers.delete(id)
    this.#lastSeenAtMs.delete(id)
  }
}
