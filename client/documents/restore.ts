// Builds the edit that gives a document the content of an earlier version.
//
// A Y.Doc cannot be rolled back, so the edit deletes everything and inserts a copy of the earlier
// content. Undoing only the difference would not be enough. Any writer may replace the stored edits
// with a *snapshot* of the document, and a malicious one can put other content under the same Yjs
// ids. Devices would then disagree about what the difference is.
//
// The copy is made from Yjs's internal items instead of through its public types, because an update
// does not say whether a top-level type is a text, an array or a map.

import * as Y from 'yjs'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import { applyUpdates, mergeLog } from './updates.ts'

type SharedType = Y.ContentType['type']

/** Returns undefined if the content is nested too deeply for Yjs to delete it. */
export function restoringUpdate(current: Y.Doc, earlier: Y.Doc): Uint8Array | undefined {
  const currentState = Y.encodeStateAsUpdate(current)

  const update = unlessThrown(() => {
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

    return Y.encodeStateAsUpdate(draft, Y.encodeStateVector(current))
  })

  // Try the update on a scratch copy, where `mergeLog` detects whether it would damage a Y.Doc.
  const isHarmless = update !== undefined && mergeLog([currentState, update]) !== undefined
  return isHarmless ? update : undefined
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
  const { clientID, store } = transaction.doc
  let lastInSequence: Y.Item | null = null

  for (const item of visibleItems(source)) {
    const { content } = item
    const key = item.parentSub
    const id = Y.createID(clientID, Y.getState(store, clientID))

    // An item has a key if it belongs to a map, and otherwise follows the last item that we copied.
    const left: Y.Item | null = key === null ? lastInSequence : (target._map.get(key) ?? null)
    const origin: Y.ID | null = left?.lastId ?? null
    const copy: Y.Item = new Y.Item(id, left, origin, null, null, target, key, content.copy())
    copy.integrate(transaction, 0)

    if (key === null) {
      lastInSequence = copy
    }

    if (content instanceof Y.ContentType && copy.content instanceof Y.ContentType) {
      copyItems(transaction, content.type, copy.content.type)
    }
  }
}
