// Tests what shared documents put into the edge's log and the device's storage. The edge requires
// tokens, so all sockets hold leases. The tests of the public API are in test/contract/documents.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { identitiesIn } from '../../../../client/core/identity/identities.ts'
import {
  listDocuments,
  openDocument,
  openPrivateDocument,
  type PrivateDocument,
  type SharedDocument,
} from '../../../../client/features/documents/index.ts'
import { syncClosedDocuments } from '../../../../client/features/documents/list/background-sync.ts'
import { getOpenVaults } from '../../../../client/features/documents/vault/open-vaults.ts'
import { getFeatureHost } from '../../../../client/host/feature-registry.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import { tryDecode } from '../../../../protocol/core/wire/frames.ts'
import { documentFrame } from '../../../../protocol/features/documents/frames.ts'
import { LIVE_BYTES_MAX } from '../../../../protocol/features/documents/limits.ts'
import { cheapenPasswords } from '../../../support/clients/cheap-passwords.ts'
import { codeOf, openClient } from '../../../support/clients/clients.ts'
import { CLOSED, withAccess, withAccessFor } from '../../../support/clients/tokens.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { accessOf, body, rawSocket, saved, shows, synced, text } from '../helpers.ts'

cheapenPasswords()

const password = 'correct horse'
const directory = mkdtempSync(join(tmpdir(), 'waypost-documents-'))
let edge: LocalEdge
let name = ''

beforeAll(async () => {
  edge = await LocalEdge.start({
    vars: { ...CLOSED, TEST_DOCUMENT_CHECKPOINT_ENTRIES: 4 },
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
const users = ({ peers }: PrivateDocument) => peers.flatMap(({ presence }) => presence.user ?? [])
const raw = async (waypost: ReadyWaypost, link: string, ...messages: Uint8Array[]) =>
  rawSocket(edge.url, await accessOf(waypost, link), {
    messages,
    token: await withAccess({}).token(),
  })

async function whenReady(document: SharedDocument) {
  await document.ready
  return { state: document.state, text: text(document) }
}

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

it('edits and presence are encrypted, both live and in the log', async () => {
  const waypost = await client()
  const ada = await openPrivateDocument(waypost, name).ready
  ada.updatePresence({ user: 'secret Ada' })
  const bob = await openPrivateDocument(await client(), await ada.members.invite('write')).ready
  await expect.poll(() => users(bob)).toEqual(['secret Ada'])
  const spy = await raw(waypost, ada.url)
  await expect.poll(() => spy.frames('presence').length).toBeGreaterThan(0)
  const places: string[] = []
  ada.on('status', (document) => places.push(document.saved))
  body(ada).insert(0, 'a secret plan')
  await shows(bob, 'a secret plan')
  await saved(ada)
  expect(places).toEqual(['memory', 'edge'])
  expect(spy.frames('edit')).toHaveLength(1)
  expect(Buffer.concat(spy.received).includes('secret')).toBe(false)
  await ada.close()
  await expect.poll(() => users(bob)).toEqual([])
})

it('one writer compacts the log, and a new member loads the checkpoint', async () => {
  const [owner, guest] = await Promise.all([client(), client()])
  const ada = await openPrivateDocument(owner, name).ready
  const links = [await ada.members.invite('read'), await ada.members.invite('read')] as const
  await (await openPrivateDocument(guest, links[0]).ready).close()

  // A document that stays open would wait several seconds between its uploads.
  await ada.close()
  for (const letter of 'abcd') {
    await appendEntry(owner, ada.url, letter)
  }

  const stored = async () => {
    const reader = await raw(owner, ada.url)
    const { checkpoint, entries } = await reader.firstPage()
    reader.socket.close()

    return { hasCheckpoint: checkpoint.length > 0, entries: entries.length }
  }

  await openPrivateDocument(owner, name).ready
  await expect.poll(stored).toEqual({ hasCheckpoint: true, entries: 0 })
  await shows(await openPrivateDocument(await client(), links[1]).ready, 'abcd')
})

// Covers classic-jazz#3320, in which edits were never sent if their document was not opened again.
it('background sync uploads the edits of closed documents, and downloads them to a device that imports the identity', async () => {
  const first = await client('ada')
  await edge.kill()

  const openBoth = (waypost: ReadyWaypost) => [
    openPrivateDocument(waypost, name),
    openDocument(waypost.room(name, { password })),
  ]

  for (const document of openBoth(first)) {
    body(document).insert(0, 'offline')
    await saved(document, 'device')
  }

  await first.close()
  await edge.up()
  const sync = (waypost: ReadyWaypost) =>
    syncClosedDocuments(getOpenVaults(waypost), { isRefresh: true })
  await sync(await client('ada'))
  const identities = identitiesIn(directory)
  await identities.import(
    `phone-${name}`,
    await identities.export(`ada-${name}`, password),
    password,
  )

  const phone = await client('phone')
  const listed = await listDocuments(phone)
  expect(listed.map((each) => each.name)).toEqual([name, name])
  await sync(phone)

  // A document that is ready before it is online has its content from the device.
  for (const opening of openBoth(phone).map(whenReady)) {
    expect(await opening).toEqual({ state: 'offline', text: 'offline' })
  }
})

it('a device that is out of space deletes fully synced closed documents, but never unsent edits', async () => {
  const waypost = await client('ada')
  const closed = await openPrivateDocument(waypost, 'closed').ready
  body(closed).insert(0, 'at the edge')
  await saved(closed)
  await closed.close()
  const { storage } = getFeatureHost(waypost, 'documents')
  const commit = storage.commit
  let isAlwaysFull = false
  storage.commit = async (changes) => {
    const isFull =
      isAlwaysFull ||
      (await storage.list('log/')).some(([, row]) => Buffer.from(row).includes('at the edge'))
    if (isFull && [...changes.keys()].some((key) => key.startsWith('pending/'))) {
      throw new Error('full')
    }

    await commit(changes)
  }

  const ada = await openPrivateDocument(waypost, name).ready
  body(ada).insert(0, 'a')
  await expect.poll(() => ada.saved).not.toBe('memory')
  expect([ada.error?.code, await storage.list(`log/${closed.id}/rows/`)]).toEqual([undefined, []])

  // What is left of the copy does not count as its content.
  const reopened = await whenReady(openPrivateDocument(waypost, 'closed'))
  expect(reopened).toEqual({ state: 'online', text: 'at the edge' })

  isAlwaysFull = true
  body(ada).insert(0, 'b')
  await expect.poll(() => ada.error?.code).toBe('storage-failed')
  expect(ada.saved).not.toBe('device')
})

it('the log server closes sockets that send malicious frames, and reveals nothing to non-members', async () => {
  const waypost = await client()
  const ada = await openPrivateDocument(waypost, name).ready
  await synced(ada)
  const reasonFor = async (...messages: Uint8Array[]) =>
    (await raw(waypost, ada.url, ...messages)).closed
  expect(await reasonFor(Uint8Array.of(1))).toBe('malformed')
  expect(await reasonFor(documentFrame('append', 0, new Uint8Array(60).fill(1)))).toBe('malformed')
  expect(await reasonFor(documentFrame('left'))).toBe('unexpected')
  expect(await reasonFor(documentFrame('edit', 0, new Uint8Array(2 * LIVE_BYTES_MAX)))).toBe(
    'too-large',
  )
  expect(await reasonFor(...Array(900).fill(documentFrame('sweep')))).toBe('rate-limited')
  const stranger = await raw(await client(), ada.url)
  body(ada).insert(0, 'a')
  await saved(ada)
  expect(stranger.received).toEqual([documentFrame('denied', 1, Uint8Array.of(0))])
})

it('a closed edge enforces the rights in tokens, and closes sockets that do not renew their lease', async () => {
  const waypost = await client()
  const ada = await openPrivateDocument(waypost, name).ready
  const link = await ada.members.invite('write')
  const token = await withAccessFor(5_000).token()
  const { received } = await rawSocket(edge.url, await accessOf(waypost, ada.url), { token })
  expect(
    await codeOf(
      openPrivateDocument(await client(undefined, withAccess({ rights: ['mail'] })), link).ready,
    ),
  ).toBe('not-allowed')
  const eve = await openPrivateDocument(
    await client(undefined, withAccess({ rights: ['join', 'presence'] })),
    link,
  ).ready
  body(eve).insert(0, 'e')
  await expect.poll(() => eve.error?.code).toBe('read-only')
  eve.updatePresence({ user: 'Eve' })
  await expect.poll(() => users(ada)).toEqual(['Eve'])

  // The object closes the socket at its first event after the lease has ended.
  const framesAfterEvent = () => {
    ada.updatePresence({ at: Date.now() })
    return received.map((bytes) => tryDecode(bytes))
  }
  await expect
    .poll(framesAfterEvent, { interval: 250 })
    .toContainEqual(expect.objectContaining({ code: 'lease-ended' }))
  expect([text(ada), ada.state === 'online']).toEqual(['', true])
})
