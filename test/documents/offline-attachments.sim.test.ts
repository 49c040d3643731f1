// Tests files that are attached to a document while the edge is out of reach, in virtual time.

import { beforeEach, expect, it } from 'vitest'
import type { Attachment } from '../../client/attachments.ts'
import { CHUNK_BYTES, QUEUED_FILE_BYTES_MAX } from '../../protocol/attachments/limits.ts'
import { errorCode, HOUR, MINUTE, startTeam, type Tab, type Team } from '../sim/clients/team.ts'
import { createFile } from './simulated-file.ts'

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function openIn(tab: Tab, name = 'board') {
  const board = await tab.run((waypost) => team.sdk.openDocument(waypost, name))

  const attach = (file = createFile()) =>
    tab.run(async () => {
      const attachment = await board.attach(file)
      board.doc.getMap().set('photo', attachment)
      return attachment
    })
  const download = (attachment: Attachment) =>
    tab.run((waypost) => team.sdk.attachments.download(waypost, attachment))
  const countStoredChunks = () =>
    tab.run(async (waypost) => {
      const { storage } = team.sdk.getFeatureHost(waypost, 'attachments')
      return (await storage.list('queued-chunks/')).length
    })

  return { tab, device: tab.device, board, attach, download, countStoredChunks }
}

async function open(userId: string, name?: string) {
  return openIn(await team.device(userId).open(), name)
}

/** Opens Ada's board, and shares it with Bob. */
async function openShared() {
  const ada = await open('ada')
  await ada.tab.run(() => ada.board.doc.getMap().set('title', 'Trip'))
  const bob = await open('bob', await ada.tab.run(() => ada.board.members.invite('write')))
  await team.advance(MINUTE)

  return { ada, bob }
}

it('resolves online only when the edge has the file, without storing it on the device', async () => {
  const { ada, bob } = await openShared()
  const fractions: number[] = []
  const onProgress = (fraction: number) => void fractions.push(fraction)
  const photo = await ada.tab.run(() =>
    ada.board.attach(createFile(2 * CHUNK_BYTES), { onProgress }),
  )

  expect([fractions, ada.board.saved]).toEqual([[0.5, 1], 'edge'])
  expect(await ada.countStoredChunks()).toBe(0)
  expect(await errorCode(bob.download(photo))).toBe('none')
})

it('keeps a file through a crash, uploads it later, and then releases it', async () => {
  const { ada, bob } = await openShared()
  ada.device.goOffline()
  const photo = await ada.tab.run(() => ada.board.attach(createFile(600_000)))

  expect(ada.board.saved).toBe('device')
  expect(await ada.tab.run(() => ada.board.attach(photo))).toEqual(photo)
  await expect(ada.tab.run((waypost) => waypost.signOut())).rejects.toThrow('1 attached file')
  await expect(bob.download(photo)).rejects.toMatchObject({
    code: 'not-found',
    message: expect.stringContaining('not been uploaded yet'),
  })

  ada.device.crash()
  const [first, second] = [await open('ada'), await open('ada')]
  expect([first.board.saved, second.board.saved]).toEqual(['device', 'device'])
  expect(await first.download(photo)).toMatchObject({ name: 'photo.png', size: 600_000 })

  ada.device.goOnline()
  await team.until(() => first.board.saved === 'edge' && second.board.saved === 'edge')
  expect(await bob.download(photo)).toMatchObject({ size: 600_000 })
  expect(await first.countStoredChunks()).toBe(0)
  await first.tab.run((waypost) => waypost.signOut())
})

it('makes `sync()` wait for the file of a document that was created offline', async () => {
  const tab = await team.device('ada').open()
  tab.device.goOffline()
  const ada = await openIn(tab)
  const photo = await ada.attach()

  ada.device.goOnline()
  await tab.run(() => ada.board.sync())

  expect([ada.board.saved, await ada.countStoredChunks()]).toEqual(['edge', 0])
  expect(await errorCode(ada.download(photo))).toBe('none')
})

it('uploads the file of a closed document in the background', async () => {
  const { ada, bob } = await openShared()
  ada.device.goOffline()
  const photo = await ada.tab.run(() => ada.board.attach(createFile()))
  await ada.tab.run(() => ada.board.close())

  ada.device.goOnline()
  await team.advance(5 * MINUTE)

  expect(await errorCode(bob.download(photo))).toBe('none')
  expect(await ada.countStoredChunks()).toBe(0)
})

it('lets another tab upload the file of one that has closed', async () => {
  const { ada, bob } = await openShared()
  const other = await open('ada')
  ada.device.goOffline()
  const photo = await ada.attach()
  await team.advance(MINUTE)
  ada.tab.crash()

  ada.device.goOnline()
  await team.until(() => other.board.saved === 'edge')

  expect(await errorCode(bob.download(photo))).toBe('none')
})

/** Attaches a file, and goes offline after its first chunk. */
async function interruptUpload(file: File, onOutage = () => {}) {
  const { ada, bob } = await openShared()
  const onProgress = () => {
    ada.device.goOffline()
    onOutage()
  }

  return { ada, bob, attaching: ada.tab.run(() => ada.board.attach(file, { onProgress })) }
}

it('queues a file whose upload an outage interrupts', async () => {
  const { ada, bob, attaching } = await interruptUpload(createFile(3 * CHUNK_BYTES))
  const photo = await attaching
  expect(ada.board.saved).toBe('device')

  ada.device.goOnline()
  await team.until(() => ada.board.saved === 'edge')
  expect(await bob.download(photo)).toMatchObject({ size: 3 * CHUNK_BYTES })
})

it('never encrypts other content with the key of an interrupted upload', async () => {
  const file = createFile(2 * CHUNK_BYTES)
  const { slice } = createFile(2 * CHUNK_BYTES, { byte: 1 })
  const { ada, attaching } = await interruptUpload(file, () => void Object.assign(file, { slice }))

  expect(await errorCode(attaching)).toBe('damaged')
  expect(await ada.countStoredChunks()).toBe(0)
})

it('reports a refused file, keeps it, and tries it again', async () => {
  team = await startTeam({ vars: { ATTACHMENT_BUDGET_SCALE: '0' } })
  const { ada, bob } = await openShared()
  expect(await errorCode(ada.attach())).toBe('quota')

  ada.device.goOffline()
  const photo = await ada.attach()
  const reported: unknown[] = []
  ada.board.on('status', ({ error }) => reported.push(error?.attachmentId))
  ada.device.goOnline()
  await team.advance(MINUTE)

  expect(reported).toContain(photo.id)
  expect(ada.board).toMatchObject({ state: 'connected', saved: 'device', error: { code: 'quota' } })
  expect(await errorCode(ada.tab.run(() => ada.board.sync()))).toBe('quota')
  expect(await errorCode(ada.download(photo))).toBe('none')
  expect(bob.board.doc.getMap().get('photo')).toEqual(photo)

  Object.assign(team.edge.env, { ATTACHMENT_BUDGET_SCALE: '1' })
  team.edge.hibernate()
  await team.until(() => ada.board.saved === 'edge', 2 * HOUR)
  expect(ada.board.error).toBeUndefined()
  expect(await errorCode(bob.download(photo))).toBe('none')
})

it('gives up a refused file when it is detached', async () => {
  team = await startTeam({ vars: { ATTACHMENT_BUDGET_SCALE: '0' } })
  const ada = await open('ada')
  ada.device.goOffline()
  const photo = await ada.attach()
  ada.device.goOnline()
  await team.advance(MINUTE)

  await ada.tab.run(() => ada.board.detach(photo))

  expect([ada.board.saved, ada.board.error]).toEqual(['edge', undefined])
  expect(await ada.countStoredChunks()).toBe(0)
})

it("keeps a queued file when the user's identity is replaced", async () => {
  team = await startTeam({ vars: { ATTACHMENT_BUDGET_SCALE: '0' } })
  const ada = await open('ada')
  ada.device.goOffline()
  const photo = await ada.attach()
  ada.device.goOnline()
  await team.advance(MINUTE)

  const secret = () => team.secret('ada', 2)
  await ada.tab.run((waypost) => team.sdk.replaceIdentity(waypost, { secret }))
  const renewed = await openIn(await ada.device.open({ version: 2 }))

  expect(renewed.board.saved).toBe('device')
  expect(await errorCode(renewed.download(photo))).toBe('none')
})

it('does not bring back a file that is detached while it is queued', async () => {
  const { ada, bob } = await openShared()
  ada.device.goOffline()
  const photo = await ada.attach(createFile(2 * CHUNK_BYTES))

  ada.device.goOnline()
  await ada.tab.run(() => ada.board.detach(photo))
  await team.advance(MINUTE)

  expect(await errorCode(bob.download(photo))).toBe('not-found')
  expect(await ada.countStoredChunks()).toBe(0)
})

it('keeps the file of a removed member until it is discarded', async () => {
  const { ada, bob } = await openShared()
  bob.device.goOffline()
  const photo = await bob.attach()
  await ada.tab.run(() => ada.board.members.remove({ userId: 'bob' }))
  bob.device.goOnline()
  await team.advance(MINUTE)

  expect([bob.board.error?.code, bob.board.saved]).toEqual(['removed', 'device'])
  expect(await errorCode(bob.download(photo))).toBe('none')

  await bob.tab.run(() => bob.board.discardUnsent())
  expect(await bob.countStoredChunks()).toBe(0)
})

it('erases a queued file with its deleted document', async () => {
  const { ada, bob } = await openShared()
  bob.device.goOffline()
  await bob.attach()
  await ada.tab.run(() => ada.board.delete())
  bob.device.goOnline()
  await team.advance(MINUTE)

  expect([bob.board.error?.code, await bob.countStoredChunks()]).toEqual(['deleted', 0])
})

it('rejects offline if the file cannot wait on the device', async () => {
  const ada = await open('ada')
  const guest = await openIn(await team.device('bob').open({ identity: undefined }))
  ada.device.goOffline()
  guest.device.goOffline()

  const large = createFile(QUEUED_FILE_BYTES_MAX + 1)
  expect(await errorCode(ada.attach(large))).toBe('edge-unreachable')
  expect(await errorCode(guest.attach())).toBe('edge-unreachable')
})
