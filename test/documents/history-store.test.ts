// Tests what a mail history stores, and which files it copies. A stand-in takes the document's
// place, so the files can be as large as the limits without being uploaded.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import type { Attachment } from '../../client/attachments/index.ts'
import type { FeatureHost } from '../../client/core/index.ts'
import type { SharedDocument } from '../../client/documents/api.ts'
import { FileCopies } from '../../client/documents/history/file-copies.ts'
import { HistoryStore, sentKey } from '../../client/documents/history/store.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { MIB } from '../../protocol/core/base/units.ts'

function createReference(number: number, size: number): Attachment {
  const text = (length: number) => toBase64url(new Uint8Array(length).fill(number))
  return { name: `${number}`, type: '', size, id: text(16), key: text(32), hash: text(32) }
}

function createHistory() {
  const doc = new Y.Doc()
  const store = new HistoryStore(doc)
  const copiedNames: string[] = []

  const host = { storage: { lock: async () => () => {} } }
  const document = {
    id: 'history',
    doc,
    signal: new AbortController().signal,
    on: () => {},
    detach: async () => {},
    attach: async (file: Attachment) => {
      copiedNames.push(file.name)
      return file
    },
  }
  new FileCopies(host as unknown as FeatureHost, document as unknown as SharedDocument, store)

  /** The stand-ins do no I/O, so the background work is over within one turn of the event loop. */
  const settle = () => new Promise((resolve) => setImmediate(resolve))

  let messageCount = 0
  async function add(direction: 'to' | 'from', userId: string, ...files: Attachment[]) {
    messageCount += 1
    const mailId = `${messageCount}`
    const isOwn = direction === 'to'
    const key = isOwn ? sentKey(mailId) : `received ${userId} ${mailId}`
    const encodedContent = encodeCbor([files], 'message')

    store.add(key, { userId, isOwn, encodedContent, sentAtMs: messageCount })
    store.markSent(mailId)
    await settle()
    return { key, mailId }
  }

  return { doc, store, copiedNames, add, settle }
}

it("copies at most 64 MiB of each contact's files, and all of the user's own", async () => {
  const { store, copiedNames, add, settle } = createHistory()
  await add('to', 'mallory')
  await add('to', 'bob')

  const first = await add('from', 'mallory', createReference(1, 32 * MIB))
  await add('from', 'mallory', createReference(2, 32 * MIB), createReference(3, 1))
  await add('from', 'bob', createReference(4, 64 * MIB))
  await add('to', 'mallory', createReference(5, 64 * MIB), createReference(6, 64 * MIB))
  expect(copiedNames).toEqual(['1', '2', '4', '5', '6'])

  store.delete(first.key)
  await settle()
  expect(copiedNames.slice(5)).toEqual(['3'])
})

it('charges a file once, however many messages contain it', async () => {
  const { copiedNames, add } = createHistory()
  await add('from', 'stranger', createReference(1, 10 * MIB))
  await add('from', 'stranger', createReference(1, 10 * MIB))
  await add('from', 'stranger', createReference(2, 10 * MIB))

  expect(copiedNames).toEqual(['1', '2'])
})

it('stores no receipt for a deleted message', async () => {
  const { doc, store, add } = createHistory()
  const { key, mailId } = await add('to', 'bob')
  store.delete(key)
  store.setOutcome(mailId, 'delivered')

  expect(doc.getMap('states').size).toBe(0)
})
