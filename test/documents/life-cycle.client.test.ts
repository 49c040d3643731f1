// Tests joining a document, refused and discarded edits, and deletion, with logged-in users and a
// real closed edge.

import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import * as Y from 'yjs'
import { hostOf } from '../../client/core/host/feature-registry.ts'
import { syncClosedDocuments } from '../../client/documents/catalogue.ts'
import { type DocumentUrl, parseUrl, urlAccess } from '../../client/documents/document-access.ts'
import {
  listDocuments,
  openDocument,
  type Role,
  type SharedDocument,
} from '../../client/documents/index.ts'
import { OpenDocuments } from '../../client/documents/open-documents.ts'
import { PeerSync } from '../../client/documents/peer-sync.ts'
import type { Waypost } from '../../client/index.ts'
import { codeOf } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { TOKEN_SECRET } from '../support/tokens.ts'
import { newUser, openUser, type UserOptions, withOutage } from '../support/users.ts'
import { body, saved, shows, synced, text } from './helpers.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

const open = (userId: string, device = 1, options?: UserOptions) =>
  openUser(edge.url, userId, device, { relayOnly: true, ...options })
const names = async (waypost: Waypost) => (await listDocuments(waypost)).map(({ name }) => name)
const closes = (document: SharedDocument, code: string) =>
  expect.poll(() => [document.state, document.error?.code]).toEqual(['closed', code])
const rowsOf = async (waypost: Waypost, { id }: SharedDocument) =>
  (await hostOf(waypost, 'documents').storage.list('')).filter(
    ([key]) => key.includes(id) && !/^(deleted|opened)/.test(key),
  )
const syncClosed = (waypost: Waypost) =>
  syncClosedDocuments(OpenDocuments.of(hostOf(waypost, 'documents')))

async function share(role: Role) {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const [ada, bob] = await Promise.all([open(adaId), open(bobId)])
  const board = await openDocument(ada, 'board', {
    initial: (doc) => body({ doc }).insert(0, 'plan'),
  })
  await saved(board)
  const copy = await openDocument(bob, await board.members.invite(role))
  await shows(copy, 'plan')
  return { adaId, bobId, ada, bob, board, copy }
}

it("a reader's edit is not stored, and cannot come back through its Y.Doc after a promotion", async () => {
  const { bob, board, copy } = await share('read')
  body(copy).delete(0, 4)
  expect([copy.error?.code, copy.saved]).toEqual(['read-only', 'memory'])
  expect(await codeOf(copy.close())).toBe('unsent-work')
  await board.members.add(bob.id, 'write')
  expect(await codeOf(openDocument(bob, board.url, { doc: copy.doc }))).toBe('discarded')
  const again = await openDocument(bob, board.url)
  await expect.poll(() => again.role).toBe('write')
  body(again).insert(0, 'our ')
  await shows(board, 'our plan')
})

it("the content of a reader's own Y.Doc is refused too", async () => {
  const { bob, board, copy } = await share('read')
  await copy.close()
  const doc = new Y.Doc()
  body({ doc }).insert(0, 'mine')
  const own = await openDocument(bob, board.url, { doc })
  await board.members.add(bob.id, 'write')
  await closes(own, 'discarded')
  expect(text(await openDocument(bob, board.url))).toBe('plan')
})

it.each(['read-only', 'removed'])(
  'a writer that finds itself %s keeps its work until it discards it, in all tabs',
  async (code) => {
    const { bobId, bob, board, copy } = await share('write')
    await copy.close()
    // The background sync must not tell Bob of the change before he edits.
    const unlock = await hostOf(bob, 'documents').storage.lock('sync')
    await (code === 'removed' ? board.members.remove(bob.id) : board.members.add(bob.id, 'read'))
    const first = await openDocument(bob, board.url)
    body(first).insert(0, 'my ')
    unlock()
    await expect.poll(() => [first.error?.code, first.saved]).toEqual([code, 'device'])
    const second = await openDocument(await open(bobId), board.url)
    await expect.poll(() => [text(second), second.error?.code]).toEqual(['my plan', code])
    await first.discardUnsent()
    await expect.poll(() => second.saved).toBe('memory')
    for (const tab of [first, second]) await closes(tab, code === 'removed' ? code : 'discarded')
    expect(text(await openDocument(bob, board.url))).toBe('plan')
    await bob.signOut()
  },
)

it('only an admin whose token may write can delete a document, and its only member cannot leave it', async () => {
  const { adaId, ada, bob, board, copy } = await share('write')
  expect(await codeOf(copy.delete())).toBe('not-allowed')
  const phone = await open(adaId, 2, { access: { readOnly: [board.id] } })
  expect(await codeOf((await openDocument(phone, board.url)).delete())).toBe('not-allowed')
  await board.members.remove(bob.id)
  await expect(board.members.remove(ada.id)).rejects.toMatchObject({
    hint: expect.stringContaining('delete()'),
  })
})

it('a deletion reaches open and closed copies, shares and invitations, and the name', async () => {
  const { adaId, ada, bob, board, copy } = await share('write')
  const [phone, cy, dee] = await Promise.all([
    open(adaId, 2),
    open(newUser('cy')),
    open(newUser('dee')),
  ])
  for (const { id } of [cy, dee]) await board.members.add(id, 'write')
  for (const each of [phone, cy]) await (await openDocument(each, board.url)).close()
  const invitation = await board.members.invite('read')
  body(copy).insert(0, 'my ')
  await board.delete()
  for (const each of [board, copy]) await closes(each, 'deleted')
  expect([text(copy), copy.role, copy.members.list()]).toEqual(['my plan', undefined, []])
  await syncClosed(cy)
  for (const each of [ada, bob, cy, dee]) await expect.poll(() => names(each)).toEqual([])
  await syncClosed(phone)
  for (const each of [ada, bob, cy, phone]) await expect.poll(() => rowsOf(each, board)).toEqual([])
  expect(await codeOf(openDocument(bob, board.url))).toBe('deleted')
  expect(await codeOf(openDocument(await open(newUser('eve')), invitation))).toBe('deleted')

  const tablet = await open(adaId, 3)
  await closes(await openDocument(tablet, 'board'), 'deleted')
  for (const each of [ada, phone, tablet])
    expect(await codeOf(openDocument(each, 'board'))).toBe('deleted')
})

it('a new device keeps what it wrote under a deleted name until it discards it', async () => {
  const { adaId, board } = await share('write')
  await board.delete()
  await (await open(adaId, 2)).close()
  const offline = await open(adaId, 2, withOutage)
  body(await openDocument(offline, 'board')).insert(0, 'work')
  await offline.close()

  const phone = await open(adaId, 2)
  await syncClosed(phone)
  const first = await openDocument(phone, 'board')
  expect(text(first)).toBe('work')
  await closes(first, 'deleted')
  body(first).insert(0, 'more ')
  await saved(first, 'device')
  await first.close()
  expect(await names(phone)).toEqual(['board'])

  const second = await openDocument(phone, board.url)
  await closes(second, 'deleted')
  expect(text(second)).toBe('more work')
  await second.discardUnsent()
  expect(await codeOf(openDocument(phone, 'board'))).toBe('deleted')
  await expect.poll(() => names(phone)).toEqual([])
  await expect.poll(() => rowsOf(phone, board)).toEqual([])
})

it('deleting a document that has never synced erases its unsent edits', async () => {
  const ada = await open(newUser('ada'))
  const draft = await openDocument(ada, 'draft')
  body(draft).insert(0, 'secret')
  await draft.delete()
  await expect.poll(() => rowsOf(ada, draft)).toEqual([])
})

it("another device's report of a deletion does not unlist, erase or rename a copy", async () => {
  const { adaId, ada, board } = await share('write')
  await board.close()
  await syncClosed(ada)
  const deceived = await open(adaId, 2)
  await expect.poll(() => names(deceived)).toEqual(['board'])
  const report = { isRemoved: true, isDeleted: true }
  OpenDocuments.of(hostOf(deceived, 'documents')).note(parseUrl(board.url) as DocumentUrl, report)
  await syncClosed(deceived)
  await syncClosed(ada)
  expect(await names(ada)).toEqual(['board'])
  const again = await openDocument(ada, 'board')
  expect([again.id, text(again)]).toEqual([board.id, 'plan'])
  await syncClosed(ada)
  await expect.poll(() => names(deceived)).toEqual(['board'])
})

it.each([false, true])(
  'unsent edits are erased only if the edge proves a deletion that the catalogue claims (deleted: %s)',
  async (isDeleted) => {
    const { bob, board, copy } = await share('write')
    await copy.close()
    const host = hostOf(bob, 'documents')
    const documents = OpenDocuments.of(host)
    const unlock = await host.storage.lock('sync')
    const access = await urlAccess(host, parseUrl(board.url) as DocumentUrl)
    const offline = await documents.load(access, { doc: new Y.Doc(), schema: 0 })
    body(offline).insert(0, 'my ')
    await offline.close()
    if (isDeleted) await board.delete()
    // Any device with Bob's key can write this to his catalogue, although he is no admin.
    documents.note(access, { isRemoved: true, isDeleted: true })
    expect(await names(bob)).toEqual(['board'])
    expect(await rowsOf(bob, board)).not.toEqual([])
    unlock()
    await syncClosedDocuments(documents)
    if (isDeleted) await expect.poll(() => rowsOf(bob, board)).toEqual([])
    else await shows(board, 'my plan')
  },
)

it("an invitation brings the document's name, and other URLs fail with their real cause", async () => {
  const { bob, board, copy } = await share('admin')
  await copy.close()
  const invitation = await (await openDocument(bob, board.url)).members.invite('read')
  const cy = await open(newUser('cy'))
  await expect(openDocument(cy, board.url)).rejects.toThrow(
    'this user is not a member of the document',
  )
  expect(await codeOf(openDocument(cy, invitation.slice(0, -20)))).toBe('invalid-url')
  await openDocument(cy, invitation)
  for (const each of [bob, cy]) await expect.poll(() => names(each)).toEqual(['board'])
  expect((await openDocument(cy, 'board')).id).not.toBe(board.id)
})

it('members have their user ids as soon as a document is opened again', async () => {
  const { adaId, bobId, bob, copy } = await share('read')
  const userIds = ({ members }: SharedDocument) => members.list().map(({ userId }) => userId)
  await expect.poll(() => userIds(copy)).toEqual([adaId, bobId])
  await expect.poll(() => hostOf(bob, 'documents').storage.get(`userIds/${copy.id}`)).toBeDefined()
  await bob.close()
  expect(userIds(await openDocument(await open(bobId), copy.url))).toEqual([adaId, bobId])
})

it('a reply to another tab does not throw if the document has closed meanwhile', async () => {
  const added = vi.spyOn(PeerSync.prototype, 'add')
  onTestFinished(() => added.mockRestore())
  const board = await openDocument(await open(newUser('ada')), 'board')
  await synced(board)
  const [tabs] = await vi.waitUntil(() => added.mock.calls[0], 20_000)
  await board.close()
  expect(() => tabs.send(Uint8Array.of(0))).not.toThrow()
})
