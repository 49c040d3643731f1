// A Map with a maximum size, for tables whose keys come from the network.

/**
 * When the map is full, `set` evicts the entry that was set longest ago. Setting an existing key
 * makes it the newest entry, while `get` leaves the order alone. For an LRU cache, set the entry
 * again on each hit.
 */
export class BoundedMap<Key, Value> extends Map<Key, Value> {
  readonly #sizeMax: number
  readonly #onEvict: ((value: Value, key: Key) => void) | undefined

  constructor(sizeMax: number, onEvict?: (value: Value, key: Key) => void) {
    super()
    this.#sizeMax = sizeMax
    this.#onEvict = onEvict
  }

  override set(key: Key, value: Value): this {
    this.delete(key)
    super.set(key, value)

    if (this.size > this.#sizeMax) {
      const [oldestKey, oldestValue] = this.entries().next().value as [Key, Value]
      this.delete(oldestKey)
      this.#onEvict?.(oldestValue, oldestKey)
    }

    return this
  }
}
