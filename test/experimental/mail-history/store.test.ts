// Tests what a mail history stores, which its list of messages does not show.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import { HistoryStore, sentKey } from '../../../client/experimental/mail-history/store.ts'

it('stores no receipt for a deleted message', () => {
  const doc = new Y.Doc()
  const store = new HistoryStore(doc)
  const key = sentKey('mail')
  store.add(key, { userId: 'bob', isOwn: true, encodedContent: new Uint8Array(), sentAtMs: 0 })

  store.delete(key)
  store.recordOutcome('mail', 'delivered')

  expect(doc.getMap('states').size).toBe(0)
})
