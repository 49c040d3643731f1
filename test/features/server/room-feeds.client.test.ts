// The feeds of a room whose keys come from the application's server, against a real edge.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { attachments } from '../../../client/attachments.ts'
import { type Feed, openFeed } from '../../../client/features/documents/feeds/index.ts'
import { getApplicationDocument } from '../../../client/features/documents/handles.ts'
import { openDocument } from '../../../client/features/documents/index.ts'
import {
  type Access,
  createBackend,
  createToken,
  SERVER_USER_ID,
} from '../../../client/features/server/index.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { newUser, openUser, withOutage } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { Webhook } from '../../support/servers/webhook.ts'
import { harmfulUpdate } from '../documents/hostile-updates.ts'

let edge: LocalEdge
let webhook: Webhook

beforeAll(async () => {
  webhook = await Webhook.start()
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET, DOCUMENT_WEBHOOK_URL: webhook.url } })
})
afterAll(async () => {
  await edge?.stop()
  webhook?.stop()
})

const getBackend = () => createBackend({ TOKEN_SECRET }, { edge: edge.url })
const linesOf = ({ posts }: { posts: readonly Pick<Feed['posts'][0], 'author' | 'content'>[] }) =>
  posts.map(({ author, content }) => `${author.userId}: ${content}`)

async function join(room: string, access: Access) {
  const waypost = await openClient(edge.url, withAccess(access))
  return { waypost, feed: await openFeed(waypost.room(room), 'chat').ready }
}

it('lets the server hear of posts, and read, add and delete them', async () => {
  const [room, backend] = [newRoom(), getBackend()]
  const { waypost, feed } = await join(room, { userId: 'ada' })
  await feed.post('Look', { files: [new File(['a photo'], 'photo.jpg')] })
  await expect
    .poll(() => webhook.received.map(({ body }) => JSON.parse(body)))
    .toContainEqual({
      room,
      network: 'default',
      isByServer: false,
      isDeleted: false,
      feeds: ['chat'],
    })

  const receipt = await backend.post(room, 'chat', 'No photos')
  const newest = await backend.readPosts(room, 'chat', { limit: 1 })
  expect(newest).toMatchObject({ posts: [receipt], count: 2 })
  const older = await backend.readPosts(room, 'chat', { before: newest.before })
  expect([linesOf(older), older.before]).toEqual([['ada: Look'], undefined])

  const photo = older.posts[0]!.attachments[0]!
  expect(await (await attachments.download(waypost, photo)).text()).toBe('a photo')
  await backend.deletePost(room, 'chat', older.posts[0]!)
  await expect.poll(() => linesOf(feed)).toEqual([`${SERVER_USER_ID}: No photos`])
  await expect
    .poll(() => codeOf(attachments.download(waypost, photo)), { interval: 500 })
    .toBe('not-found')

  await expect(backend.post(room, 'a/b', '')).rejects.toThrow(TypeError)
  expect(await codeOf(backend.post(room, 'chat', 'x'.repeat(20_000)))).toBe('too-large')
  expect(await codeOf(backend.deletePost(room, 'chat', { ...receipt, number: 1 }))).toBe(
    'not-found',
  )
})

it('goes on without a revoked user, and a new reader sees all of it', async () => {
  const room = newRoom()
  const issuedAt = new Date(Date.now() - 2_000)
  const token = await createToken(TOKEN_SECRET, { userId: 'mallory', issuedAt })
  const mallory = openFeed((await openClient(edge.url, { token: () => token })).room(room), 'chat')
  mallory.on('state', () => {})
  await mallory.post('before')
  const [ada, bob] = [await join(room, { userId: 'ada' }), await join(room, { userId: 'bob' })]

  await getBackend().revoke('mallory')
  await ada.feed.post('after')

  const lines = ['mallory: before', 'ada: after']
  const reader = await join(room, { userId: 'cyd', readOnly: [room] })
  expect(linesOf(reader.feed)).toEqual(lines)
  expect(await codeOf(reader.feed.post('hello'))).toBe('read-only')
  await expect.poll(() => linesOf(bob.feed)).toEqual(lines)
  expect(linesOf(mallory)).toEqual(['mallory: before'])
})

it("keeps a room's feeds open when a writer breaks the Y.Doc that nobody uses", async () => {
  const room = newRoom()
  const ada = await join(room, { userId: 'ada' })
  const mallory = await openClient(edge.url, withAccess({ userId: 'mallory' }))
  const document = await openDocument(mallory.room(room)).ready
  document.on('state', () => {})
  const { vault } = getApplicationDocument(document, 'the test')
  await vault!.connection!.appendEdit(harmfulUpdate(), 0)

  await ada.feed.post('Still here')
  const bob = await join(room, { userId: 'bob' })
  await bob.feed.post('Welcome back')
  await expect.poll(() => linesOf(ada.feed)).toEqual(['ada: Still here', 'bob: Welcome back'])
  expect([ada.feed.error, bob.feed.error]).toEqual([undefined, undefined])
})

it("shows no error in a feed when the room's document has a newer version", async () => {
  const room = newRoom()
  const ada = await openClient(edge.url, withAccess({ userId: 'ada' }))
  const document = await openDocument(ada.room(room), { version: 2 }).ready
  document.doc.getText().insert(0, 'new')
  await document.sync()

  const { feed } = await join(room, { userId: 'bob' })
  await feed.post('Hello')
  expect(feed.error).toBeUndefined()
})

it("keeps a deleted document's first edits, although a feed learns of the deletion", async () => {
  const [room, ada] = [newRoom(), newUser('ada')]
  const first = await openUser(edge.url, ada)
  await openDocument(first.room(room)).sync()
  await first.close()

  const offline = await openUser(edge.url, ada, 1, withOutage)
  const { doc } = await openDocument(offline.room(room)).ready
  doc.getArray().push(['work'])
  await offline.close()
  await getBackend().deleteDocument(room)

  const back = await openUser(edge.url, ada)
  expect(await codeOf(openFeed(back.room(room), 'chat').ready)).toBe('deleted')
  await back.close()

  await getBackend().restoreDocument(room)
  const board = openDocument((await openUser(edge.url, ada)).room(room))
  await board.sync()
  expect(board.doc.getArray().toArray()).toEqual(['work'])
})
