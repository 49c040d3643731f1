// A FIFO queue with constant-time operations. `Array.shift` moves all remaining items, which is
// slow with thousands of queued messages.

/**
 * The array is compacted once at least this many items have been removed, and the removed items
 * make up half of it.
 */
const COMPACT_AFTER_REMOVALS = 256

export class Queue<T> {
  #items: (T | undefined)[] = []
  /** The index of the first item. The slots before it are empty. */
  #head = 0

  get length(): number {
    return this.#items.length - this.#head
  }

  at(index: number): T | undefined {
    return this.#items[this.#head + index]
  }

  push(item: T): void {
    this.#items.push(item)
  }

  shift(): T | undefined {
    if (this.length === 0) {
      return undefined
    }

    const item = this.#items[this.#head]
    this.#items[this.#head] = undefined
    this.#head++

    const isHalfEmpty = this.#head * 2 >= this.#items.length
    if (this.#head >= COMPACT_AFTER_REMOVALS && isHalfEmpty) {
      this.#items = this.#items.slice(this.#head)
      this.#head = 0
    }

    return item
  }

  /** Keeps only the items that pass the test, in their original order. */
  retain(keep: (item: T) => boolean): void {
    this.#items = [...this].filter(keep)
    this.#head = 0
  }

  clear(): void {
    this.#items = []
    this.#head = 0
  }

  *[Symbol.iterator](): Iterator<T> {
    for (let i = this.#head; i < this.#items.length; i++) {
      yield this.#items[i] as T
    }
  }
}
