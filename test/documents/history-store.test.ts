// Tests what a mail history stores, and which files it copies. A stand-in takes the document's
// place, so the files can be as large as the limits without being uploaded.

import { expect, it, onTestFinished, vi } from 'vitest'
import * as Y from 'yjs'
import type { Attachment } from '../../client/attachments/index.ts'
import type { FeatureHost } from '../../client/core/index.ts'
import type { SharedDocument } from '../../client/documents/api.ts'
import { FileCopies } from '../../client/documents/history/file-copies.ts'
import { HistoryStore, queuedKey, sentKey } from '../../client/documents/history/store.ts'
import { charge, NO_UPLOADS, uploadCost } from '../../protocol/attachments/budget.ts'
import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { DAY_MS, HOUR_MS, MIB } from '../../protocol/core/base/units.ts'

function createReference(number: number, size: number): Attachment {
  const text = (length: number) => toBase64url(new Uint8Array(length).fill(number))
  return { name: `${number}`, type: '', size, id: text(16), key: text(32), hash: text(32) }
}

/** Received files are charged as at the edge, and are also refused above `optionalBytesMax`. */
function createHistory({ optionalBytesMax = Infinity } = {}) {
  const doc = new Y.Doc()
  const store = new HistoryStore(doc)
  const copiedNames: string[] = []
  const refusedNames: string[] = []

  // The background work reports its errors instead of throwing them. We expect one for each
  // refusal.
  const failures: unknown[] = []
  const refusal = expect.objectContaining({ code: expect.stringMatching(/^(damaged|quota)$/) })
  onTestFinished(() => expect(failures).toEqual(refusedNames.map(() => refusal)))

  async function attach(file: Attachment) {
    if (file.type === 'forged') {
      refusedNames.push(file.name)
      throw new WaypostError('damaged', 'the file does not match its reference')
    }

    copiedNames.push(file.name)
    return file
  }

  let totals = NO_UPLOADS
  async function attachReceived(file: Attachment, senderBytes: number) {
    const cost = uploadCost(file.size)
    const upload = { payer: 0, cost, remaining: cost, senderBytes, nowMs: Date.now() }
    const result = charge(totals, upload, { network: 1, payer: 1 })
    if (result.kind === 'refused' || file.size > optionalBytesMax) {
      refusedNames.push(file.name)
      throw new WaypostError('quota', 'the budget is used up')
    }

    const copy = await attach(file)
    totals = result.totals
    return copy
  }

  /** Starts a session, which knows nothing but the document. Returns a function that ends it. */
  function open() {
    const session = new AbortController()
    const { signal } = session
    const host = {
      self: { network: 'test', id: 'ada' },
      storage: { lock: async () => () => {} },
      report: { failure: () => (error: unknown) => failures.push(error) },
    }
    const document = { id: 'history', doc, signal, on: () => {}, detach: async () => {}, attach }
    new FileCopies(
      host as unknown as FeatureHost,
      document as unknown as SharedDocument,
      store,
      attachReceived,
    )

    return () => session.abort()
  }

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

  return { doc, store, copiedNames, refusedNames, add, settle, open, close: open() }
}

function useFakeClock(): void {
  vi.useFakeTimers({ toFake: ['Date', 'performance'] })
  onTestFinished(() => void vi.useRealTimers())
}

it("copies at most 20 MiB of strangers' files, until a message is deleted", async () => {
  const { store, copiedNames, add, settle } = createHistory()
  const first = await add('from', 'mallory', createReference(1, 10 * MIB))
  await add('from', 'eve', createReference(2, 10 * MIB), createReference(3, 1))
  expect(copiedNames).toEqual(['1', '2'])

  store.delete(first.key)
  await settle()
  expect(copiedNames).toEqual(['1', '2', '3'])
})

it("tries only smaller files, and the user's own, after one did not fit the budget", async () => {
  const { copiedNames, refusedNames, add } = createHistory({ optionalBytesMax: MIB })
  await add('to', 'bob')
  await add('from', 'bob', createReference(1, 2 * MIB), createReference(2, 3 * MIB))
  await add('from', 'bob', createReference(3, MIB))
  await add('to', 'bob', createReference(4, 64 * MIB))

  expect({ refusedNames, copiedNames }).toEqual({ refusedNames: ['1'], copiedNames: ['3', '4'] })
})

it("leaves storage for other contacts' files, however much one contact sends", async () => {
  useFakeClock()

  const { copiedNames, add } = createHistory()
  await add('to', 'mallory')
  await add('to', 'bob')

  for (let day = 1; day <= 30; day++) {
    vi.advanceTimersByTime(DAY_MS)
    await add('from', 'mallory', createReference(day, 10_000_000))
  }

  // That is half of the 200 MB that received files may take.
  expect(copiedNames).toHaveLength(10)

  await add('from', 'bob', createReference(100, 49_900_000))
  expect(copiedNames).toContain('100')
})

it("copies the senders' files in turn, so that one cannot take a whole day's budget", async () => {
  const { copiedNames, add, settle, open, close } = createHistory()
  const flood = Array.from({ length: 60 }, (_, number) => createReference(number, 1))
  await add('to', 'mallory')
  await add('to', 'bob')

  close()
  await add('from', 'bob', createReference(100, 1), createReference(101, 1))
  await add('from', 'mallory', ...flood)
  open()
  await settle()

  expect(copiedNames.slice(0, 4)).toEqual(['0', '100', '1', '101'])
})

it("stops downloading a contact's files after one has not matched its reference", async () => {
  const { copiedNames, refusedNames, add } = createHistory()
  const forge = (number: number) => ({ ...createReference(number, 20 * MIB), type: 'forged' })
  await add('to', 'mallory')
  await add('to', 'bob')
  await add('from', 'mallory', forge(1), forge(2), forge(3))
  await add('from', 'bob', createReference(4, 20 * MIB))

  expect({ refusedNames, copiedNames }).toEqual({ refusedNames: ['1'], copiedNames: ['4'] })
})

it("copies a contact's other files after the pause, without retrying the damaged one", async () => {
  useFakeClock()

  const { copiedNames, refusedNames, add } = createHistory()
  const damaged = { ...createReference(1, MIB), type: 'forged' }
  await add('to', 'bob')
  await add('from', 'bob', damaged, createReference(2, MIB))

  vi.advanceTimersByTime(2 * HOUR_MS)
  await add('to', 'bob')

  expect({ refusedNames, copiedNames }).toEqual({ refusedNames: ['1'], copiedNames: ['2'] })
})

it('remembers a damaged file in later sessions, until its message is deleted', async () => {
  const { doc, store, copiedNames, refusedNames, add, settle, open, close } = createHistory()
  const damaged = { ...createReference(1, MIB), type: 'forged' }
  await add('to', 'bob')
  const { key } = await add('from', 'bob', damaged, createReference(2, MIB))

  close()
  open()
  await settle()
  expect({ refusedNames, copiedNames }).toEqual({ refusedNames: ['1'], copiedNames: ['2'] })

  store.delete(key)
  expect(doc.getMap('damaged').size).toBe(0)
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
  store.recordReceipt(mailId, 'delivered')

  expect(doc.getMap('states').size).toBe(0)
})

it('stores no receipt for a deleted message with files', () => {
  const { doc, store } = createHistory()
  const key = queuedKey('upload', 'bob')
  const encodedContent = encodeCbor(['Look'], 'message')
  store.add(key, { userId: 'bob', isOwn: true, encodedContent, sentAtMs: 0 })
  store.setMailId(key, 'mail')

  store.delete(key)
  store.delete(key)
  store.recordReceipt('mail', 'delivered')

  expect(doc.getMap('states').size).toBe(0)
})
