// Content over 16 MiB fits in no checkpoint, so its log only grows.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import { edit, restore } from '../../../client/features/server/documents.ts'
import { type JobContext, readDocument } from '../../../client/features/server/member/jobs.ts'
import type { Transport } from '../../../client/features/server/transport.ts'
import { MIB } from '../../../protocol/core/base/units.ts'

/** A backend whose log is this array, and is never compacted. */
function backendWith(updates: Uint8Array[], checkpointRequest?: object): Transport {
  const documents = { use: async () => ({ updates, checkpointRequest }) }
  const withSession = (work: (session: object) => unknown) => work({ documents })
  const member = { withSession } as unknown as JobContext

  const runJob = async (name: string, job: { room: string; update: Uint8Array }) =>
    name === 'readDocument' ? readDocument(member, job) : updates.push(job.update)
  return { runJob } as unknown as Transport
}

it('refuses the edit that would make the log unreadable, and still lets it delete', async () => {
  const backend = backendWith([])
  const add = () => edit(backend, 'room', (doc) => doc.getArray().push([new Uint8Array(11 * MIB)]))
  await add()
  await add()

  await expect(add()).rejects.toMatchObject({
    code: 'too-large',
    hint: expect.stringContaining('Delete'),
  })
  await edit(backend, 'room', (doc) => doc.getArray().delete(0))
  expect(await edit(backend, 'room', (doc) => doc.getArray().length)).toBe(1)
})

it('says what to do about a log that pages have made too large', async () => {
  const backend = backendWith([Y.encodeStateAsUpdate(new Y.Doc()), new Uint8Array(31 * MIB)])

  await expect(edit(backend, 'room', () => {})).rejects.toMatchObject({
    code: 'too-large',
    hint: expect.stringContaining('under 16 MiB'),
  })
})

it('counts the whole log if its checkpoint is too large to store', async () => {
  const doc = new Y.Doc()
  const updates: Uint8Array[] = []
  doc.on('update', (update) => updates.push(update))
  doc.getArray().push([new Uint8Array(10 * MIB)])
  doc.getArray().delete(0)
  doc.getArray().push([new Uint8Array(17 * MIB)])

  const backend = backendWith(updates, {})
  const adding = edit(backend, 'room', (copy) => copy.getArray().push([new Uint8Array(5 * MIB)]))

  await expect(adding).rejects.toMatchObject({ code: 'too-large' })
})

it('refuses a restore that would make the log unreadable, but not one that just fits', async () => {
  const updateOf = (bytes: number) => {
    const doc = new Y.Doc()
    doc.getArray().push([new Uint8Array(bytes)])
    return Y.encodeStateAsUpdate(doc)
  }

  const latest = backendWith([updateOf(30 * MIB)])
  const restoreTo = (bytes: number) => {
    const runJob: Transport['runJob'] = (name, job) =>
      ('at' in job ? backendWith([updateOf(bytes)]) : latest).runJob(name, job)
    return restore({ runJob } as Transport, 'room', new Date(0))
  }

  await expect(restoreTo(2 * MIB)).rejects.toMatchObject({ code: 'too-large' })
  await restoreTo(MIB / 2)
})
