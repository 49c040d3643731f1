// Tests replacing a user's identity, with real clients and a closed edge.
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import {
  listDocuments,
  moveDocuments,
  openDocument,
  type SharedDocument,
} from '../../client/documents/index.ts'
import type { Waypost } from '../../client/index.ts'
import { createToken } from '../../client/token.ts'
import { findUser, replaceIdentity } from '../../client/users/api.ts'
import { codeOf } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { CLOSED, TOKEN_SECRET } from '../support/tokens.ts'
import { closeCodeOf, newUser, openUser, secretOf, withOutage } from '../support/users.ts'
import { accessOf, body, rawSocket, saved, shows, synced } from './helpers.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: CLOSED })
})
afterAll(() => edge?.stop())

const replace = (waypost: Waypost, version = 2, documents = moveDocuments) =>
  replaceIdentity(waypost, { secret: () => secretOf(waypost.userId ?? '', version), documents })

async function write(document: SharedDocument, words: string, place = 'edge') {
  body(document).insert(body(document).length, words)
  await saved(document, place)
  return document
}

const create = async (waypost: Waypost, name: string, place?: string) =>
  write(await openDocument(waypost, name), name, place)

it('moves own and shared documents with their roles, locks the old key out, and tells contacts', async () => {
  const [ada, bobId] = [newUser('ada'), newUser('bob')]
  const [laptop, bob] = [await openUser(edge.url, ada), await openUser(edge.url, bobId)]
  const spec = await create(laptop, 'spec')
  await write(await openDocument(laptop, 'poll', { password: 'shared' }), 'poll')
  const [invited, added, unopened] = [
    await create(bob, 'invited'),
    await create(bob, 'added'),
    await create(bob, 'unopened'),
  ]
  await openDocument(laptop, await invited.members.invite('read'))
  await added.members.add({ userId: ada }, 'write')
  await unopened.members.add({ userId: ada }, 'admin')
  await synced(await openDocument(laptop, added.url))
  await findUser(bob, ada)
  const keychange = vi.fn()
  bob.on('keychange', keychange)
  const stolen = await accessOf(laptop, spec.url)

  const closed = closeCodeOf(laptop)
  const { id, lost } = await replace(laptop)
  expect([lost, await closed]).toEqual([[], 'identity-replaced'])
  const secret = vi.fn(() => secretOf(ada, 2))
  const again = await openUser(edge.url, ada, 1, { identity: { name: ada, secret } })
  expect([again.id, secret.mock.calls.length]).toEqual([id, 0])
  await write(await openDocument(again, 'spec'), ' 2')

  const phone = await openUser(edge.url, ada, 2, { version: 2 })
  const named = await openDocument(phone, 'spec')
  await shows(named, 'spec 2')
  expect(named.members.list()).toMatchObject([{ id, role: 'admin' }])
  const listed = await listDocuments(phone)
  expect(listed.map(({ name }) => name).sort()).toEqual([
    'added',
    'invited',
    'poll',
    'spec',
    'unopened',
  ])
  for (const [theirs, role] of [
    [invited, 'read'],
    [added, 'write'],
    [unopened, 'admin'],
  ] as const) {
    const ours = await openDocument(phone, theirs.url)
    await write(role === 'read' ? theirs : ours, '!')
    for (const each of [ours, theirs])
      await expect.poll(() => body(each).toString()).toMatch(/^\w+!$/)
    expect(ours.role).toBe(role)
    expect(theirs.members.list().map((member) => member.id)).toEqual([bob.id, id])
  }
  expect(
    (await openDocument(phone, 'added')).url,
    "a share's name is not one of the user's own",
  ).not.toBe(added.url)

  const thief = await rawSocket(edge.url, stolen, { token: await createToken(TOKEN_SECRET, {}) })
  await expect.poll(() => thief.frames('denied')).toHaveLength(1)
  expect(thief.frames('page')).toEqual([])
  thief.socket.close()
  expect(await codeOf(openUser(edge.url, ada, 3))).toBe('identity-replaced')

  const received: unknown[] = []
  phone.channel('dm').on('message', (text) => received.push(text))
  await bob.channel('dm').send('Hi', { to: { userId: ada } })
  await expect.poll(() => received).toEqual(['Hi'])
  expect(keychange).toHaveBeenCalledWith({ userId: ada, id, previousId: laptop.id })
})

it('another device asks for the new secret, and keeps its unsent edits and the documents that only it knows', async () => {
  const ada = newUser('ada')
  const [laptop, phone] = [await openUser(edge.url, ada), await openUser(edge.url, ada, 2)]
  await create(laptop, 'spec')
  await shows(await openDocument(phone, 'spec'), 'spec')
  await phone.close()
  const offline = await openUser(edge.url, ada, 2, withOutage)
  await write(await openDocument(offline, 'spec'), ' offline', 'device')
  await create(offline, 'draft', 'device')
  expect(await codeOf(offline.signOut({ timeoutMs: 200 }))).toBe('unsent-work')
  await offline.close()

  const { id } = await replace(laptop)
  expect(await closeCodeOf(await openUser(edge.url, ada, 2, { version: 2 }))).toBe(
    'identity-replaced',
  )
  const back = await openUser(edge.url, ada, 2, { version: 2 })
  expect(back.id).toBe(id)
  await openDocument(back, 'spec')
  await openDocument(back, 'draft')
  await back.signOut()

  // The names survive a second replacement too.
  await replace(await openUser(edge.url, ada, 3, { version: 2 }), 3)
  const tablet = await openUser(edge.url, ada, 4, { version: 3 })
  await shows(await openDocument(tablet, 'spec'), 'spec offline')
  await shows(await openDocument(tablet, 'draft'), 'draft')
})

it.each([
  ['with another secret on the same device', 1, 3],
  ['with the same secret on another device', 2, 2],
])('an interrupted replacement can be repeated %s', async (_, device, version) => {
  const ada = newUser('ada')
  const laptop = await openUser(edge.url, ada)
  await create(laptop, 'spec')
  const interrupted: typeof moveDocuments = (...args) =>
    moveDocuments(...args).then(() => Promise.reject(new Error('crash')))
  await expect(replace(laptop, 2, interrupted)).rejects.toThrow('crash')
  await laptop.close()
  expect((await replace(await openUser(edge.url, ada, device), version)).lost).toEqual([])
  await shows(await openDocument(await openUser(edge.url, ada, 3, { version }), 'spec'), 'spec')
})

it('reports a document that a thief has moved first, and frees its name', async () => {
  const ada = newUser('ada')
  const [laptop, thief] = [await openUser(edge.url, ada), await openUser(edge.url, ada, 2)]
  const { url } = await create(laptop, 'spec')
  await listDocuments(laptop)
  const steal: typeof moveDocuments = (...args) =>
    moveDocuments(...args).then(() => Promise.reject(new Error('no login')))
  await expect(replace(thief, 9, steal)).rejects.toThrow('no login')
  await thief.close()
  expect((await replace(laptop)).lost).toEqual([url])
  expect((await openDocument(await openUser(edge.url, ada), 'spec')).url).not.toBe(url)
})

it('refuses the old secret, and lets a user who has lost it start afresh only explicitly', async () => {
  const ada = newUser('ada')
  const laptop = await openUser(edge.url, ada)
  const { url } = await create(laptop, 'spec')
  expect(await codeOf(replace(laptop, 1))).toBe('secret-failed')
  await expect(
    replaceIdentity(laptop, { secret: () => secretOf(ada, 2) } as never),
  ).rejects.toThrow('moveDocuments')
  expect(await codeOf(openUser(edge.url, ada, 2, { version: 2 }))).toBe('identity-conflict')
  const fresh = await openUser(edge.url, ada, 2, { version: 2, replace: { identity: true } })
  expect((await create(fresh, 'spec')).url).not.toBe(url)
})

it('frees the names of documents that were deleted before the replacement, but not after it', async () => {
  const ada = newUser('ada')
  const laptop = await openUser(edge.url, ada)
  await (await create(laptop, 'before')).delete()
  await create(laptop, 'after')
  await replace(laptop)
  const again = await openUser(edge.url, ada, 1, { version: 2 })
  await shows(await create(again, 'before'), 'before')
  await (await openDocument(again, 'after')).delete()
  expect(await codeOf(openDocument(again, 'after'))).toBe('deleted')
})
