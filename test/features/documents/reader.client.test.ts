// Checks that the format specification is correct and complete, by having the independent program
// in reader/ read documents that the client wrote.

import { execFile } from 'node:child_process'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import {
  openDocument,
  openPrivateDocument,
  type SharedDocument,
} from '../../../client/features/documents/index.ts'
import { Replica } from '../../../client/features/documents/replica.ts'
import { getOpenVaults } from '../../../client/features/documents/vault/open-vaults.ts'
import { SyncMachine } from '../../../protocol/features/documents/sync-machine.ts'
import { openClient } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { accessOf, body, saved, shows, synced, text } from './helpers.ts'
import { downloadByUrl } from './reader/main.ts'
import { type Entry, type StoredDocument, verifiedUpdates } from './reader/verify.ts'

const FOLDER = join(import.meta.dirname, 'reader')

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TEST_DOCUMENT_CHECKPOINT_ENTRIES: 2 } })
})
afterAll(() => edge?.stop())

async function runReader(...args: string[]) {
  const { stdout } = await promisify(execFile)(process.execPath, [
    join(FOLDER, 'main.ts'),
    edge.url,
    ...args,
  ])

  return JSON.parse(stdout)
}

async function append(document: SharedDocument, words: string): Promise<void> {
  body(document).insert(body(document).length, words)
  await saved(document)
}

it('the independent reader imports no Waypost code', () => {
  const sources = globSync(join(FOLDER, '*')).map((path) => readFileSync(path, 'utf8'))
  const imports = sources.join().match(/(?<= from ')[^']+/g) ?? []
  expect(imports.filter((name) => !/^(\.\/|node:|@noble\/|yjs$)/.test(name))).toEqual([])
})

it('the independent reader can read the checkpoint of the document of a room with a password', async () => {
  const open = async () =>
    openDocument((await openClient(edge.url)).room('plän', { password: 'ﬁve' })).ready
  const [ada, bob] = [await open(), await open()]
  await append(ada, 'one')
  await shows(bob, 'one')
  await append(bob, ' two')
  await expect
    .poll(() => runReader('plän', 'ﬁve'))
    .toMatchObject({ acl: 1, hasCheckpoint: true, body: 'one two' })
})

it('the independent reader can read the document of a room with an unguessable password', async () => {
  const password = `#${crypto.randomUUID()}`
  const ada = await openDocument((await openClient(edge.url)).room('plan', { password })).ready
  await append(ada, 'one')
  await expect.poll(() => runReader('plan', password)).toMatchObject({ acl: 1, body: 'one' })
})

it('the independent reader joins by invitation, reads across a key rotation, and rejects forged data', async () => {
  await edge.restart({})
  const ada = await openPrivateDocument(await openClient(edge.url), 'notes').ready
  await synced(ada)
  const guest = await openClient(edge.url)
  const bob = await openPrivateDocument(guest, await ada.members.invite('write')).ready
  await append(bob, 'by Bob')
  await shows(ada, 'by Bob')
  const link = await ada.members.invite('read')
  await ada.members.add(guest.id, 'admin')
  await ada.members.remove(guest.id)
  await append(ada, ', by Ada')

  // Without a checkpoint, the large edit stays in the log.
  using _ = vi.spyOn(SyncMachine.prototype, 'wantsCheckpoint', 'get').mockReturnValue(false)
  await append(ada, '.'.repeat(200_000))
  expect(await runReader(link)).toEqual({
    acl: 7,
    hasCheckpoint: false,
    edits: 3,
    body: text(ada),
  })

  const { stored, readKey } = await downloadByUrl(edge.url, await ada.members.invite('read'))
  const reading = (changes: Partial<StoredDocument>) => () =>
    verifiedUpdates({ ...stored, ...changes }, readKey)
  const forged = (entries: Entry[], index: number) =>
    entries.with(index, { ...(entries[index] as Entry), hash: Buffer.alloc(32, 1) })
  const { acl, log, blobs } = stored
  expect(reading({})()).toHaveLength(3)
  expect(log[1]?.signature, 'the next signature covers this entry').toHaveLength(0)

  for (const index of log.keys()) {
    expect(reading({ log: forged(log, index) })).toThrow('wrong signature')
  }

  expect(reading({ log: log.toReversed() })).toThrow(/out of order|wrong signature/)
  expect(reading({ log: [...log, log[0] as Entry] })).toThrow('out of order')
  expect(reading({ acl: forged(acl, 2) })).toThrow('wrong signature')
  expect(reading({ acl: acl.toSpliced(4, 1) })).toThrow('out of order')
  expect(reading({ id: Buffer.alloc(32) })).toThrow('another document')
  expect(
    reading({ blobs: new Map([...blobs].map(([hash, blob]) => [hash, blob.subarray(1)])) }),
  ).toThrow('wrong hash')
})

it('the independent reader follows a writer who has replaced its key', async () => {
  await edge.restart({})
  const ada = await openPrivateDocument(await openClient(edge.url), 'notes').ready
  const [old, next] = [await openClient(edge.url), await openClient(edge.url)]
  await append(await openPrivateDocument(old, await ada.members.invite('write')).ready, 'old')
  const access = {
    ...(await accessOf(next, ada.url)),
    former: [(await accessOf(old, ada.url)).self],
  }
  const vaults = getOpenVaults(next)
  const moved = await Replica.load(vaults, access)
  await vaults.connect(moved.vault)
  body(moved).insert(3, ', new')
  await expect.poll(() => moved.content.saved).toBe('edge')
  expect(await runReader(await ada.members.invite('read'))).toMatchObject({
    acl: 7,
    body: 'old, new',
  })
})
