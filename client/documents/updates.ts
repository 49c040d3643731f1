// Applies and merges Yjs updates. A malicious writer can make an update that decodes, but that
// damages the Y.Doc to which it is applied. We call such an update *harmful*. It either keeps its
// transaction from finishing, or deletes types that are nested too deeply. An update that Yjs
// merely rejects does no harm, and is skipped.

import * as Y from 'yjs'
import { firstIndex } from '../../protocol/core/base/binary-search.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'

/**
 * An update that deletes types nested deeper than this is harmful. Yjs deletes recursively, and
 * JavaScript engines overflow their stack at about 5,000 levels.
 */
const DELETED_DEPTH_MAX = 1_000
/** The most updates that go into one call of `Y.mergeUpdates`. */
const MERGED_AT_ONCE_MAX = 32

/** Yjs keeps one list of operations for each client that has edited the document. */
export function hasContent(doc: Y.Doc): boolean {
  return doc.store.clients.size > 0
}

/**
 * Applies updates in one transaction, skipping those that Yjs rejects. Throws if an observer throws
 * or the transaction cannot finish.
 */
export function applyUpdates(doc: Y.Doc, updates: readonly Uint8Array[], origin?: unknown): void {
  const apply = () => {
    for (const update of updates) {
      unlessThrown(() => Y.applyUpdate(doc, update))
      retryHeldBackEditsSooner(doc)
    }
  }

  const isLocalEdit = false
  Y.transact(doc, apply, origin, isLocalEdit)
}

/**
 * Yjs holds back edits whose dependencies are missing, and tries them again once their authors have
 * passed certain clocks. It can choose a clock that is too high. If A depends on B1 and arrives
 * together with B3, both wait for B2. Should B2 in turn depend on A, they wait for ever.
 *
 * We lower these clocks, so that Yjs tries again after any further edit of those authors.
 */
function retryHeldBackEditsSooner({ store }: Y.Doc): void {
  const awaitedClocks = store.pendingStructs?.missing
  if (awaitedClocks === undefined) {
    return
  }

  // A clock may be lower already, if an update has thrown before Yjs got to trying again.
  for (const [author, clock] of awaitedClocks) {
    awaitedClocks.set(author, Math.min(clock, Y.getState(store, author)))
  }
}

/**
 * Merges a log into one update with the same content, by way of a scratch Y.Doc. Returns undefined
 * if one of the updates is harmful.
 */
export function mergeLog(updates: readonly Uint8Array[]): Uint8Array | undefined {
  const doc = new Y.Doc({ guid: '' })
  return tryUpdates(doc, updates) ? unlessThrown(() => Y.encodeStateAsUpdate(doc)) : undefined
}

/** Tries the updates on a scratch Y.Doc, and returns true if one of them is harmful. */
export function wouldDamageDoc(updates: readonly Uint8Array[]): boolean {
  return mergeLog(updates) === undefined
}

/** Returns false if an update is harmful. The caller must then throw `scratchDoc` away. */
export function tryUpdates(scratchDoc: Y.Doc, updates: readonly Uint8Array[]): boolean {
  let isTooDeep = false

  // Yjs collects the deleted items right after this event, and their depth is then lost.
  const checkDepth = () => {
    const structLists = [...scratchDoc.store.clients.values()]
    isTooDeep ||= structLists.some((structs) => structs.some(isDeepDeletion))
  }

  scratchDoc.on('afterTransaction', checkDepth)

  try {
    applyUpdates(scratchDoc, updates)
    return !isTooDeep
  } catch {
    return false // The transaction could not finish.
  } finally {
    scratchDoc.off('afterTransaction', checkDepth)
  }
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

/** Tells what a transaction has changed. Call it before Yjs collects the deleted content. */
export function classifyChange(
  transaction: Y.Transaction,
): 'nothing' | 'deleted-formatting' | 'content' {
  const { beforeState, afterState, deleteSet } = transaction
  const hasInsertions = [...afterState].some(([client, clock]) => beforeState.get(client) !== clock)
  if (hasInsertions) {
    return 'content'
  }

  if (deleteSet.clients.size === 0) {
    return 'nothing'
  }

  let hasDeletedContent = false
  Y.iterateDeletedStructs(transaction, deleteSet, (struct) => {
    hasDeletedContent ||= !isFormatMark(struct)
  })

  return hasDeletedContent ? 'content' : 'deleted-formatting'
}

/** A mark such as "bold starts here" does not count towards the length of its text. */
function isFormatMark(struct: Y.Item | Y.GC): boolean {
  return struct instanceof Y.Item && !struct.countable
}

/** Finds the updates that damage a Y.Doc when applied after the harmless updates before them. */
export function findHarmfulUpdates(updates: readonly Uint8Array[]): Uint8Array[] {
  const remaining = [...updates]
  const harmful: Uint8Array[] = []
  const failsUpTo = (last: number) => wouldDamageDoc(remaining.slice(0, last + 1))

  // A binary search finds the first update at which merging fails. We drop it, and try again.
  while (remaining.length > 0 && wouldDamageDoc(remaining)) {
    // We know that it fails at the last index, which is the result if no earlier one does.
    const lastIndex = remaining.length - 1
    const index = firstIndex(lastIndex, failsUpTo)
    harmful.push(...remaining.splice(index, 1))
  }

  return harmful
}

export function withoutHarmful(updates: readonly Uint8Array[]): Uint8Array[] {
  const harmful = findHarmfulUpdates(updates)
  return updates.filter((update) => !harmful.includes(update))
}

/**
 * Merges updates without checking whether they are harmful. It works recursively, because a single
 * `Y.mergeUpdates` call is quadratic in the number of updates.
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
