// Applies and merges Yjs updates, and tracks which insertions and deletions they contain.

import * as Y from 'yjs'
import { firstIndex } from '../../protocol/core/base/binary-search.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'

/**
 * An entry that deletes types nested deeper than this is treated as empty. Yjs deletes recursively,
 * and JavaScript engines overflow their stack at about 5,000 levels.
 */
const DELETED_DEPTH_MAX = 1_000

/**
 * Applies updates in one transaction, skipping those that Yjs rejects. Throws if an observer throws
 * or the transaction cannot finish.
 */
export function applyUpdates(doc: Y.Doc, updates: readonly Uint8Array[], origin?: unknown): void {
  const apply = () => {
    for (const update of updates) {
      unlessThrown(() => Y.applyUpdate(doc, update))
    }
  }

  Y.transact(doc, apply, origin, false)
}

/**
 * Merges a log into the content of a checkpoint, or returns undefined if the updates would damage a
 * Y.Doc.
 */
export function mergeLog(updates: readonly Uint8Array[]): Uint8Array | undefined {
  const doc = new Y.Doc({ guid: '' })
  return tryUpdates(doc, updates) ? unlessThrown(() => Y.encodeStateAsUpdate(doc)) : undefined
}

/** Applies updates to a new Y.Doc. Returns false if one is harmful, which spoils that Y.Doc. */
export function tryUpdates(doc: Y.Doc, updates: readonly Uint8Array[]): boolean {
  let isTooDeep = false
  const checkDepth = () => {
    isTooDeep = [...doc.store.clients.values()].some((structs) => structs.some(isDeepDeletion))
  }

  doc.on('afterTransaction', checkDepth)
  const isHarmless = unlessThrown(() => {
    applyUpdates(doc, updates)
    return !isTooDeep
  })
  doc.off('afterTransaction', checkDepth)

  return isHarmless ?? false
}

function isDeepDeletion(struct: Y.Item | Y.GC): boolean {
  let depth = 0
  if (struct.deleted) {
    for (let item = struct as Y.Item | null; item; item = (item.parent as Y.Map<unknown>)?._item) {
      depth++
    }
  }

  return depth > DELETED_DEPTH_MAX
}

/**
 * Returns true if a transaction has done nothing but delete formatting marks. Call it before Yjs
 * collects the deleted content.
 */
export function isFormatCleanup(transaction: Y.Transaction): boolean {
  const { beforeState, afterState, deleteSet } = transaction
  let isCleanup = [...afterState].every(([client, clock]) => beforeState.get(client) === clock)
  Y.iterateDeletedStructs(transaction, deleteSet, (struct) => {
    isCleanup &&= struct instanceof Y.Item && !struct.countable
  })

  return isCleanup
}

/** Finds the updates that damage a Y.Doc when applied after the harmless updates before them. */
export function harmfulUpdates(updates: readonly Uint8Array[]): Uint8Array[] {
  const rest = [...updates]
  const harmful: Uint8Array[] = []
  const isHarmedAt = (last: number) => !mergeLog(rest.slice(0, last + 1))

  while (rest.length > 0 && !mergeLog(rest)) {
    harmful.push(...rest.splice(firstIndex(rest.length - 1, isHarmedAt), 1))
  }

  return harmful
}

export function withoutHarmful(updates: readonly Uint8Array[]): Uint8Array[] {
  const harmful = harmfulUpdates(updates)
  return updates.filter((update) => !harmful.includes(update))
}

/**
 * Merges recursively, because a single `Y.mergeUpdates` call is quadratic in the number of updates.
 */
export function mergeInHalves(updates: Uint8Array[]): Uint8Array {
  if (updates.length <= 32) {
    return Y.mergeUpdates(updates)
  }

  const half = updates.length >> 1
  return Y.mergeUpdates([mergeInHalves(updates.slice(0, half)), mergeInHalves(updates.slice(half))])
}

/**
 * Returns undefined if Yjs cannot decode the update, or if it has an empty struct, which would
 * damage a Y.Doc.
 */
export function decodeUpdate(update: Uint8Array): ReturnType<typeof Y.decodeUpdate> | undefined {
  const decoded = unlessThrown(() => Y.decodeUpdate(update))
  return decoded?.structs.every(({ length }) => length > 0) ? decoded : undefined
}

/** Sorted ranges that neither overlap nor touch. */
type Ranges = [from: number, to: number][]

/**
 * The ranges of Yjs clocks that a set of updates inserts and deletes. Used to check whether one set
 * contains another.
 */
export class Coverage {
  /** Ranges by Yjs client id. A client's deletions are stored under `-id - 1`. */
  readonly #ranges = new Map<number, Ranges>()

  /** Returns undefined if the update is malformed. */
  static of(update: Uint8Array): Coverage | undefined {
    const decoded = decodeUpdate(update)
    if (decoded === undefined) {
      return undefined
    }

    const coverage = new Coverage()
    for (const struct of decoded.structs) {
      if (!(struct instanceof Y.Skip)) {
        coverage.#add(struct.id.client, struct.id.clock, struct.length)
      }
    }

    for (const [client, ranges] of decoded.ds.clients) {
      for (const { clock, len } of ranges) {
        coverage.#add(-client - 1, clock, len)
      }
    }

    return coverage
  }

  /** A Yjs state vector that covers each client's insertions up to the first gap. */
  get stateVector(): Uint8Array {
    const clocks = new Map<number, number>()
    for (const [client, [first]] of this.#ranges) {
      if (client >= 0 && first?.[0] === 0) {
        clocks.set(client, first[1])
      }
    }

    return Y.encodeStateVector(clocks)
  }

  add(other: Coverage | undefined): this {
    for (const [client, ranges] of other ? other.#ranges : []) {
      for (const [from, to] of ranges) {
        this.#add(client, from, to - from)
      }
    }

    return this
  }

  contains(other: Coverage): boolean {
    return [...other.#ranges].every(([client, ranges]) => {
      const own = this.#ranges.get(client) ?? []
      return ranges.every(
        ([from, to]) => (own[firstReaching(own, to)]?.[0] ?? Number.POSITIVE_INFINITY) <= from,
      )
    })
  }

  #add(client: number, from: number, length: number): void {
    if (length <= 0) {
      return
    }

    // Most clients keep a single range, and an array that starts empty would reserve room for 17.
    const ranges = this.#ranges.get(client)
    if (ranges === undefined) {
      this.#ranges.set(client, [[from, from + length]])
      return
    }

    const first = firstReaching(ranges, from)
    const merged: Ranges[number] = [from, from + length]
    let end = first
    for (let next = ranges[end]; next !== undefined && next[0] <= merged[1]; next = ranges[++end]) {
      merged[0] = Math.min(merged[0], next[0])
      merged[1] = Math.max(merged[1], next[1])
    }

    ranges.splice(first, end - first, merged)
  }
}

/** Returns the index of the first range that ends at this clock or later. */
function firstReaching(ranges: Ranges, clock: number): number {
  return firstIndex(ranges.length, (index) => (ranges[index]?.[1] ?? 0) >= clock)
}
