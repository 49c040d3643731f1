// The copy of a log on a device, when its storage fails or is damaged.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import { memoryStorage } from '../../client/core/identity/memory-storage.ts'
import { Replica } from '../../client/documents/replica.ts'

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
