// Tests members who try to evade their removal or demotion, and strangers who try to block a user,
// with a real closed edge.
import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import {
  listDocuments,
  openPrivateDocument,
  type PrivateDocument,
} from '../../../../client/features/documents/index.ts'
import { syncClosedDocuments } from '../../../../client/features/documents/list/background-sync.ts'
import { Replica } from '../../../../client/features/documents/replica.ts'
import type { DocumentAccess } from '../../../../client/features/documents/vault/access.ts'
import { LogConnection } from '../../../../client/features/documents/vault/connection.ts'
import { getOpenVaults } from '../../../../client/features/documents/vault/open-vaults.ts'
import { getFeatureHost } from '../../../../client/host/feature-registry.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import { replaceIdentity } from '../../../../client/users.ts'
import { memberKeys } from '../../../../protocol/features/documents/crypto/member-keys.ts'
import { codeOf } from '../../../support/clients/clients.ts'
import { CLOSED } from '../../../support/clients/tokens.ts'
import { newUser, openUser, secretOf, type UserOptions } from '../../../support/clients/users.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { accessOf, body, saved, shows, synced } from '../helpers.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: CLOSED })
})
afterAll(() => edge?.stop())
afterEach(() => void vi.restoreAllMocks())

const open = (userId: string, device = 1, options?: UserOptions) =>
  openUser(edge.url, userId, device, { relayOnly: true, ...options })
const roles = ({ members }: PrivateDocument) => members.list().map(({ role }) => role)
const replace = (waypost: ReadyWaypost, version = 2) =>
  replaceIdentity(waypost, {
    secret: () => secretOf(waypost.userId ?? '', version),
  })
const { append } = LogConnection.prototype

async function setUp(role: 'write' | 'admin', options?: UserOptions) {
  const who = { userId: newUser('mallory') }
  const [ada, mallory] = await Promise.all([open(newUser('ada')), open(who.userId, 1, options)])
  const spec = await openPrivateDocument(ada, 'spec').ready
  await spec.members.add(who, role)

  return { ada, mallory, who, spec, access: await accessOf(mallory, spec.url) }
}

/** Moves a membership to a throwaway key, as a modified client can. */
async function moveAway(
  waypost: ReadyWaypost,
  { id, self: former }: DocumentAccess,
): Promise<DocumentAccess> {
  const host = getFeatureHost(waypost, 'documents')
  const access = { id, self: await memberKeys(host.suite, host.suite.random(32)), former: [former] }
  const { vault } = await Replica.load(getOpenVaults(host.waypost), access)
  vault.dispatch({ kind: 'connect' })
  await expect.poll(() => vault.members.slot).toBeDefined()
  await vault.close()

  return access
}

/** Holds the next `remove` entry back until the attacker has made its move. */
function beforeRemoval(attack: () => Promise<unknown>): void {
  const spy = vi.spyOn(LogConnection.prototype, 'append')
  spy.mockImplementation(async function (this: LogConnection, upload, ...rest) {
    if (upload.entry.kind === 'remove') {
      spy.mockRestore()
      await attack()
    }

    return append.call(this, upload, ...rest)
  })
}

it('removes a member whose replacement of its key overtakes the removal', async () => {
  const { mallory, who, spec, access } = await setUp('write')
  beforeRemoval(() => moveAway(mallory, access))
  await spec.members.remove(who)
  expect(roles(spec)).toEqual(['admin'])
})

it('demotes and removes a member through a chain of replacements and role changes', async () => {
  const { mallory, who, spec, access } = await setUp('write')
  const moved = await moveAway(mallory, await moveAway(mallory, access))
  await spec.members.add(who, 'read')
  expect(roles(spec)).toEqual(['admin', 'read'])
  await moveAway(mallory, moved)
  await spec.members.remove(mallory.id)
  expect(roles(spec)).toEqual(['admin'])
})

it("demotes and removes a user's previous identity too, but never promotes it", async () => {
  const { mallory, who, spec, access } = await setUp('write')
  await moveAway(mallory, access)
  await open(who.userId, 2, { version: 2, replace: { identity: true } })
  await spec.members.add(who, 'admin')
  expect(roles(spec)).toEqual(['admin', 'write', 'admin'])
  await spec.members.add(who, 'read')
  expect(roles(spec)).toEqual(['admin', 'read', 'read'])
  await spec.members.remove(who)
  expect(roles(spec)).toEqual(['admin'])
})

it('does not report an invitation as cancelled if a join overtakes the cancellation', async () => {
  const [ada, mallory] = await Promise.all([open(newUser('ada')), open(newUser('mallory'))])
  const spec = await openPrivateDocument(ada, 'spec').ready
  const url = await spec.members.invite('write')
  beforeRemoval(() => openPrivateDocument(mallory, url).ready)
  expect(await codeOf(spec.members.remove(url))).toBe('not-found')
})

it('an admin with a read-only token can remove nobody, but can still replace its identity', async () => {
  const { ada, mallory, spec } = await setUp('admin', {
    access: { readOnly: ['*'], mayReplaceIdentity: true },
  })
  const copy = await openPrivateDocument(mallory, spec.url).ready
  await synced(copy)
  expect(await codeOf(copy.members.remove(ada.id))).toBe('not-allowed')
  await ada.close()
  expect(await replace(mallory)).toMatchObject({ lost: [], unrotated: [spec.url] })
})

it('replaceIdentity lists a document whose rotation the edge has refused, and none that it has rotated', async () => {
  const ada = await open(newUser('ada'))
  const documents = [
    await openPrivateDocument(ada, 'spec').ready,
    await openPrivateDocument(ada, 'notes').ready,
  ]
  for (const document of documents) {
    body(document).insert(0, 'text')
    await saved(document)
  }

  let refused: LogConnection | undefined
  vi.spyOn(LogConnection.prototype, 'append').mockImplementation(async function (
    this: LogConnection,
    upload,
    ...rest
  ) {
    if (upload.entry.kind === 'remove') {
      refused ??= this
    }

    return this === refused ? 'not-allowed' : append.call(this, upload, ...rest)
  })

  const urls = documents.map(({ url }) => url)
  expect(await replace(ada)).toMatchObject({ lost: [], unrotated: [expect.toBeOneOf(urls)] })
})

it('a share that cannot be moved does not block replaceIdentity', async () => {
  const { mallory, spec } = await setUp('admin')
  vi.spyOn(LogConnection.prototype, 'append').mockImplementation(async function (
    this: LogConnection,
    upload,
    ...rest
  ) {
    return upload.entry.kind === 'replace' ? 'quota' : append.call(this, upload, ...rest)
  })

  expect((await replace(mallory)).lost).toEqual([spec.url])
})

it('a share that has moved to a new identity is not synced until the user opens it', async () => {
  const { mallory, who, spec } = await setUp('write')
  body(spec).insert(0, 'large')
  await saved(spec)
  await replace(mallory)
  const phone = await open(who.userId, 2, { version: 2 })
  const host = getFeatureHost(phone, 'documents')
  await syncClosedDocuments(getOpenVaults(host.waypost), { isRefresh: true })
  expect(await host.storage.list(`roster/${spec.id}/`)).toEqual([])
  expect(await listDocuments(phone)).toMatchObject([{ id: spec.id, openedAt: undefined }])
  await shows(await openPrivateDocument(phone, spec.url).ready, 'large')
  await expect.poll(() => listDocuments(phone)).toMatchObject([{ openedAt: expect.any(Date) }])
})
