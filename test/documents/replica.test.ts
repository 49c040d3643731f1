// The copy of a log on a device, when its storage fails or is damaged.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import { memoryStorage } from '../../client/core/identity/memory-storage.ts'
import { Replica } from '../../client/documents/replica.ts'
import { splitEdit } from '../../protocol/documents/edit-parts.ts'

function entryOf(number: number) {
  const doc = new Y.Doc()
  doc.getArray().push([number])
  return { tag: Uint8Array.of(number), update: Y.encodeStateAsUpdate(doc) }
}

it('replica: a failed commit does not count as stored, and the next commit repeats it', async () => {
  const storage = memoryStorage()
  let isFull = true
  const replica = new Replica({
    ...storage,
    commit: (changes) => (isFull ? Promise.reject(new Error('full')) : storage.commit(changes)),
  })
  const { update } = entryOf(1)
  replica.add(update, 0)
  await replica.commit()
  expect(replica).toMatchObject({ isStored: false, hasFailed: true })
  isFull = false
  await replica.commit()
  expect(replica).toMatchObject({ isStored: true, hasFailed: false })
  expect(await new Replica(storage).load()).toEqual([update])
})

it('replica: resumes after its last entry, but reads the log again if a row is missing', async () => {
  const storage = memoryStorage()
  const reloaded = async () => {
    const replica = new Replica(storage)
    await replica.load()
    return replica
  }
  const first = await reloaded()
  first.extend(Array.from({ length: 12 }, (_, i) => entryOf(i)))
  await first.commit()
  expect((await reloaded()).seq).toBe(12)
  const rows = await storage.list('log/')
  await storage.commit(new Map(rows.slice(4, 5).map(([key]) => [key, undefined])))
  expect((await reloaded()).seq).toBe(0)
})

it('replica: joins the parts of an edit across a reload, and after the edge lost them', async () => {
  const doc = new Y.Doc()
  doc.getText().insert(0, 'x'.repeat(300_000))
  const edit = Y.encodeStateAsUpdate(doc)
  const isEdit = (update: Uint8Array) => Buffer.compare(update, edit) === 0
  const parts = splitEdit(edit, new Uint8Array(32)).map((update, i) => ({ update, tag: Uint8Array.of(i) }))
  const storage = memoryStorage()
  const [first, second] = [new Replica(storage), new Replica(storage)]
  expect(first.extend(parts.slice(0, 2))).toEqual([])
  await first.commit()
  await second.load()
  expect(parts.map(({ update }) => second.parts.has(update))).toEqual([true, true, false])
  expect(second.extend([entryOf(9), ...parts.slice(1)]).map(isEdit)).toEqual([false, true])
  await second.commit()
  expect((await new Replica(storage).load()).map(isEdit)).toEqual([false, true])
  await second.reset()
  expect([...second.pending.values()].map(({ update }) => isEdit(update))).toEqual([false, true])
})
