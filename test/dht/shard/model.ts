// A reference model that represents all shards of a network as a single map. Tests compare the real
// shards with this model, so it shares no code with them.

import type {
  ClosestEntry,
  ProvidedKey,
  ProviderListHead,
  ShardAnswer,
  StoredRecord,
} from '../../../protocol/dht/types.ts'

interface ModelRecord {
  readonly record: StoredRecord
  readonly expiresAtMs: number
}

interface Provider {
  readonly head: ProviderListHead
  readonly expiresAtMs: number
}

const text = (bytes: Uint8Array) => String.fromCharCode(...bytes)
const HOUR_MS = 3_600_000
const TTL_HOURS_MAX = { value: 7 * 24, name: 48, announcement: 2, ipns: 48 }

/** Returns true if a refresh extends the lifetime enough to be written. */
function lastsLonger(nextMs: number, thereMs: number, nowMs: number): boolean {
  return nextMs > thereMs && thereMs - nowMs <= (nextMs - nowMs) / 4
}

/** Returns the bytes of a record between its timestamps and its signature. */
function recordContent({ bytes }: StoredRecord): string {
  return text(bytes.subarray(28, bytes.length - 3_309))
}

export class Model {
  readonly #accepted = new Map<string, ModelRecord>()
  readonly #providers = new Map<string, Map<string, Provider>>()

  get(key: Uint8Array, of: 'signed' | 'value', nowMs: number): ShardAnswer {
    for (const kind of of === 'value' ? ['value'] : ['announcement', 'name', 'ipns']) {
      const accepted = this.#live(kind + text(key), nowMs)
      if (accepted !== undefined) {
        return { kind: 'record', bytes: accepted.record.bytes, expiresAtMs: accepted.expiresAtMs }
      }
    }

    return { kind: 'nothing' }
  }

  put(record: StoredRecord, nowMs: number): ShardAnswer {
    const end = this.#endOf(record, nowMs)
    if (end <= nowMs) {
      return { kind: 'refused', reason: 'expired', retryAfterMs: 0 }
    }

    const place = record.kind + text(record.key)
    const existing = this.#live(place, nowMs)
    const verdict = existing === undefined ? 'write' : this.#compare(record, end, existing, nowMs)
    if (verdict === 'stale') {
      return { kind: 'refused', reason: 'stale', retryAfterMs: 0 }
    }

    if (verdict === 'leave' && existing !== undefined) {
      return { kind: 'stored', expiresAtMs: existing.expiresAtMs, isNew: false }
    }

    this.#accepted.set(place, { record, expiresAtMs: end })
    return { kind: 'stored', expiresAtMs: end, isNew: true }
  }

  provide(head: ProviderListHead, keys: readonly ProvidedKey[], nowMs: number): ShardAnswer {
    const end = Math.min(head.createdMs + head.ttlSeconds * 1_000, nowMs + 24 * HOUR_MS)
    if (end <= nowMs) {
      return { kind: 'refused', reason: 'expired', retryAfterMs: 0 }
    }

    let [isNew, accepted, first] = [false, 0, Number.POSITIVE_INFINITY]
    for (const { key } of keys) {
      const providers = this.#providersOf(key)
      const existing = providers.get(text(head.peer))
      const isThere = existing !== undefined && existing.expiresAtMs > nowMs
      if (isThere && existing.head.createdMs > head.createdMs) {
        continue
      }

      accepted++

      if (isThere && !lastsLonger(end, existing.expiresAtMs, nowMs)) {
        first = Math.min(first, existing.expiresAtMs)
        continue
      }

      providers.set(text(head.peer), { head, expiresAtMs: end })
      isNew = true
      first = Math.min(first, end)
    }

    if (accepted === 0) {
      return { kind: 'refused', reason: 'stale', retryAfterMs: 0 }
    }

    return { kind: 'stored', expiresAtMs: first, isNew, accepted }
  }

  /** Returns the providers of a key with their heads, sorted as text. */
  providers(key: Uint8Array, nowMs: number): string[] {
    const live = [...this.#providersOf(key)].filter(([, { expiresAtMs }]) => expiresAtMs > nowMs)
    return live
      .map(([peer, { head, expiresAtMs }]) => `${peer} ${text(head.bytes)} ${expiresAtMs}`)
      .sort()
  }

  closest(
    target: Uint8Array,
    hasPrefix: (key: Uint8Array) => boolean,
    nowMs: number,
  ): ClosestEntry[] {
    const live = [...this.#accepted.values()].filter(
      ({ record, expiresAtMs }) =>
        record.kind === 'announcement' && expiresAtMs > nowMs && hasPrefix(record.key),
    )
    const distance = (key: Uint8Array) =>
      [...key].map((byte, at) => String(byte ^ (target[at] ?? 0)).padStart(3, '0')).join()
    const keyed = live.map(({ record: { key, bytes } }) => ({ far: distance(key), key, bytes }))

    return keyed.sort((a, b) => (a.far < b.far ? -1 : 1)).map(({ key, bytes }) => ({ key, bytes }))
  }

  #providersOf(key: Uint8Array): Map<string, Provider> {
    const known = this.#providers.get(text(key)) ?? new Map<string, Provider>()
    this.#providers.set(text(key), known)
    return known
  }

  #live(place: string, nowMs: number): ModelRecord | undefined {
    const accepted = this.#accepted.get(place)
    return accepted !== undefined && accepted.expiresAtMs > nowMs ? accepted : undefined
  }

  #endOf(record: StoredRecord, nowMs: number): number {
    const most = nowMs + TTL_HOURS_MAX[record.kind] * HOUR_MS
    if (record.kind === 'ipns') {
      return Math.min(record.expiresAtMs, most)
    }

    const from = record.kind === 'value' ? nowMs : record.createdMs
    return Math.min(from + record.ttlSeconds * 1_000, most)
  }

  #compare(next: StoredRecord, end: number, { record, expiresAtMs }: ModelRecord, nowMs: number) {
    const refresh = lastsLonger(end, expiresAtMs, nowMs) ? 'write' : 'leave'
    if (next.kind === 'value' || record.kind === 'value') {
      return end - expiresAtMs >= (end - nowMs) * 0.01 ? 'write' : 'leave'
    }

    if (next.sequence !== record.sequence) {
      return next.sequence > record.sequence ? 'write' : 'stale'
    }

    const isSame = text(next.digest) === text(record.digest)
    const isGreater = text(next.digest) > text(record.digest)

    if (next.kind !== 'ipns') {
      if (recordContent(next) === recordContent(record)) {
        return refresh
      }

      return isGreater ? 'write' : 'stale'
    }

    if (isSame) {
      return 'leave'
    }

    if (end !== expiresAtMs) {
      return end > expiresAtMs ? refresh : 'stale'
    }

    return isGreater ? 'write' : 'stale'
  }
}
