// A room's document with a real edge and its backend. The simulator covers the attacks on links, in
// test/features/documents/rooms/room-document.sim.test.ts.

import { readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import type * as Y from 'yjs'
import { download } from '../../../client/features/attachments/index.ts'
import { listDocuments, openDocument } from '../../../client/features/documents/index.ts'
import { syncClosedDocuments } from '../../../client/features/documents/list/background-sync.ts'
import { Replica } from '../../../client/features/documents/replica.ts'
import { findRoomAccess } from '../../../client/features/documents/vault/access.ts'
import { getOpenVaults } from '../../../client/features/documents/vault/open-vaults.ts'
import { type Access, createBackend, createToken } from '../../../client/features/server/index.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { sleep } from '../../../protocol/core/base/promises.ts'
import { closeDiscarding, codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { connectInNode } from '../../support/clients/node-client.ts'
import { passFor } from '../../support/clients/passes.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { newUser, openUser, withOutage } from '../../support/clients/users.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { body, rawSocket, shows, text } from '../documents/helpers.ts'
import { skipSlowUpdate, slowUpdate } from '../documents/slow-update.ts'

let edge: LocalEdge
let openEdge: LocalEdge

beforeAll(async () => {
  ;[edge, openEdge] = await Promise.all([
    LocalEdge.start({ vars: { TOKEN_SECRET, ACCESS_LEASE_MS: 2_000 } }),
    LocalEdge.start(),
  ])
})
afterAll(() => Promise.all([edge.stop(), openEdge.stop()]))

const backend = () => createBackend({ TOKEN_SECRET }, { edge: edge.url })
const visitor = (access: Access) => openClient(edge.url, withAccess(access))

/** Resolves to the key that this client has for the room's document. */
const keyOf = (waypost: ReadyWaypost, name: string) =>
  findRoomAccess(getFeatureHost(waypost, 'documents'), { name }, undefined)

/** Tries an access key with a token that may enter every room. */
async function answerTo(key: Awaited<ReturnType<typeof keyOf>>, room: string, at = edge) {
  const path = `${toBase64url(key.id)}?${new URLSearchParams({ room })}`
  const token = await createToken(TOKEN_SECRET, {})
  const { socket, frames } = await rawSocket(at.url, key, { token, path })

  await expect.poll(() => frames('page').length + frames('denied').length).toBeGreaterThan(0)
  socket.close()
  return frames('denied').length > 0 ? 'denied' : 'content'
}

it('belongs to everyone who may enter the room, with the role of their token', async () => {
  const name = `acme/${newRoom()} ?&%`
  const initial = (doc: Y.Doc) => doc.getText('body').insert(0, 'agenda')
  const open = async (access: Access) => {
    const waypost = await visitor({ rooms: ['acme/*'], documents: [], ...access })
    return openDocument(await waypost.room(name).ready, { initial }).ready
  }

  const [ada, bob] = await Promise.all([open({ userId: 'ada' }), open({})])
  body(ada).insert(0, 'the ')
  await ada.sync()
  const readers = [await open({ readOnly: ['acme/*'] }), await open({ rights: ['join'] })]

  for (const document of [ada, bob, ...readers]) {
    await shows(document, 'the agenda')
  }

  expect([ada, bob, ...readers].map(({ role }) => role)).toEqual(['write', 'write', 'read', 'read'])
  expect(readers.map(({ error }) => error)).toEqual([undefined, undefined])

  await expect(ada.delete()).rejects.toMatchObject({ code: 'not-allowed' })
})

it('takes a pending token for no failure, but names it after a timeout', async () => {
  const [name, password] = [newRoom(), crypto.randomUUID()]
  const answered = Promise.withResolvers<void>()
  const token = () => answered.promise.then(() => createToken(TOKEN_SECRET, {}))
  const room = (await openClient(edge.url, { token })).room(name, { password })
  const document = openDocument(room)
  const onState = vi.fn()
  document.on('state', onState)

  const impatient = () => openDocument(room, { timeoutMs: 200 }).ready.catch(String)
  await expect.poll(impatient).toContain('token() failed: it has not answered')
  answered.resolve()
  await document.ready

  expect(onState.mock.calls.filter(([, error]) => error !== undefined)).toEqual([])
})

it('gives neither key nor socket to a user whose token does not cover the room', async () => {
  const room = newRoom()
  const ada = await visitor({})
  await openDocument(ada.room(room)).ready
  const key = await keyOf(ada, room)
  const id = toBase64url(key.id)

  const outsider = { rooms: ['other'] }
  expect(await codeOf(openDocument((await visitor(outsider)).room(room)).ready)).toBe('not-allowed')

  const token = await createToken(TOKEN_SECRET, outsider)
  const path = `${id}?${new URLSearchParams({ room })}`
  const refused = await rawSocket(edge.url, key, { token, path })
  expect(await refused.closed).toContain('not-allowed')

  for (const path of [id, `${id}?room=other`, `${id}?room=waypost/other`]) {
    const { socket, frames } = await rawSocket(edge.url, key, { token, path })
    await expect.poll(() => frames('denied').length).toBe(1)
    socket.close()
  }
})

it('has a new key when a revocation resolves, and the others go on with the same handle', async () => {
  const [room, userId] = [newRoom(), newUser('mallory')]
  const token = await createToken(TOKEN_SECRET, { userId, issuedAt: new Date(Date.now() - 2_000) })
  const mallory = await openClient(edge.url, { token: () => token })
  const stolen = await openDocument(mallory.room(room)).ready
  const oldKey = await keyOf(mallory, room)
  const ada = await openDocument((await visitor({ userId: 'ada' })).room(room)).ready
  const reader = await openDocument((await visitor({ readOnly: ['*'] })).room(room)).ready
  expect(await answerTo(oldKey, room)).toBe('content')

  body(ada).insert(0, 'before')
  await shows(stolen, 'before')
  await backend().revoke(userId)
  expect(await answerTo(oldKey, room)).toBe('denied')

  body(ada).insert(0, 'after ')
  await ada.sync()
  await shows(reader, 'after before')
  await expect.poll(() => stolen.error).toBeDefined()
  expect(text(stolen)).toBe('before')
  expect((await keyOf(mallory, room)).self.id).toEqual(oldKey.self.id)
})

it('still opens for a user whom the server has revoked again and again', async () => {
  const [room, userId] = [newRoom(), newUser('ada')]
  const pass = await passFor(crypto.getRandomValues(new Uint8Array(32)))
  const url = `${edge.url}/v1/rooms/${encodeURIComponent(room)}/document`

  // A client would pause before each reconnection, so we fetch the keys without one.
  for (let round = 0; round < 22; round++) {
    const token = await createToken(TOKEN_SECRET, { userId })
    const headers = { Authorization: `Bearer ${pass}.${toBase64url(utf8(token))}` }
    const response = await fetch(url, { method: 'POST', headers, body: '{}' })
    expect(response.status, await response.text()).toBe(200)
    await backend().revoke(userId)
  }

  await openDocument((await visitor({ userId })).room(room)).sync()
})

it('changes only the keys that a revoked user does not keep', async () => {
  const [kept, demoted, lost, userId] = [newRoom(), newRoom(), newRoom(), newUser('ada')]
  const ada = await visitor({ userId })
  const keys = await Promise.all(
    [kept, demoted, lost].map(async (room) => {
      await openDocument(ada.room(room)).ready
      return { room, key: await keyOf(ada, room) }
    }),
  )
  await ada.close()

  const misspelt = { keep: { room: [kept] } as Access }
  await expect(backend().revoke(userId, misspelt)).rejects.toThrow("unknown field 'room'")
  const unawaited = { keep: Promise.resolve({ rooms: [kept] }) as Access }
  await expect(backend().revoke(userId, unawaited)).rejects.toThrow('must be an object')

  const others = Array.from({ length: 500 }, () => newRoom())
  const access = { userId, rooms: [kept, demoted, ...others], readOnly: [demoted], knownUsers: [] }
  await backend().revoke(userId, { keep: access })

  const answers = await Promise.all(keys.map(({ key, room }) => answerTo(key, room)))
  expect(answers).toEqual(['content', 'denied', 'denied'])
})

it('reports no error if the client closes while it asks for the next key', async () => {
  const [room, userId] = [newRoom(), newUser('mallory')]
  const mallory = await openDocument((await visitor({ userId })).room(room)).ready
  await mallory.close()
  const waypost = await visitor({ userId: newUser('ada') })
  const board = await openDocument(waypost.room(room)).ready
  await board.sync()

  const reportError = vi.fn()
  vi.stubGlobal('reportError', reportError)
  onTestFinished(() => {
    vi.unstubAllGlobals()
  })

  const realFetch = fetch
  const asked = Promise.withResolvers<void>()
  vi.stubGlobal('fetch', (url: URL, init: RequestInit) => {
    if (!String(url).includes('/document?')) {
      return realFetch(url, init)
    }

    asked.resolve()
    return sleep(60_000, init.signal as AbortSignal)
  })

  await backend().revoke(userId)
  await asked.promise
  const otherRequest = codeOf(
    getFeatureHost(waypost, 'documents').edge.fetch('v1/rooms/other/document'),
  )
  await waypost.close()
  await sleep(0)

  expect(reportError).not.toHaveBeenCalled()
  expect(await otherRequest).toBe('closed')
})

it('does not give the next key to a request that was admitted before the revocation', async () => {
  const [room, userId] = [newRoom(), newUser('mallory')]
  const token = await createToken(TOKEN_SECRET, { userId, issuedAt: new Date(Date.now() - 2_000) })
  await (
    await openDocument((await openClient(edge.url, { token: () => token })).room(room)).ready
  ).close()

  // The edge checks access before it reads the body, which the attacker holds back.
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>()
  const writer = writable.getWriter()
  const pass = await passFor(crypto.getRandomValues(new Uint8Array(32)))
  const headers = { Authorization: `Bearer ${pass}.${toBase64url(utf8(token))}` }
  const init = { method: 'POST', headers, body: readable, duplex: 'half' }
  const response = fetch(`${edge.url}/v1/rooms/${encodeURIComponent(room)}/document`, init)
  await writer.write(utf8('{'))
  await fetch(`${edge.url}/health`)

  await backend().revoke(userId)
  await writer.write(utf8('}'))
  await writer.close()
  expect((await response).status).toBe(403)
})

it('keeps its attachments readable after a rotation, but only for the room', async () => {
  const [room, userId] = [newRoom(), newUser('bob')]
  const board = await openDocument((await visitor({ userId: 'ada' })).room(room)).ready
  const photo = await board.attach(new Blob(['a photo']))
  await (await openDocument((await visitor({ userId })).room(room)).ready).close()
  await backend().revoke(userId)
  await board.sync()
  const later = await board.attach(new Blob(['another']))

  const reader = await visitor({ readOnly: ['*'] })
  await openDocument(reader.room(room)).ready
  expect(await (await download(reader, photo)).text()).toBe('a photo')
  expect(await (await download(reader, later)).text()).toBe('another')
  expect(await codeOf(download(await visitor({ rooms: [] }), photo))).toBe('not-allowed')
})

it('rotates when a writer becomes a reader, and again when the room is withdrawn', async () => {
  const [room, userId] = [newRoom(), newUser('bob')]
  let access: Access = {}
  const token = () =>
    createToken(TOKEN_SECRET, { userId, expiresAt: new Date(Date.now() + 2_000), ...access })
  const bob = await openClient(edge.url, { token })
  const document = await openDocument(bob.room(room)).ready
  const writerKey = await keyOf(bob, room)

  access = { readOnly: [room] }
  await expect.poll(() => document.role).toBe('read')
  await document.sync()
  expect(await answerTo(writerKey, room)).toBe('denied')

  const ada = await visitor({})
  await openDocument(ada.room(room)).ready
  const adasKey = await keyOf(ada, room)
  access = { rooms: [] }
  await expect.poll(() => document.error?.code).toBe('not-allowed')
  // It closes with its room, which may learn of the refusal before the document's own socket.
  await expect.poll(() => document.role).toBeUndefined()
  await expect.poll(() => answerTo(adasKey, room)).toBe('denied')
})

it('reopens offline, asks for no key on a reload, and sends old edits in the background', async () => {
  const [room, ada] = [newRoom(), newUser('ada')]
  const first = await openUser(edge.url, ada)
  const original = await openDocument(await first.room(room).ready).ready
  body(original).insert(0, 'online')
  await original.sync()
  await first.close()

  const requests = vi.spyOn(globalThis, 'fetch')
  onTestFinished(() => requests.mockRestore())
  const reloaded = await openUser(edge.url, ada)
  const [listed] = await listDocuments(reloaded)
  expect(listed).toMatchObject({ name: room, room, id: original.id })
  await openDocument(reloaded.room(room)).sync()
  await reloaded.close()
  expect(requests.mock.calls.filter(([url]) => /\/document\?/.test(String(url)))).toEqual([])

  const offline = await openUser(edge.url, ada, 1, withOutage)
  const copy = await openDocument(offline.room(room)).ready
  expect([text(copy), copy.role]).toEqual(['online', 'write'])
  body(copy).insert(0, 'offline, ')
  await offline.close()

  for (const userId of [newUser(), newUser()]) {
    await openDocument((await visitor({ userId })).room(room)).ready
    await backend().revoke(userId)
  }

  const back = await openUser(edge.url, ada)
  await syncClosedDocuments(getOpenVaults(back), {
    isRefresh: true,
  })
  await shows(await openDocument((await visitor({})).room(room)).ready, 'offline, online')
})

it("syncs over the room's direct links while the edge is down", async () => {
  const proxy = await FlakyProxy.before(Number(new URL(edge.url).port))
  const name = newRoom()
  const open = async (access: Access) => {
    const waypost = await connectInNode(proxy.url, {
      iceServers: [],
      webrtc: false,
      ...withAccess(access),
    })

    onTestFinished(() => closeDiscarding(waypost))
    return { waypost, document: await openDocument(await waypost.room(name).ready).ready }
  }

  const [writer, reader] = [await open({}), await open({ readOnly: [name] })]
  onTestFinished(() => proxy.close())
  await expect.poll(() => writer.waypost.status().links.map(({ via }) => via)).toEqual(['direct'])

  proxy.refuse()
  await expect
    .poll(() => writer.document.state === 'online' || reader.document.state === 'online')
    .toBe(false)
  body(writer.document).insert(0, 'direct')
  await shows(reader.document, 'direct')
  await writer.document.discardUnsent() // Or closing would wait for the edge.
})

it("takes its key from the room's password, also where there are tokens", async () => {
  const [name, password] = [newRoom(), crypto.randomUUID()]
  for (const connectTo of [() => openClient(openEdge.url), () => visitor({ documents: [] })]) {
    const first = await openDocument(await (await connectTo()).room(name, { password }).ready).ready
    body(first).insert(0, 'secret')
    await first.sync()

    const second = await openDocument((await connectTo()).room(name, { password })).ready
    await shows(second, 'secret')
    expect(second.role).toBe('write')
  }

  expect(text(await openDocument((await visitor({})).room(name)).ready)).toBe('')
})

it('says what is missing in a room with neither a password nor tokens', async () => {
  const room = await (await openClient(openEdge.url)).room(newRoom()).ready
  await expect(openDocument(room).ready).rejects.toMatchObject({
    code: 'not-allowed',
    message: expect.stringContaining('neither a password nor tokens'),
    hint: expect.stringContaining('password'),
  })

  await room.close()
  expect(await codeOf(openDocument(room).ready)).toBe('closed')
})

it('keeps the document and the record of its holders when TOKEN_SECRET is replaced', async () => {
  const own = await LocalEdge.start({ vars: { TOKEN_SECRET } })
  onTestFinished(() => own.stop())
  const [room, userId] = [newRoom(), newUser('mallory')]
  const mallory = await openClient(own.url, withAccess({ userId }))
  const before = await openDocument(mallory.room(room)).ready
  body(before).insert(0, 'kept')
  await before.sync()
  const oldKey = await keyOf(mallory, room)
  await mallory.close()

  const secrets = { TOKEN_SECRET: `${TOKEN_SECRET}, replaced` }
  await own.restart(secrets)
  const server = createBackend(secrets, { edge: own.url })
  await server.revoke(userId)
  await server.editDocument(room, (doc) => doc.getText('body').insert(4, ' and edited'))

  const ada = await openClient(own.url, { token: () => createToken(secrets.TOKEN_SECRET, {}) })
  expect(text(await openDocument(ada.room(room)).ready)).toBe('kept and edited')
  expect((await keyOf(ada, room)).self.id).not.toEqual(oldKey.self.id)
  await ada.close()
})

it('lets the server read and restore the version from before a writer erased it', async () => {
  const room = newRoom()
  const board = await openDocument((await visitor({})).room(room)).ready
  body(board).insert(0, 'the plan')
  await board.sync()
  const at = new Date()
  await sleep(5) // The damage needs a later millisecond.
  body(board).delete(0, body(board).length)
  await board.sync()

  expect((await backend().readDocument(room, { at })).getText('body').toString()).toBe('the plan')
  await expect(backend().restoreDocument(room, at as object)).rejects.toThrow('{ at }')
  await backend().restoreDocument(room, { at })
  await shows(board, 'the plan')
})

it('lets the server delete it, and bring it back without a user who was revoked meanwhile', async () => {
  const [room, userId] = [newRoom(), newUser('mallory')]
  const [ada, mallory] = [await visitor({}), await visitor({ userId })]
  const board = await openDocument(ada.room(room)).ready
  body(board).insert(0, 'the plan')
  await board.sync()
  const photo = await board.attach(new Blob(['a photo']))
  await (await openDocument(mallory.room(room)).ready).close()
  const oldKey = await keyOf(mallory, room)

  await backend().deleteDocument(room)
  await backend().deleteDocument(room)
  await expect.poll(() => board.error?.code).toBe('deleted')

  for (const waypost of [ada, await visitor({}), await visitor({ readOnly: ['*'] })]) {
    expect(await codeOf(openDocument(waypost.room(room)).ready)).toBe('deleted')
  }

  expect(await codeOf(backend().readDocument(room))).toBe('deleted')
  await backend().revoke(userId)

  await backend().restoreDocument(room)
  expect(await answerTo(oldKey, room)).toBe('denied')
  await shows(await openDocument(ada.room(room)).ready, 'the plan')
  expect(await (await download(ada, photo)).text()).toBe('a photo')
  expect((await backend().readDocument(room)).getText('body').toString()).toBe('the plan')
})

it('keeps the document, and still revokes, after the backend has lost its storage', async () => {
  const own = await LocalEdge.start({ vars: { TOKEN_SECRET } })
  onTestFinished(() => own.stop())
  const [room, userId] = [newRoom(), newUser('mallory')]
  const server = createBackend({ TOKEN_SECRET }, { edge: own.url })
  await server.editDocument(room, (doc) => doc.getText('body').insert(0, 'kept'))
  const mallory = await openClient(own.url, withAccess({ userId }))
  const oldKey = await keyOf(mallory, room)
  await mallory.close()

  await own.kill()
  const lost = readdirSync(own.objects).filter((name) => name.includes('BackendMember'))
  expect(lost).toHaveLength(1)
  rmSync(join(own.objects, lost[0] ?? ''), { recursive: true })
  await own.up()

  expect((await server.readDocument(room)).getText('body').toString()).toBe('kept')
  await server.revoke(userId)
  expect(await answerTo(oldKey, room, own)).toBe('denied')
})

it('lets the server read and edit whatever `version` the pages use', async () => {
  const room = newRoom()
  const page = await openDocument((await visitor({})).room(room), { version: 3 }).ready
  body(page).insert(0, 'page')
  await page.sync()

  await backend().editDocument(room, (doc) => doc.getText('body').insert(4, ' and server'))
  await shows(page, 'page and server')
})

it("rotates the key without applying a writer's content, which can take minutes", async () => {
  const [room, userId, count] = [newRoom(), newUser('mallory'), 20_000]
  const mallory = await visitor({ userId })
  const key = await keyOf(mallory, room)

  const vaults = getOpenVaults(mallory)
  const replica = await Replica.load(vaults, key)
  await vaults.connect(replica.vault)

  // The attacker's own client must not apply the update, which it also would for a checkpoint.
  vi.spyOn(replica.vault.machine, 'wantsCheckpoint', 'get').mockReturnValue(false)
  skipSlowUpdate(replica.doc, count)
  replica.content.copy.addPending(slowUpdate(count))
  await replica.sync()
  await mallory.close()

  await backend().revoke(userId)
  expect(await answerTo(key, room)).toBe('denied')
}, 20_000)
