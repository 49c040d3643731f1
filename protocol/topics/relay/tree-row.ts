// Decides when a topic's Durable Object writes the one row that it stores, which holds its place in
// the topic's tree of objects (tree.ts). Writes are billed, so a small change in the number of
// subscribers does not cause one. The relay machine (machine.ts) calls `update` after each input.

import { hasDrifted, type StoredTree } from './tree.ts'

/** Writes the object's row to storage, or deletes it if `stored` is undefined. */
export interface SaveTreeEffect {
  readonly kind: 'saveTree'
  readonly stored: StoredTree | undefined
}

export class TreeRow {
  /** Undefined if storage has no row. */
  #stored: StoredTree | undefined

  constructor(stored: StoredTree | undefined) {
    this.#stored = stored
  }

  /** Returns the effect that stores `current`, unless the stored row is close enough to it. */
  update(current: StoredTree | undefined): SaveTreeEffect | undefined {
    if (!isOutdated(this.#stored, current)) {
      return undefined
    }

    this.#stored = current
    return { kind: 'saveTree', stored: current }
  }
}

function isOutdated(stored: StoredTree | undefined, current: StoredTree | undefined): boolean {
  if (stored === undefined || current === undefined) {
    return stored !== current
  }

  const hasChildChanged = stored.children.some(([storedNode, storedSize]) => {
    const [, size] = current.children.find(([node]) => node === storedNode) ?? []
    return size === undefined || hasDrifted(size, storedSize)
  })

  return (
    stored.isActive !== current.isActive ||
    stored.children.length !== current.children.length ||
    hasChildChanged ||
    hasDrifted(current.outside, stored.outside) ||
    stored.regions.join() !== current.regions.join()
  )
}
