// Caches recently read records, so that popular ones are not read from their shard each time. Values never change.
// A signed record may be some seconds old, and readers see its sequence number.

import { VALUE_TAG } from './records/value.ts'
import { keyText } from './shard-name.ts'
import type { DhtAnswer, Key } from './types.ts'

export type CacheableRecord = Extract<DhtAnswer, { kind: 'record' }>

/** Returns the cache key of a request. It contains `of`, because a value and a name may have the same DHT key. */
export function nameOfGet(
  network: string,
  { key, of }: { readonly key: Key; readonly of?: 'signed' | 'value' | undefined },
): string {
  return `${network}/${of ?? ''}/${keyText(key)}`
}

/** Returns all cache keys of a DHT key. */
export function namesOfGets(network: string, key: Key): readonly string[] {
  return LOOKED.map((of) => nameOfGet(network, { key, of }))
}

const LOOKED = [undefined, 'signed', 'value'] as const

interface Entry {
  readonly record: CacheableRecord
  readonly freshUntilMs: number
}

export class RecordCache {
  readonly #bytesMax: number
  readonly #freshMs: number
  /** The least recently used entry first. */
  readonly #entries = new Map<string, Entry>()
  #bytes = 0
  #last: Entry | undefined

  /** `freshMs`: how long signed records stay in the cache. */
  constructor(bytesMax: number, freshMs: number) {
    this.#bytesMax = bytesMax
    this.#freshMs = freshMs
  }

  /** `name`: the result of `nameOfGet()`. */
  get(name: string, nowMs: number): CacheableRecord | undefined {
    const entry = this.#entries.get(name)
    if (entry === undefined) return undefined
    if (nowMs >= entry.freshUntilMs) {
      this.#drop(name)
      return undefined
    }
    // The entry that was read last is in its place already. For popular records, moving it would cost as much as the lookup.
    if (this.#last !== entry) {
      this.#entries.delete(name)
      this.#entries.set(name, entry)
      this.#last = entry
    }
    return entry.record
  }

  keep(name: string, record: CacheableRecord, nowMs: number): void {
    this.#drop(name)
    const isValue = record.bytes[0] === VALUE_TAG
    const freshUntilMs = isValue ? record.expiresAtMs : Math.min(record.expiresAtMs, nowMs + this.#freshMs)
    this.#keep(name, { record, freshUntilMs })
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= this.#bytesMax) return
      this.#drop(oldest)
    }
  }

  /** Removes all records of a key, because a newer one may have been stored. */
  forget(network: string, key: Key): void {
    for (const name of namesOfGets(network, key)) this.#drop(name)
  }

  #drop(name: string): void {
    const entry = this.#entries.get(name)
    if (entry === undefined) return
    this.#entries.delete(name)
    this.#bytes -= sizeOf(name, entry)
  }

  #keep(name: string, entry: Entry): void {
    this.#entries.set(name, entry)
    this.#last = entry
    this.#bytes += sizeOf(name, entry)
  }
}

/** Approximate memory of an entry, without its name and record. */
const ENTRY_BYTES = 128

function sizeOf(name: string, { record }: Entry): number {
  return ENTRY_BYTES + name.length + record.bytes.length
}
