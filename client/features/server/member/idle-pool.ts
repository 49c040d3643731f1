// Shares open resources, such as rooms, between the concurrent jobs of the backend's Durable
// Object, and closes each soon after its last use. Keeping them open would be costly: an object
// with an open socket is billed, and the backend would remain a member of the room.

interface PoolEntry<Resource> {
  readonly opening: Promise<Resource>
  useCount: number
  timer?: ReturnType<typeof setTimeout>
}

export interface PoolOptions<Resource> {
  /** How long an unused resource stays open for the next job. */
  readonly idleMs: number
  open(key: string): Promise<Resource>
  /** False for a resource that has ended by itself, and has to be opened again. */
  isUsable(resource: Resource): boolean
  close(resource: Resource): Promise<void>
  onCloseError(error: unknown): void
}

export class IdlePool<Resource> {
  readonly #options: PoolOptions<Resource>
  readonly #entries = new Map<string, PoolEntry<Resource>>()
  /** The resources that are still closing, which their successors wait for. */
  readonly #closing = new Map<string, Promise<void>>()

  constructor(options: PoolOptions<Resource>) {
    this.#options = options
  }

  /** Runs the work with the resource of this key, which is opened if necessary. */
  async use<Result>(key: string, work: (resource: Resource) => Promise<Result>): Promise<Result> {
    let entry = this.#acquire(key)
    try {
      const resource = await entry.opening

      // The resource has ended by itself, so we replace it, but only once.
      if (!this.#options.isUsable(resource)) {
        this.#close(key, entry)
        entry = this.#acquire(key)
      }

      return await work(await entry.opening)
    } finally {
      this.#release(key, entry)
    }
  }

  /** Closes everything without waiting for it to become idle. */
  async closeAll(): Promise<void> {
    for (const [key, entry] of this.#entries) {
      this.#close(key, entry)
    }

    await Promise.all(this.#closing.values())
  }

  #acquire(key: string): PoolEntry<Resource> {
    const entry = this.#entries.get(key) ?? this.#addEntry(key)
    entry.useCount++
    clearTimeout(entry.timer)

    return entry
  }

  #addEntry(key: string): PoolEntry<Resource> {
    const entry = { opening: this.#open(key), useCount: 0 }
    this.#entries.set(key, entry)

    // The jobs that wait for it get the error, and the next job tries again.
    entry.opening.catch(() => {
      if (this.#entries.get(key) === entry) {
        this.#entries.delete(key)
      }
    })

    return entry
  }

  /** A resource is never open twice, so this waits for its predecessor to close. */
  async #open(key: string): Promise<Resource> {
    await this.#closing.get(key)
    return this.#options.open(key)
  }

  #release(key: string, entry: PoolEntry<Resource>): void {
    entry.useCount--
    if (entry.useCount === 0 && this.#entries.get(key) === entry) {
      entry.timer = setTimeout(() => this.#close(key, entry), this.#options.idleMs)
    }
  }

  #close(key: string, entry: PoolEntry<Resource>): void {
    // Another job has already closed or replaced it.
    if (this.#entries.get(key) !== entry) {
      return
    }

    this.#entries.delete(key)
    clearTimeout(entry.timer)

    // If it fails to open, there is nothing to close, and its jobs get that error.
    const closing: Promise<void> = entry.opening
      .then(this.#options.close, () => {})
      .catch(this.#options.onCloseError)
      .finally(() => {
        if (this.#closing.get(key) === closing) {
          this.#closing.delete(key)
        }
      })

    this.#closing.set(key, closing)
  }
}
