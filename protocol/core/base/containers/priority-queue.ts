// A weighted fair queue with four priorities. When all are backlogged, they are by default served
// in the ratio 8 : 4 : 2 : 1, so a low priority is slow but never starved.

import { Queue } from './queue.ts'

export const PRIORITIES = ['critical', 'high', 'normal', 'low'] as const
/**
 * One of `critical`, `high`, `normal` and `low`. When messages queue up, each priority is served
 * twice as often as the next by default.
 */
export type Priority = (typeof PRIORITIES)[number]

const DEFAULT_RATIO = 2

/**
 * The default cost of serving one item of this priority (1, 2, 4 or 8), which is inversely
 * proportional to its share. The priority with the lowest total cost is served next.
 */
export function defaultPriorityCost(priority: Priority): number {
  return DEFAULT_RATIO ** PRIORITIES.indexOf(priority)
}

/** Each priority is served `priorityRatio` times as often as the next lower one. */
export interface PrioritySettings {
  readonly priorityRatio?: number
}

export class PriorityQueue<T extends { readonly priority: Priority }> {
  readonly #queues: Readonly<Record<Priority, Queue<T>>> = {
    critical: new Queue(),
    high: new Queue(),
    normal: new Queue(),
    low: new Queue(),
  }
  readonly #totalCost: Record<Priority, number> = { critical: 0, high: 0, normal: 0, low: 0 }
  /**
   * The total cost of the priority that was served last. When an idle priority becomes active, its
   * total is raised to this value, so that idling gives the priority no advantage.
   */
  #lastServedCost = 0
  readonly #settings: PrioritySettings | undefined

  /**
   * `settings` is read for each item, so a change also applies to items that are already waiting.
   */
  constructor(settings?: PrioritySettings) {
    this.#settings = settings
  }

  get length(): number {
    return PRIORITIES.reduce((sum, priority) => sum + this.#queues[priority].length, 0)
  }

  lengthOf(priority: Priority): number {
    return this.#queues[priority].length
  }

  push(item: T): void {
    const { priority } = item
    if (this.#queues[priority].length === 0) {
      this.#totalCost[priority] = Math.max(this.#totalCost[priority], this.#lastServedCost)
    }

    this.#queues[priority].push(item)
  }

  /**
   * Returns the item whose turn it is, without removing it. A priority whose first item is not ready
   * misses its turn, and cannot make up for that later.
   */
  first(isReady?: (item: T) => boolean): T | undefined {
    let first: T | undefined

    for (const priority of PRIORITIES) {
      const item = this.#queues[priority].at(0)
      const cost = this.#totalCost[priority]

      // A tie goes to the higher priority.
      if (item === undefined || isReady?.(item) === false) {
        this.#totalCost[priority] = Math.max(cost, this.#lastServedCost)
      } else if (first === undefined || cost < this.#totalCost[first.priority]) {
        first = item
      }
    }

    return first
  }

  /** Removes the item whose turn it is. */
  shift(): T | undefined {
    const item = this.first()
    if (item !== undefined) {
      this.remove(item)
      this.charge(item.priority, 1)
    }

    return item
  }

  /** Removes an item without using up a turn. */
  remove(item: T): void {
    const queue = this.#queues[item.priority]

    if (queue.at(0) === item) {
      queue.shift()
    } else {
      queue.retain((other) => other !== item)
    }
  }

  /** Accounts for serving this much of the first item, after which it may be another one's turn. */
  charge(priority: Priority, size: number): void {
    // Each step down in priority multiplies the cost by `ratio`.
    const ratio = this.#settings?.priorityRatio ?? DEFAULT_RATIO
    this.#lastServedCost = this.#totalCost[priority]
    this.#totalCost[priority] += size * ratio ** PRIORITIES.indexOf(priority)
  }

  /** Keeps only the items that pass the test, in their original order. */
  retain(keep: (item: T) => boolean): void {
    for (const priority of PRIORITIES) {
      this.#queues[priority].retain(keep)
    }
  }

  clear(): void {
    for (const priority of PRIORITIES) {
      this.#queues[priority].clear()
    }
  }

  /** Iterates from the highest priority to the lowest. */
  *[Symbol.iterator](): Iterator<T> {
    for (const priority of PRIORITIES) {
      yield* this.#queues[priority]
    }
  }
}
