// All that Waypost asks of Yjs. No other module imports it, so a new major version concerns only
// this file, and the views that hand its types to the application.
//
// A malicious writer can make an update that decodes, but that damages the Y.Doc to which it is
// applied. Such a *harmful* update either keeps its transaction from finishing, or deletes types
// that are nested too deeply. An update that Yjs merely rejects does no harm, and is skipped.

import * as Y from 'yjs'
import { firstIndex } from '../../../protocol/core/base/containers/collections.ts'
import { unlessThrown } from '../../../protocol/core/base/formats/parsing.ts'

export type { Map as YMap, RelativePosition, Text as YText } from 'yjs'
export {
  applyUpdate as applyAsEdit,
  createAbsolutePositionFromRelativePosition,
  createRelativePositionFromJSON,
  createRelativePositionFromTypeIndex,
  Doc,
  decodeStateVector,
  encodeStateAsUpdate,
  encodeStateVector,
  relativePositionToJSON,
} from 'yjs'

/** How Yjs encodes an update without changes. */
export const EMPTY_UPDATE = /* @__PURE__ */ Uint8Array.of(0, 0)

/**
 * An update that deletes types nested deeper than this is harmful. Yjs deletes recursively, and
 * JavaScript engines overflow their stack at about 5,000 levels.
 */
const DELETED_DEPTH_MAX = 1_000
/** The most updates that go into one call of `Y.mergeUpdates`. */
const MERGED_AT_ONCE_MAX = 32

// ---- an open Y.Doc ------------------------------------------------------------------------------

export interface DocListener {
  /**
   * Called for each change that `apply` has not made. `isCleanup` is true if Yjs has only removed
   * needless formatting after a remote update.
   */
  onEdit(update: Uint8Array, isCleanup: boolean): void

  onDamage(): void
}

/** Applies remote updates to a Y.Doc, and tells them apart from the application's own edits. */
export class DocBinding {
  /** True once a transaction has failed to finish. The Y.Doc then reports no more edits. */
  isDamaged = false

  readonly #doc: Y.Doc
  readonly #listener: DocListener
  #applying:
    | { hasChanged: boolean; onChange: ((update: Uint8Array) => void) | undefined }
    | undefined
  #isCleanup = false

  constructor(doc: Y.Doc, listener: DocListener) {
    this.#doc = doc
    this.#listener = listener
    doc.on('beforeTransaction', this.#detectDamageSoon)
    doc.on('afterTransaction', this.#inspect)
  }

  detach(): void {
    this.#doc.off('beforeTransaction', this.#detectDamageSoon)
    this.#doc.off('afterTransaction', this.#inspect)
    this.#doc.off('update', this.#report)
  }

  /** A damaged Y.Doc never finishes its transactions, so later edits pile up inside Yjs. */
  get hasEditsSinceDamage(): boolean {
    return this.isDamaged && this.#doc._transactionCleanups.some(({ local }) => local)
  }

  /**
   * Applies the updates, and passes what they have changed to `onChange`. Returns true if they may
   * be new: they have changed the Y.Doc, or Yjs is holding back updates and they could be among
   * those. Throws if an observer does, or if the Y.Doc is damaged.
   */
  apply(updates: readonly Uint8Array[], onChange?: (update: Uint8Array) => void): boolean {
    const { store } = this.#doc
    const applying = { hasChanged: false, onChange }

    this.#applying = applying
    try {
      applyUpdates(this.#doc, updates, this)
    } finally {
      this.#applying = undefined
      this.#detectDamage()
    }

    return applying.hasChanged || store.pendingStructs !== null || store.pendingDs !== null
  }

  /**
   * Yjs calls this before it reports a transaction's update. It encodes that update only if there
   * is a listener, and for a whole document that is slow. So we listen only if we need it.
   */
  readonly #inspect = (transaction: Y.Transaction): void => {
    const applying = this.#applying
    const isRemote = applying !== undefined && transaction.origin === this

    if (isRemote) {
      applying.hasChanged ||= hasInsertions(transaction) || transaction.deleteSet.clients.size > 0
    } else {
      this.#isCleanup = applying !== undefined && onlyDeletesFormatting(transaction)
    }

    this.#doc[isRemote && applying.onChange === undefined ? 'off' : 'on']('update', this.#report)
  }

  readonly #report = (update: Uint8Array, origin: unknown): void => {
    if (this.#applying !== undefined && origin === this) {
      this.#applying.onChange?.(update)
    } else {
      this.#listener.onEdit(update, this.#isCleanup)
    }
  }

  /** A transaction that fails emits no final event, so we check shortly after each has begun. */
  readonly #detectDamageSoon = (): void => queueMicrotask(() => this.#detectDamage())

  /**
   * Yjs empties `_transactionCleanups` at the end of each transaction. This runs between
   * transactions, so a leftover means that one has thrown midway.
   */
  #detectDamage(): void {
    if (!this.isDamaged && this.#doc._transactionCleanups.length > 0) {
      this.isDamaged = true
      this.#listener.onDamage()
    }
  }
}

/** Calls the listener at the application's next edit. */
export function onNextEdit(doc: Y.Doc, listener: () => void): void {
  doc.on('afterTransaction', function check(transaction) {
    const hasChanged = hasInsertions(transaction) || transaction.deleteSet.clients.size > 0
    if (transaction.local && hasChanged) {
      doc.off('afterTransaction', check)
      listener()
    }
  })
}

/** Yjs keeps one list of operations for each client that has edited the document. */
export function hasContent(doc: Y.Doc): boolean {
  return doc.store.clients.size > 0
}

// ---- updates ------------------------------------------------------------------------------------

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

function hasInsertions({ beforeState, afterState }: Y.Transaction): boolean {
  return [...afterState].some(([client, clock]) => beforeState.get(client) !== clock)
}

/** Call this before Yjs collects the deleted content. */
function onlyDeletesFormatting(transaction: Y.Transaction): boolean {
  let hasDeletedContent = false
  Y.iterateDeletedStructs(transaction, transaction.deleteSet, (struct) => {
    hasDeletedContent ||= !isFormatMark(struct)
  })

  return !hasDeletedContent && !hasInsertions(transaction)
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

function withoutHarmful(updates: readonly Uint8Array[]): Uint8Array[] {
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

/** False if Yjs cannot decode the update, or if it has an empty struct, which would do damage. */
export function isWellFormed(update: Uint8Array): boolean {
  return decodeUpdate(update) !== undefined
}

function decodeUpdate(update: Uint8Array): ReturnType<typeof Y.decodeUpdate> | undefined {
  const decoded = unlessThrown(() => Y.decodeUpdate(update))
  return decoded?.structs.every(({ length }) => length > 0) ? decoded : undefined
}

/**
 * Yjs names each piece of content by the id of the client that inserted it, and by a clock that
 * counts that client's insertions. This passes the names of all that an update inserts and deletes
 * to `visit`. It returns false if the update is malformed.
 */
export function visitRanges(
  update: Uint8Array,
  visit: (kind: 'insertions' | 'deletions', client: number, clock: number, length: number) => void,
): boolean {
  const decoded = decodeUpdate(update)

  for (const struct of decoded?.structs ?? []) {
    if (!(struct instanceof Y.Skip)) {
      visit('insertions', struct.id.client, struct.id.clock, struct.length)
    }
  }

  for (const [client, deletions] of decoded?.ds.clients ?? []) {
    for (const { clock, len } of deletions) {
      visit('deletions', client, clock, len)
    }
  }

  return decoded !== undefined
}

/** Returns the update with which the client of this id would make the edits of `edit`. */
export function buildUpdate(edit: (doc: Y.Doc) => void, clientID: number): Uint8Array {
  const doc = Object.assign(new Y.Doc(), { clientID })
  edit(doc)

  return Y.encodeStateAsUpdate(doc)
}

/**
 * Turns a log that nobody has checked into content. Malformed and harmful entries count as empty.
 */
export function replayIntoDoc(log: readonly Uint8Array[]): Y.Doc {
  const updates = log.filter(isWellFormed)
  const doc = new Y.Doc()
  if (tryUpdates(doc, updates)) {
    return doc
  }

  const intact = new Y.Doc()
  applyUpdates(intact, withoutHarmful(updates))

  return intact
}

/** Like `replayIntoDoc`, but returns the content as one update. */
export function buildCheckpoint(log: readonly Uint8Array[]): Uint8Array | undefined {
  const updates = log.filter(isWellFormed)
  return mergeLog(updates) ?? mergeLog(withoutHarmful(updates))
}

// ---- restoring an earlier version ---------------------------------------------------------------
//
// A Y.Doc cannot be rolled back, so the edit deletes everything and inserts a copy of the earlier
// content. We cannot undo just the difference, because it may not be the same on every device: a
// malicious writer can upload a checkpoint that has other content under the same Yjs ids.
//
// The copy is made from Yjs's internal items instead of through its public types, because an update
// does not say whether a top-level type is a text, an array or a map.

type SharedType = Y.ContentType['type']

/**
 * Throws if the content is nested too deeply. Yjs deletes recursively, so it may overflow the stack
 * here, or the edit may be so deep that other devices would refuse it.
 */
export function restoringUpdate(current: Y.Doc, earlier: Y.Doc): Uint8Array {
  const currentState = Y.encodeStateAsUpdate(current)

  // The draft includes the earlier version too, so that we also delete content that a malicious
  // snapshot has dropped from the current one. Otherwise that content would appear twice, as soon
  // as a device that still has the original uploads it again.
  const draft = new Y.Doc()
  applyUpdates(draft, [currentState, Y.encodeStateAsUpdate(earlier)])

  draft.transact((transaction) => {
    for (const item of [...draft.share.values()].flatMap(visibleItems)) {
      item.delete(transaction)
    }

    for (const [name, type] of earlier.share) {
      copyItems(transaction, type, draft.get(name))
    }
  })

  const update = Y.encodeStateAsUpdate(draft, Y.encodeStateVector(current))
  if (wouldDamageDoc([currentState, update])) {
    throw new Error('the restoring edit does not apply cleanly')
  }

  return update
}

/** Returns a type's keyed items, followed by its sequence. */
function visibleItems(type: SharedType): Y.Item[] {
  const items = [...type._map.values()]
  for (let item = type._start; item !== null; item = item.right) {
    items.push(item)
  }

  return items.filter(({ deleted }) => !deleted)
}

/** Appends a copy of each visible item of `source` to `target`, including nested types. */
function copyItems(transaction: Y.Transaction, source: SharedType, target: SharedType): void {
  let lastInSequence: Y.Item | null = null

  for (const item of visibleItems(source)) {
    const { content } = item
    const key = item.parentSub

    // An item has a key if it belongs to a map, and otherwise follows the last item that we copied.
    const left: Y.Item | null = key === null ? lastInSequence : (target._map.get(key) ?? null)
    const copy: Y.Item = appendItem(transaction, {
      parent: target,
      key,
      left,
      content: content.copy(),
    })

    if (key === null) {
      lastInSequence = copy
    }

    if (content instanceof Y.ContentType && copy.content instanceof Y.ContentType) {
      copyItems(transaction, content.type, copy.content.type)
    }
  }
}

interface NewItem {
  readonly parent: SharedType
  /** Null for an item of a sequence. */
  readonly key: string | null
  /** The item to insert after, or null if this is the first. */
  readonly left: Y.Item | null
  readonly content: Y.Item['content']
}

/** Inserts an item as Yjs's own types do, with nothing to its right. */
function appendItem(transaction: Y.Transaction, { parent, key, left, content }: NewItem): Y.Item {
  const { clientID, store } = transaction.doc
  const id = Y.createID(clientID, Y.getState(store, clientID))
  const leftOrigin = left?.lastId ?? null
  const right: Y.Item | null = null
  const rightOrigin: Y.ID | null = null

  const item = new Y.Item(id, left, leftOrigin, right, rightOrigin, parent, key, content)
  const skippedLength = 0
  item.integrate(transaction, skippedLength)

  return item
}
