// The backend passes the content of a room's document on, and leaves all of Yjs to its caller.

import { readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import * as Y from 'yjs'
import { openDocument } from '../../../client/features/documents/index.ts'
import { Replica } from '../../../client/features/documents/replica.ts'
import { AclChanges } from '../../../client/features/documents/vault/acl-changes.ts'
import { LogConnection } from '../../../client/features/documents/vault/connection.ts'
import { getOpenVaults } from '../../../client/features/documents/vault/open-vaults.ts'
import { replayIntoDoc } from '../../../client/features/documents/yjs.ts'
import { createBackend } from '../../../client/features/server/index.ts'
import { IdlePool } from '../../../client/features/server/member/idle-pool.ts'
import {
  editDocument,
  type JobContext,
  readDocument,
} from '../../../client/features/server/member/jobs.ts'
import { groupSeed, RoomLog } from '../../../client/features/server/member/room-log.ts'
import type { BackendSession } from '../../../client/features/server/member/session.ts'
import { Transport } from '../../../client/features/server/transport.ts'
import { getFeatureHost } from '../../../client/host/index.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import { memberKeys } from '../../../protocol/features/documents/crypto/member-keys.ts'
import { ZERO_HASH } from '../../../protocol/features/documents/entry.ts'
import {
  encodePageFrame,
  parseDocumentFrame,
  parsePage,
} from '../../../protocol/features/documents/frames.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { harmfulUpdate } from '../documents/hostile-updates.ts'

let edge: LocalEdge

beforeAll(async () => {
  const limits = { TEST_DOCUMENT_CHECKPOINT_ENTRIES: 4, DOCUMENT_BYTES_MAX: 1_000 * KIB }
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET, ...limits } })
})
afterAll(() => edge.stop())

const backend = () => createBackend({ TOKEN_SECRET }, { edge: edge.url })
const jobs = () => new Transport({ TOKEN_SECRET }, { edge: edge.url })

const push = (room: string, card: unknown) =>
  backend().editDocument(room, (doc) => doc.getArray().push([card]))
const cardsOf = async (room: string) => (await backend().readDocument(room)).getArray().toArray()

function updateOf(edit: (doc: Y.Doc) => void): Uint8Array {
  const doc = new Y.Doc()
  edit(doc)
  return Y.encodeStateAsUpdate(doc)
}

/** Lets the object's jobs run in this process, where a spy can watch them. */
async function localMember(): Promise<JobContext> {
  const waypost = await openClient(edge.url, withAccess({}))
  const documents: BackendSession['documents'] = new IdlePool({
    idleMs: 0,
    open: (room) => RoomLog.open(waypost, room, 'content'),
    isUsable: () => true,
    close: async (log) => log.close(),
    onCloseError: (error) => expect.unreachable(String(error)),
  })

  onTestFinished(() => documents.closeAll())
  return { withSession: (work) => work({ waypost, documents } as BackendSession) } as JobContext
}

it('applies no content in the object, where a slow edit would stall every room', async () => {
  const [member, room] = [await localMember(), newRoom()]
  const updates = [...'abcdef'].map((card) => updateOf((doc) => doc.getArray().push([card])))
  const integrate = vi.spyOn(Y.Item.prototype, 'integrate')
  onTestFinished(() => integrate.mockRestore())

  for (const update of updates) {
    await editDocument(member, { room, update })
  }

  const latest = await readDocument(member, { room })
  const dated = await readDocument(member, { room, at: new Date(Date.now() + 60_000) })

  expect(integrate.mock.calls.length).toBe(0)
  expect([latest, dated]).toMatchObject([{ updates }, { updates }])
})

it('compacts a log that only the server writes, and a page reads the result', async () => {
  const room = newRoom()
  const cards = [0, 1, 2, 'large'.repeat(40 * KIB), 4, 5, 6, 7, 8, 9]
  for (const card of cards) {
    await push(room, card)
  }

  const { updates } = await jobs().runJob('readDocument', { room })
  expect(updates.length).toBeLessThanOrEqual(5)
  expect(await cardsOf(room)).toEqual(cards)

  const page = await openDocument((await openClient(edge.url, withAccess({}))).room(room)).ready
  await page.sync()
  expect(page.doc.getArray().toArray()).toEqual(cards)
})

it('counts malformed and harmful entries as empty, also in the checkpoint', async () => {
  const room = newRoom()
  await push(room, 'before')

  for (const update of [Uint8Array.of(9, 9, 9), harmfulUpdate()]) {
    await jobs().runJob('editDocument', { room, update })
  }

  const dated = await backend().readDocument(room, { at: new Date(Date.now() + 60_000) })
  expect([...dated.share.keys()]).toEqual([''])
  await push(room, 'after')
  expect(await cardsOf(room)).toEqual(['before', 'after'])

  const { updates } = await jobs().runJob('readDocument', { room })
  expect(updates.flatMap((update) => Y.decodeUpdate(update).structs).length).toBe(2)
})

it('stores a burst of edits, although checkpoints are written meanwhile', async () => {
  const room = newRoom()
  const cards = Array.from({ length: 120 }, (_, card) => card)
  await Promise.all(cards.map((card) => push(room, card)))

  expect(new Set(await cardsOf(room))).toEqual(new Set(cards))
})

it('compacts a full log to make room, and rejects an edit that still does not fit', async () => {
  const room = newRoom()
  const replace = (size: number) =>
    backend().editDocument(room, (doc) => doc.getMap().set('file', new Uint8Array(size)))

  await replace(900 * KIB)
  await replace(1)
  await replace(600 * KIB)
  await replace(601 * KIB)
  await expect(replace(2_000 * KIB)).rejects.toMatchObject({ code: 'too-large' })

  const doc = await backend().readDocument(room)
  expect(doc.getMap<Uint8Array>().get('file')?.length).toBe(601 * KIB)
})

async function openLog(...args: Parameters<typeof RoomLog.open>): Promise<RoomLog> {
  const log = await RoomLog.open(...args)
  onTestFinished(() => log.close())
  return log
}

const fileUpdate = (bytes: number) =>
  updateOf((doc) => doc.getArray().push([new Uint8Array(bytes)]))

it('hands out a request for a checkpoint once, and no large edit displaces its upload', async () => {
  const log = await openLog(await openClient(edge.url, withAccess({})), newRoom(), 'content')
  await log.append(fileUpdate(300 * KIB))
  await log.append(fileUpdate(1))

  const [{ updates, checkpointRequest }, second] = await Promise.all([log.read(), log.read()])
  expect(second.checkpointRequest).toBeUndefined()

  const [checkpoint, edit] = [Y.mergeUpdates([...updates]), fileUpdate(200 * KIB)]
  await Promise.all([log.compact(checkpointRequest as never, checkpoint), log.append(edit)])

  const sizes = (await log.read()).updates.map(({ length }) => length)
  expect(sizes).toEqual([checkpoint.length, edit.length])
})

it('repeats a rotation that an edit has overtaken, and retains that edit', async () => {
  const [server, room] = [await openClient(edge.url, withAccess({})), newRoom()]
  const acl = await openLog(server, room, 'acl')
  await acl.addGroup('write')
  const log = await openLog(server, room, 'content')

  const { suite } = getFeatureHost(server, 'documents')
  const self = await memberKeys(suite, await groupSeed(server, acl.epoch, 'write'))
  const id = fromBase64url(acl.epoch.id) as Uint8Array
  const vaults = getOpenVaults(await openClient(edge.url, withAccess({})))
  const writer = await Replica.load(vaults, { id, self, room: { name: room } })
  await vaults.connect(writer.vault)

  // The writer appends after the rotation has been built.
  const { removeGroups } = AclChanges.prototype
  const builds = vi.spyOn(AclChanges.prototype, 'removeGroups')
  onTestFinished(() => builds.mockRestore())
  builds.mockImplementationOnce(async function (this: AclChanges) {
    const entry = await removeGroups.call(this)
    writer.doc.getArray().push(['late'])
    await writer.sync()
    return entry
  })

  await acl.rotate()

  expect(acl.epoch.roles).toEqual([])
  expect(
    replayIntoDoc((await log.read()).updates)
      .getArray()
      .toArray(),
  ).toEqual(['late'])
})

it('erases its stored ACL once it has read the deletion', async () => {
  const [server, room] = [await openClient(edge.url, withAccess({})), newRoom()]
  const log = await openLog(server, room, 'acl')
  expect(await RoomLog.exists(server, room)).toBe(true)

  await expect(log.delete()).rejects.toMatchObject({ code: 'deleted' })
  expect(await RoomLog.exists(server, room)).toBe(false)
})

it("keeps a document that only the edge's word says is deleted for good", async () => {
  const [server, room] = [await openClient(edge.url, withAccess({})), newRoom()]
  const first = await openLog(server, room, 'acl')
  await first.addGroup('write')
  await first.rotate()

  const forge = vi.spyOn(LogConnection.prototype, 'noteFrame').mockImplementation((frame) => {
    const page = frame.kind === 'page' ? parsePage(frame.payload) : undefined
    if (page?.aclVersion === 3) {
      const forged = encodePageFrame({ ...page, isDeletionFinal: true, aclHash: ZERO_HASH })
      Object.assign(frame, parseDocumentFrame(forged))
    }
  })
  onTestFinished(() => forge.mockRestore())

  await expect(openLog(server, room, 'acl')).rejects.toMatchObject({ code: 'unverified' })
})

it('reconnects, and uploads its stored ACL to an edge that has lost the document', async () => {
  const waypost = await openClient(edge.url, withAccess({}))
  const [closed, open] = [newRoom(), newRoom()]
  const first = await openLog(waypost, closed, 'acl')
  await first.addGroup('write')
  await first.rotate()
  await first.addGroup('read')
  first.close()

  const log = await openLog(waypost, open, 'content')
  await log.append(fileUpdate(1))
  await log.read()

  await edge.kill()
  const lost = readdirSync(edge.objects).filter((name) => name.includes('DocumentLog'))
  expect(lost).toHaveLength(1)
  rmSync(join(edge.objects, lost[0] ?? ''), { recursive: true })
  await edge.up()

  expect((await openLog(waypost, closed, 'acl')).epoch).toEqual(first.epoch)

  const update = fileUpdate(2)
  await log.append(update)
  expect(await log.read()).toEqual({ updates: [update] })
}, 20_000)
