// Sharing documents between logged-in users who have several devices, with a real closed edge.

import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import type { Doc } from 'yjs'
import {
  dismissDocument,
  type ListedDocument,
  listDocuments,
  openPrivateDocument,
  type PrivateDocument,
  watchDocuments,
} from '../../../../client/features/documents/index.ts'
import { syncClosedDocuments } from '../../../../client/features/documents/list/background-sync.ts'
import { getOpenVaults } from '../../../../client/features/documents/vault/open-vaults.ts'
import { getFeatureHost } from '../../../../client/host/feature-registry.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { newUser, openUser, type UserOptions } from '../../../support/clients/users.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { body, saved, shows, synced, text } from '../helpers.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

const open = (userId: string, device = 1, options?: UserOptions) =>
  openUser(edge.url, userId, device, { relayOnly: true, ...options })
const user = async (name: string) => {
  const userId = newUser(name)
  return { userId, client: await open(userId) }
}
const roles = ({ members }: PrivateDocument) =>
  members.list().map(({ userId, role }) => [userId, role])
const summary = (list: ListedDocument[]) => list.map(({ name, sharedBy }) => [name, sharedBy])
const backgroundSync = (waypost: ReadyWaypost) =>
  syncClosedDocuments(getOpenVaults(waypost), { isRefresh: true })
const initial = (doc: Doc) => body({ doc }).insert(0, 'plan')

function watched(waypost: ReadyWaypost) {
  const lists: ListedDocument[][] = []
  onTestFinished(watchDocuments(waypost, (list) => void lists.push(list)))
  return () => lists.at(-1) && summary(lists.at(-1) ?? [])
}

it('a user who was offline opens a shared document on a new device, after a key rotation and while the admin is offline', async () => {
  const [ada, bob, cy] = await Promise.all([user('ada'), user('bob'), user('cy')])
  await bob.client.close()
  const spec = await openPrivateDocument(ada.client, 'spec', { initial }).ready
  await spec.members.add({ userId: bob.userId }, 'write')
  expect(roles(spec).at(-1)).toEqual([bob.userId, 'write'])
  await spec.members.add(cy.client.id, 'read')
  expect(summary(await listDocuments(cy.client))).toEqual([['spec', ada.userId]])
  await spec.members.remove({ userId: cy.userId })
  expect(await listDocuments(cy.client)).toEqual([])
  await expect(openPrivateDocument(cy.client, spec.url).ready).rejects.toMatchObject({
    code: 'not-allowed',
  })
  body(spec).insert(0, 'new ')
  await saved(spec)
  await ada.client.close()

  const phone = await open(bob.userId, 2)
  const own = await openPrivateDocument(phone, 'spec').ready
  await backgroundSync(phone)
  const [shared, listedOwn] = await listDocuments(phone)
  expect(shared).toEqual({
    id: spec.id,
    url: spec.url,
    name: 'spec',
    sharedBy: ada.userId,
    bytes: 0,
    openedAt: undefined,
  })

  expect(listedOwn).toMatchObject({ id: own.id, name: 'spec', sharedBy: undefined })
  expect(await getFeatureHost(phone, 'documents').storage.list(`roster/${spec.id}`)).toEqual([])
  const copy = await openPrivateDocument(phone, spec.url).ready
  await shows(copy, 'new plan')
  await expect
    .poll(() => roles(copy))
    .toEqual([
      [ada.userId, 'admin'],
      [bob.userId, 'write'],
    ])

  body(copy).insert(0, 'our ')
  await saved(copy)
  expect(text(own)).toBe('')

  // The share is deleted once the catalogue has the document, and its name and sender survive that.
  const stored = () =>
    listDocuments(phone).then(() => getFeatureHost(phone, 'documents').storage.get('shares'))
  await expect.poll(async () => (await stored())?.length).toBeLessThan(4)
  const tablet = await open(bob.userId, 3)
  expect(summary(await listDocuments(tablet))).toEqual([
    ['spec', ada.userId],
    ['spec', undefined],
  ])
  await shows(await openPrivateDocument(tablet, spec.url).ready, 'our new plan')
})

it('refuses to dismiss an opened document, which `listed: false` takes off the list instead', async () => {
  const { client } = await user('ada')
  const spec = await openPrivateDocument(client, 'spec', { initial }).ready
  await expect.poll(() => listDocuments(client)).toHaveLength(1)
  await expect(dismissDocument(client, spec.url)).rejects.toMatchObject({ code: 'not-found' })
  await spec.close()
  await (await openPrivateDocument(client, spec.url, { listed: false }).ready).close()
  await expect.poll(() => listDocuments(client)).toEqual([])
})

it('a watched list follows shares, dismissals, other devices, removals and a second addition', async () => {
  const [ada, bob] = await Promise.all([user('ada'), user('bob')])
  const [laptop, phone] = [watched(bob.client), watched(await open(bob.userId, 2))]
  const both = (list: unknown[]) => expect.poll(() => [laptop(), phone()]).toEqual([list, list])
  await both([])
  const spec = await openPrivateDocument(ada.client, 'spec', { initial }).ready
  const add = () => spec.members.add({ userId: bob.userId }, 'write')
  await add()
  await both([['spec', ada.userId]])
  await dismissDocument(bob.client, spec.url)
  await both([])
  await add()
  await both([['spec', ada.userId]])

  const copy = await openPrivateDocument(bob.client, spec.url).ready
  await expect
    .poll(() => roles(copy))
    .toEqual([
      [ada.userId, 'admin'],
      [bob.userId, 'write'],
    ])

  const changed = vi.fn()
  copy.on('members', changed)
  await spec.members.remove({ userId: bob.userId })
  await expect.poll(() => copy.error?.code).toBe('removed')
  expect(roles(copy)).toEqual([])
  expect(changed).toHaveBeenLastCalledWith([])
  await both([])

  body(spec).insert(0, 'new ')
  await add()
  await both([['spec', ada.userId]])
  await shows(await openPrivateDocument(bob.client, spec.url).ready, 'new plan')
  await openPrivateDocument(bob.client, 'diary').ready
  await both([
    ['diary', undefined],
    ['spec', ada.userId],
  ])
})

it('adding a member again changes its role, and a demotion changes the keys but keeps its earlier edits', async () => {
  const [ada, bob, cy] = await Promise.all([user('ada'), user('bob'), user('cy')])
  const spec = await openPrivateDocument(ada.client, 'spec').ready
  await spec.members.add({ userId: bob.userId }, 'admin')
  const copy = await openPrivateDocument(bob.client, spec.url).ready
  await copy.members.add({ userId: cy.userId }, 'read')
  expect(summary(await listDocuments(cy.client))).toEqual([['spec', bob.userId]])
  const link = await copy.members.invite('admin')
  body(copy).insert(0, 'kept')
  await saved(copy)

  await spec.members.add({ userId: bob.userId }, 'read')
  await expect.poll(() => copy.role).toBe('read')
  body(copy).insert(0, 'later ')
  expect(copy.error?.code).toBe('read-only')
  await expect(copy.members.add({ userId: cy.userId }, 'write')).rejects.toMatchObject({
    code: 'not-allowed',
  })
  await expect(openPrivateDocument((await user('dan')).client, link).ready).rejects.toMatchObject({
    code: 'not-allowed',
  })
  const reader = await openPrivateDocument(cy.client, spec.url).ready
  await shows(reader, 'kept')

  await spec.members.add({ userId: bob.userId }, 'write')
  await expect.poll(() => copy.error?.code).toBe('discarded')
  body(await openPrivateDocument(bob.client, spec.url).ready).insert(0, 'still ')
  await shows(reader, 'still kept')
  await expect(spec.members.add({ userId: ada.userId }, 'read')).rejects.toMatchObject({
    code: 'not-allowed',
  })
  await expect(spec.members.add({ userId: 'nobody' }, 'read')).rejects.toMatchObject({
    code: 'not-found',
    reason: 'user-unknown',
  })
  await expect(spec.members.add(cy.userId, 'read')).rejects.toThrow(TypeError)
})

it("the edge takes a share only from an admin and for a member, and lets nobody delete another user's share", async () => {
  const [ada, bob, eve] = await Promise.all([user('ada'), user('bob'), user('eve')])
  const spec = await openPrivateDocument(ada.client, 'spec').ready
  const trap = await openPrivateDocument(eve.client, 'trap').ready
  await spec.members.add({ userId: bob.userId }, 'write')
  await spec.members.add({ userId: eve.userId }, 'write')
  await synced(trap)
  const send = async (method: string, { id }: PrivateDocument) => {
    const init = { method, body: method === 'PUT' ? new Uint8Array(1_200) : null }
    return (
      await getFeatureHost(eve.client, 'documents').edge.fetch(
        `v1/documents/${id}/shares/${bob.client.id}`,
        init,
      )
    ).status
  }

  expect([await send('PUT', spec), await send('PUT', trap), await send('DELETE', spec)]).toEqual([
    403, 403, 200,
  ])
  expect(summary(await listDocuments(bob.client))).toEqual([['spec', ada.userId]])
})

it('a token that allows no documents still lists them', async () => {
  const [ada, bob] = await Promise.all([user('ada'), user('bob')])
  const spec = await openPrivateDocument(ada.client, 'spec').ready
  await spec.members.add({ userId: bob.userId }, 'write')
  const phone = await open(bob.userId, 2, { access: { documents: [] } })
  expect(summary(await listDocuments(phone))).toEqual([['spec', ada.userId]])
  await expect(openPrivateDocument(phone, spec.url).ready).rejects.toThrow(
    'the user may not open this document',
  )
})

it.each(['at once', 'offline'])(
  'two devices that create a document %s get one document, with its initial content once',
  async (when) => {
    const ada = newUser('ada')
    const devices = [await open(ada), await open(ada, 2)]

    if (when === 'offline') {
      await edge.kill()
    }

    const copies = devices.map((device) => openPrivateDocument(device, 'spec', { initial }))
    for (const copy of copies) {
      await expect.poll(() => text(copy)).toContain('plan')
      body(copy).insert(4, '!')
    }

    if (when === 'offline') {
      await edge.up()
    }

    for (const copy of copies) {
      await shows(copy, 'plan!!')
    }

    for (const copy of copies) {
      body(copy).delete(0, text(copy).startsWith('plan') ? 4 : 0)
    }

    await Promise.all(copies.map((copy) => saved(copy)))
    await shows(await openPrivateDocument(await open(ada, 3), 'spec', { initial }).ready, '!!')
  },
)
