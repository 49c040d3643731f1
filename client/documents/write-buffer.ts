// Collects the changes to a stored document, and commits them to this device's storage together.
// Changes that fail to commit stay in the buffer, and go with the next commit.

import { SerialQueue } from '../../protocol/core/base/promises.ts'
import { oncePerMicrotask, type Storage } from '../core/index.ts'
import type { Changes } from '../core/internals.ts'

export interface WriteTarget {
  readonly storage: Storage
  /** Deletes data that can be downloaded again. Resolves to true if it has deleted anything. */
  freeStorage(): Promise<boolean>
}

export class WriteBuffer {
  readonly #target: WriteTarget
  /** The new value of each key. Undefined deletes the key. */
  readonly #changes = new Map<string, Uint8Array | undefined>()
  readonly #commits = new SerialQueue()
  readonly #commitSoon = oncePerMicrotask(() => void this.commit())
  #onCommit: (() => void) | undefined
  #failure: Error | undefined
  #isFrozen = false

  constructor(target: WriteTarget) {
    this.#target = target
  }

  get storage(): Storage {
    return this.#target.storage
  }

  get isEmpty(): boolean {
    return this.#changes.size === 0
  }

  get isFrozen(): boolean {
    return this.#isFrozen
  }

  /** Why the last commit has failed, if it has. */
  get failure(): Error | undefined {
    return this.#failure
  }

  /** Sets the one listener that is called after each attempt to commit, even a failed one. */
  setCommitListener(listener: () => void): void {
    this.#onCommit = listener
  }

  /** Buffers a change, and commits it in a microtask. An undefined value deletes the key. */
  set(key: string, value: Uint8Array | undefined): void {
    if (!this.#isFrozen) {
      this.#changes.set(key, value)
      this.#commitSoon()
    }
  }

  /** Writes the buffered changes. It never rejects, so read `failure` afterwards. */
  commit(): Promise<void> {
    return this.#commits.run(async () => {
      if (this.isEmpty) {
        return
      }

      const changes = new Map(this.#changes)

      try {
        await this.#write(changes)

        // A key that has changed again during the commit stays for the next one.
        for (const [key, value] of changes) {
          if (this.#changes.get(key) === value) {
            this.#changes.delete(key)
          }
        }

        this.#failure = undefined
      } catch (error) {
        this.#failure = error as Error
      }

      this.#onCommit?.()
    })
  }

  /**
   * Accepts no more changes. Those already buffered get one last commit, unless their keys start
   * with `droppedPrefix`.
   */
  async freeze(droppedPrefix: string): Promise<void> {
    this.#isFrozen = true

    for (const key of this.#changes.keys()) {
      if (key.startsWith(droppedPrefix)) {
        this.#changes.delete(key)
      }
    }

    await this.commit()
    this.#changes.clear()
  }

  /** If the disk may be full, this frees some space and tries once more. */
  async #write(changes: Changes): Promise<void> {
    const { storage, freeStorage } = this.#target

    await storage.commit(changes).catch(async (error) => {
      if (!mayBeFull(error) || !(await freeStorage())) {
        throw error
      }

      await storage.commit(changes)
    })
  }
}

/**
 * True if a failed commit may be due to a full disk. Freeing storage deletes the user's offline
 * copies, so we rule that out where we can. Browsers have a standard error for it, but other kinds
 * of storage do not, so any of their errors may be one.
 */
function mayBeFull({ cause }: Error): boolean {
  return cause instanceof DOMException ? cause.name === 'QuotaExceededError' : true
}
