// Builds the edit that gives a document the content of an earlier version.
//
// A Y.Doc cannot be rolled back, so the edit deletes everything and inserts a copy of the earlier
// content. We cannot undo just the difference, because it may not be the same on every device: a
// malicious writer can upload a snapshot that has other content under the same Yjs ids.
//
// The copy is made from Yjs's internal items instead of through its public types, because an update
// does not say whether a top-level type is a text, an array or a map.

import * as Y from 'yjs'
import { applyUpdates, wouldDamageDoc } from './updates.ts'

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
