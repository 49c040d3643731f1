// Applies and merges Yjs updates. A malicious writer can make an update that decodes, but that
// damages the Y.Doc to which it is applied. We call such an update *harmful*.

import * as Y from 'yjs'
import { firstIndex } from '../../protocol/core/base/binary-search.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'

/**
 * An entry that deletes types nested deeper than this is treated as empty. Yjs deletes recursively,
 * and JavaScript engines overflow their stack at about 5,000 levels.
 */
const DELETED_DEPTH_MAX = 1_000
/** The most updates that go into one call of `Y.mergeUpdates`. */
const MERGED_AT_ONCE_MAX = 32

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
 * Merges a log into one update with the same content, or returns undefined if the updates would
 * damage a Y.Doc.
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

/** True for a deleted item that is nested so deeply that deleting it could overflow the stack. */
function isDeepDeletion(struct: Y.Item | Y.GC): boolean {
  if (!struct.deleted) {
    return false
  }

  let depth = 0
  let item = struct as Y.Item | null | undefined
  while (item) {
    depth++
    item = (item.parent as Y.Map<unknown> | null)?._item
  }

  return depth > DELETED_DEPTH_MAX
}

/**
 * Returns true if a transaction has done nothing but delete formatting marks. Call it before Yjs
 * collects the deleted content.
 */
export function isFormatCleanup(transaction: Y.Transaction): boolean {
  const { beforeState, afterState, deleteSet } = transaction
  const hasNoInsertions = [...afterState].every(
    ([client, clock]) => beforeState.get(client) === clock,
  )

  let isCleanup = hasNoInsertions
  Y.iterateDeletedStructs(transaction, deleteSet, (struct) => {
    isCleanup &&= struct instanceof Y.Item && !struct.countable
  })

  return isCleanup
}

/** Finds the updates that damage a Y.Doc when applied after the harmless updates before them. */
export function findHarmfulUpdates(updates: readonly Uint8Array[]): Uint8Array[] {
  const remaining = [...updates]
  const harmful: Uint8Array[] = []
  const failsUpTo = (last: number) => !mergeLog(remaining.slice(0, last + 1))

  // A binary search finds the first update at which merging fails. We drop it, and try again.
  while (remaining.length > 0 && !mergeLog(remaining)) {
    const index = firstIndex(remaining.length - 1, failsUpTo)
    harmful.push(...remaining.splice(index, 1))
  }

  return harmful
}

export function withoutHarmful(updates: readonly Uint8Array[]): Uint8Array[] {
  const harmful = findHarmfulUpdates(updates)
  return updates.filter((update) => !harmful.includes(update))
}

/**
 * Merges recursively, because a single `Y.mergeUpdates` call is quadratic in the number of updates.
 */
export function mergeInHalves(updates: Uint8Array[]): Uint8Array {
  if (updates.length <= MERGED_AT_ONCE_MAX) {
    return Y.mergeUpdates(updates)
  }

  const half = Math.floor(updates.length / 2)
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
