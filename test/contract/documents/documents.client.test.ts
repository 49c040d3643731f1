// Tests shared documents with real clients, real storage and a real edge. The edge requires tokens,
// so all sockets hold leases.

import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished } from 'vitest'
import * as Y from 'yjs'
import {
  type DocumentOptions,
  listDocuments,
  openDocument,
  openPrivateDocument,
} from '../../../client/features/documents/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { body, saved, shows, synced, text } from '../../features/documents/contents.ts'
import { cheapenPasswords } from '../../support/clients/cheap-passwords.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { CLOSED, withAccess } from '../../support/clients/tokens.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

cheapenPasswords()

const DOCUMENT_BYTES_MAX = 900_000
const password = 'correct horse'
const directory = mkdtempSync(join(tmpdir(), 'waypost-documents-'))
let edge: LocalEdge
let name = ''

beforeAll(async () => {
  edge = await LocalEdge.start({
    vars: { ...CLOSED, DOCUMENT_BYTES_MAX, TEST_DOCUMENT_CHECKPOINT_ENTRIES: 4 },
  })
})
beforeEach(() => {
  name = crypto.randomUUID().slice(0, 8)
})
afterAll(async () => {
  await edge.stop()
  rmSync(directory, { recursive: true, force: true })
})

const client = (identity?: string, access = withAccess({})) =>
  openClient(edge.url, {
    ...(identity && { identity: `${identity}-${name}`, directory }),
    ...access,
  })
const open = async (identity?: string, options: DocumentOptions = {}) =>
  openPrivateDocument(await client(identity), name, options).ready

/**
 * Adds one log entry. A newly opened document saves its first edit immediately, so reopening it
 * avoids the five-second wait between entries.
 */
async function appendEntry(waypost: ReadyWaypost, link: string, content: string): Promise<void> {
  const document = await openPrivateDocument(waypost, link).ready
  await synced(document)
  body(document).insert(body(document).length, content)
  await saved(document)
  await document.close()
}

it('an edit that an observer makes while the stored content loads is saved', async () => {
  const waypost = await client('ada')
  await appendEntry(waypost, name, 'stored')
  const doc = new Y.Doc()
  doc.getText('body').observe(() => doc.getMap('meta').set('isMigrated', true))
  await (await openPrivateDocument(waypost, name, { doc }).ready).close()
  expect(
    (await openPrivateDocument(waypost, name).ready).doc.getMap('meta').get('isMigrated'),
  ).toBe(true)
})

it('an invite URL can be used once, by one identity, and grants the role that it was created with', async () => {
  const [owner, guest, late] = await Promise.all([client(), client('bob'), client()])
  const ada = await openPrivateDocument(owner, name, {
    initial: (doc) => body({ doc }).insert(0, 'plan'),
  }).ready
  const link = await ada.members.invite('read')
  const bob = await openPrivateDocument(guest, link).ready
  await shows(bob, 'plan')
  expect(bob.members.list()).toEqual([
    { id: owner.id, role: 'admin' },
    { id: guest.id, role: 'read' },
  ])
  expect(await codeOf(openPrivateDocument(late, link).ready)).toBe('not-allowed')
  expect(await codeOf(openPrivateDocument(late, ada.url).ready)).toBe('not-allowed')
  expect(await codeOf(bob.members.invite('admin'))).toBe('not-allowed')
  body(bob).insert(0, 'my ')
  expect(bob.error?.code).toBe('read-only')
  expect(text(await openPrivateDocument(owner, link).ready)).toBe('plan')
  await openPrivateDocument(guest, await ada.members.invite('write')).ready
  await expect.poll(() => bob.error?.code).toBe('discarded')
  body(await openPrivateDocument(guest, ada.url).ready).insert(0, 'our ')
  await shows(ada, 'our plan')
  expect(await codeOf(ada.members.remove(link))).toBe('not-found')
  expect(() => openPrivateDocument(late, '#section')).toThrow('URL is incomplete')
  const cancelled = await ada.members.invite('admin')
  await ada.members.remove(cancelled)
  expect(await codeOf(openPrivateDocument(late, cancelled).ready)).toBe('not-allowed')
  expect(await codeOf(ada.members.remove(owner.id))).toBe('not-allowed')
})

it('a removed member receives no new edits, and its earlier edits remain readable for new members', async () => {
  const [guest, other] = await Promise.all([client('bob'), client()])
  const ada = await open()
  const bob = await openPrivateDocument(guest, await ada.members.invite('write')).ready
  const link = await ada.members.invite('write')
  body(bob).insert(0, 'before')
  await saved(bob)
  await ada.members.remove(guest.id)
  await expect.poll(() => [bob.error?.code, bob.role]).toEqual(['removed', undefined])
  body(bob).insert(0, 'late ')
  body(ada).insert(6, ' after')
  const carol = await openPrivateDocument(other, link).ready
  await shows(carol, 'before after')
  await saved(bob, 'device')
  expect(text(bob)).toBe('late before')
  await carol.members.remove(other.id)
  await expect.poll(() => ada.members.list()).toHaveLength(1)
})

// Covers slate-yjs#317 (doubled initial content) and hocuspocus#183 (edits before a reconnect).
it('offline edits survive a reload, reach other tabs, and merge when the edge returns', async () => {
  const initial = (doc: Y.Doc) => body({ doc }).insert(0, 'title')
  const openBoard = async (identity?: string) =>
    openDocument((await client(identity)).room(name, { password }), { initial })

  await edge.kill()
  const [ada, bob] = await Promise.all([openBoard('ada'), openBoard()])
  await Promise.all([shows(ada, 'title'), shows(bob, 'title')])
  body(ada).insert(0, 'A ')
  body(bob).insert(5, ' B')
  expect(ada.saved).toBe('memory')
  await saved(ada, 'device')
  await ada.close()
  const reloaded = await (await openBoard('ada')).ready
  expect([text(reloaded), reloaded.saved, bob.saved]).toEqual(['A title', 'device', 'memory'])
  body(await (await openBoard('ada')).ready).delete(1, 1)
  await shows(reloaded, 'Atitle')
  await edge.up()

  for (const each of [reloaded, bob]) {
    await shows(each, 'Atitle B')
  }
})

it("a room's document that is opened in an outage, without its key, gets ready when the edge returns", async () => {
  const ada = await openDocument((await client()).room(name)).ready
  body(ada).insert(0, 'Roadmap')
  await ada.sync()

  const proxy = await FlakyProxy.before(edge.port)
  onTestFinished(() => proxy.close())
  proxy.refuse()

  const room = (await openClient(proxy.url, withAccess({}))).room(name)
  const bob = openDocument(room)
  for (const handle of [room, bob]) {
    handle.on('state', () => {})
  }

  bob.doc.getArray('cards').push(['made meanwhile'])
  await expect.poll(() => bob.error?.code).toBe('edge-unreachable')
  expect([bob.state, bob.saved]).toEqual(['loading', 'memory'])

  proxy.recover()
  expect(text(await bob.ready)).toBe('Roadmap')
  await expect.poll(() => ada.doc.getArray('cards').toArray()).toEqual(['made meanwhile'])
})

it('a large edit survives an edge crash, and a member uploads it again if the edge has lost it', async () => {
  const ada = await open('ada')
  const long = 'x'.repeat(300_000)
  body(ada).insert(0, long)
  const links = [await ada.members.invite('write'), await ada.members.invite('read')] as const
  await saved(ada)
  await ada.close()
  await edge.kill()
  await edge.up()
  const bob = await openPrivateDocument(await client('bob'), links[0]).ready
  await shows(bob, long)
  await edge.kill()

  for (const folder of readdirSync(edge.objects)) {
    rmSync(join(edge.objects, folder), { recursive: true })
  }

  await expect.poll(() => bob.state === 'online').toBe(false)
  await edge.up()
  await synced(bob)
  await shows(await openPrivateDocument(await client(), links[1]).ready, long)
})

it('a document that is opened with `listed: false` stays off the list', async () => {
  const first = await client('ada')
  await openPrivateDocument(first, 'shown').ready
  await openPrivateDocument(first, 'history', { listed: false }).ready
  expect((await listDocuments(first)).map((each) => each.name)).toEqual(['shown'])
  expect(() => openPrivateDocument(first, 'history', { listed: 0 as never })).toThrow(TypeError)
})

it('a client with an older version becomes read-only', async () => {
  const ada = await open(undefined, { version: 2 })
  const bob = await openPrivateDocument(await client(), await ada.members.invite('write'), {
    version: 1,
  }).ready
  body(ada).insert(0, 'new')
  await expect.poll(() => [text(bob), bob.error?.code]).toEqual(['new', 'version-mismatch'])
  body(bob).insert(0, 'old')
  expect(await codeOf(bob.close())).toBe('unsent-work')
  expect([text(ada), bob.saved]).toEqual(['new', 'memory'])
})

it('an edit that exceeds the quota stays on the device', async () => {
  const ada = await open('ada')
  body(ada).insert(0, 'x'.repeat(DOCUMENT_BYTES_MAX))
  await expect.poll(() => [ada.error?.code, ada.saved]).toEqual(['too-large', 'device'])
})
