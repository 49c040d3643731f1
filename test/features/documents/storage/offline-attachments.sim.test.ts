// Tests files that are attached to a document while the edge is out of reach, in virtual time.

import { beforeEach, expect, it } from 'vitest'
import type { Attachment } from '../../../../client/attachments.ts'
import {
  CHUNK_BYTES,
  QUEUED_FILE_BYTES_MAX,
} from '../../../../protocol/features/attachments/limits.ts'
import { type DocumentCopy, openCopy, openDraft } from '../../../sim/clients/document-copy.ts'
import { FakeResponse } from '../../../sim/clients/platform/http.ts'
import {
  DAY,
  errorCode,
  HOUR,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type Team,
} from '../../../sim/clients/team.ts'
import { createFile } from '../simulated-file.ts'

/** This allowance pays for a login and a few documents, but not for `tooLargeFile()`. */
const SMALL_ALLOWANCE = { ALLOWANCE_SCALE: '0.015' }
const tooLargeFile = () => createFile(9_500_000)

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

async function openIn(tab: Tab, name = 'board') {
  return withHelpers(await openCopy(tab, name))
}

function withHelpers({ tab, document: board }: DocumentCopy) {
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
  expect(await errorCode(bob.download(photo))).toBe('not-uploaded')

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

it('does not mistake a detached file for one that is on its way, even once it is erased', async () => {
  const ada = await open('ada')
  const photo = await ada.attach()
  await ada.tab.run(() => ada.board.detach(photo))
  expect(await errorCode(ada.download(photo))).toBe('not-found')

  await ada.tab.close()
  await team.advance(8 * DAY)
  expect(await errorCode((await open('ada')).download(photo))).toBe('not-found')
})

it("still serves a file after the edge has lost its document's list of files", async () => {
  const ada = await open('ada')
  const photo = await ada.attach()
  for (const { storage } of team.edge.objects.values()) {
    storage.kv.delete(`attachment/${photo.id}`)
  }

  expect(await errorCode(ada.download(photo))).toBe('none')
})

it('makes `sync()` wait for the file of a document that was created offline', async () => {
  const tab = await team.device('ada').open()
  tab.device.goOffline()
  const ada = withHelpers(await openDraft(tab, 'board'))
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
  team = await startTeam({ vars: SMALL_ALLOWANCE })
  const { ada, bob } = await openShared()
  expect(await errorCode(ada.attach(tooLargeFile()))).toBe('quota')

  ada.device.goOffline()
  const photo = await ada.attach(tooLargeFile())
  const reported: unknown[] = []
  ada.board.on('status', ({ error }) => reported.push(error?.attachmentId))
  ada.device.goOnline()
  await team.advance(MINUTE)

  expect(reported).toContain(photo.id)
  expect(ada.board).toMatchObject({ state: 'online', saved: 'device', error: { code: 'quota' } })
  expect(await errorCode(ada.tab.run(() => ada.board.sync()))).toBe('quota')
  expect(await errorCode(ada.download(photo))).toBe('none')
  expect(bob.board.doc.getMap().get('photo')).toEqual(photo)

  Object.assign(team.edge.env, { ALLOWANCE_SCALE: '1' })
  team.edge.restart(0)
  await team.until(() => ada.board.saved === 'edge', 2 * MINUTE)
  expect(ada.board.error).toBeUndefined()
  expect(await errorCode(bob.download(photo))).toBe('none')
})

it('gives up a refused file when it is detached', async () => {
  team = await startTeam({ vars: SMALL_ALLOWANCE })
  const ada = await open('ada')
  ada.device.goOffline()
  const photo = await ada.attach(tooLargeFile())
  ada.device.goOnline()
  await team.advance(MINUTE)

  await ada.tab.run(() => ada.board.detach(photo))

  expect([ada.board.saved, ada.board.error]).toEqual(['edge', undefined])
  expect(await ada.countStoredChunks()).toBe(0)
})

it('gives up a queued file even if the allowance is used up', async () => {
  team = await startTeam({ vars: SMALL_ALLOWANCE })
  const ada = await open('ada')
  await team.advance(MINUTE)
  ada.device.goOffline()
  const photo = await ada.attach(tooLargeFile())

  Object.assign(team.edge.env, { ALLOWANCE_SCALE: '0.000001' })
  team.edge.restart(0)
  ada.device.goOnline()
  await team.advance(MINUTE)
  await ada.tab.run(() => ada.board.detach(photo))

  expect(await ada.countStoredChunks()).toBe(0)
})

it("keeps a queued file when the user's identity is replaced", async () => {
  team = await startTeam({ vars: SMALL_ALLOWANCE })
  const ada = await open('ada')
  ada.device.goOffline()
  const photo = await ada.attach(tooLargeFile())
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

it('detaches a queued file offline, and tells the edge later, even after a crash', async () => {
  const { ada, bob } = await openShared()
  ada.device.goOffline()
  const photo = await ada.attach()

  expect(await errorCode(ada.tab.run(() => ada.board.detach(photo)))).toBe('none')
  expect([ada.board.saved, await ada.countStoredChunks()]).toEqual(['device', 0])
  expect(await errorCode(ada.tab.run(() => ada.board.attach(photo)))).toBe('not-found')
  expect(await errorCode(bob.download(photo))).toBe('not-uploaded')
  await expect(ada.tab.run((waypost) => waypost.signOut())).rejects.toMatchObject({
    code: 'unsent-work',
    message: 'this device has not yet sent edits to 1 document and the removal of 1 file',
  })

  ada.device.crash()
  const reloaded = await open('ada')
  ada.device.goOnline()
  await team.until(() => reloaded.board.saved === 'edge')
  expect(await errorCode(bob.download(photo))).toBe('not-found')
})

it.each(['detach offline', 'detach online', 'discard'])(
  'keeps no copy of a queued file that it has shown (%s)',
  async (action) => {
    const ada = await open('ada')
    const show = (attachment: Attachment) =>
      ada.tab.run((waypost) => team.sdk.attachments.download(waypost, attachment, { cache: true }))
    const countCachedChunks = () =>
      ada.tab.run(async (waypost) => {
        const { storage } = team.sdk.getFeatureHost(waypost, 'attachments')
        return (await storage.list('cache/')).length
      })

    const uploaded = await ada.attach()
    await show(uploaded)
    ada.tab.page.intercept = async (request, forward) => {
      const isUpload = request.method === 'PUT' && request.url.includes('/attachments/')
      return isUpload ? new FakeResponse('', { status: 503 }) : forward()
    }

    const photo = await ada.attach(createFile(2 * CHUNK_BYTES))
    await show(photo)
    expect(await countCachedChunks()).toBe(3)

    if (action !== 'detach online') {
      ada.device.goOffline()
      await team.until(() => ada.board.state === 'offline')
    }

    await ada.tab.run(() =>
      action === 'discard' ? ada.board.discardUnsent() : ada.board.detach(photo),
    )

    expect(await errorCode(show(photo))).toBe('not-found')
    expect(await errorCode(show(uploaded))).toBe('none')
    expect(await countCachedChunks()).toBe(1)
  },
)

it('does not promise that a file which was never uploaded can be brought back', async () => {
  const { ada, bob } = await openShared()
  ada.device.goOffline()
  const photo = await ada.attach()
  await ada.tab.run(() => ada.board.detach(photo))
  ada.device.goOnline()
  await team.until(() => ada.board.saved === 'edge')

  await expect(bob.download(photo)).rejects.toMatchObject({
    code: 'not-found',
    hint: expect.stringContaining('If it had been uploaded'),
  })
})

it("stops another tab's upload of a file that is detached offline", async () => {
  const { ada, bob } = await openShared()
  const other = await open('ada')
  ada.device.goOffline()
  const photo = await ada.attach(createFile(2 * CHUNK_BYTES))
  await team.advance(MINUTE)

  // The outage begins when only the chunk that would complete the file is missing.
  let isDetached = false
  let lateChunkCount = 0
  for (const { page } of [ada.tab, other.tab]) {
    page.intercept = async (request, forward) => {
      const isFinalChunk = request.url.includes(`${photo.id}/0`)
      lateChunkCount += Number(isFinalChunk && isDetached)
      return isFinalChunk && !isDetached ? new FakeResponse('', { status: 503 }) : forward()
    }
  }
  ada.device.goOnline()
  await team.until(() => ada.board.state === 'online' && other.board.state === 'online')
  await team.advance(3_000)
  ada.device.goOffline()
  await team.until(() => other.board.state === 'offline')

  expect(await errorCode(other.tab.run(() => other.board.detach(photo)))).toBe('none')
  await team.advance(100)
  isDetached = true
  ada.device.goOnline()
  await team.until(() => ada.board.saved === 'edge' && other.board.saved === 'edge')

  expect([lateChunkCount, ada.board.error]).toEqual([0, undefined])
  expect(await errorCode(bob.download(photo))).toBe('not-found')
})

it('finds an awaited file soon after its uploader is back, and rarely asks until then', async () => {
  const { ada, bob } = await openShared()
  ada.device.goOffline()
  const photo = await ada.attach()

  const problems: string[] = []
  let file: File | undefined
  await bob.tab.run((waypost) => {
    const { signal } = bob.board
    void team.sdk
      .downloadWhenAvailable(waypost, photo, { signal }, ({ code }) => problems.push(code))
      .then((downloaded) => (file = downloaded))
  })
  await team.advance(10 * MINUTE)
  expect(problems).toEqual(Array(10).fill('not-uploaded'))

  ada.device.goOnline()
  await team.until(() => ada.board.saved === 'edge')
  await team.advance(3_000)
  expect(file?.name).toBe('photo.png')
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
  await bob.tab.run((waypost) => waypost.signOut())
})

it('tells the edge about a discarded file whose reference others already have', async () => {
  team = await startTeam({ vars: SMALL_ALLOWANCE })
  const { ada, bob } = await openShared()
  ada.device.goOffline()
  const photo = await ada.attach(tooLargeFile())
  ada.device.goOnline()
  await team.advance(MINUTE)
  expect(bob.board.doc.getMap().get('photo')).toEqual(photo)

  await ada.tab.run(() => ada.board.discardUnsent())
  expect(await ada.countStoredChunks()).toBe(0)
  await team.advance(MINUTE)

  expect(await errorCode(bob.download(photo))).toBe('not-found')
  await ada.tab.run((waypost) => waypost.signOut())
})

it('tells the edge later about files that were detached or discarded offline', async () => {
  const { ada, bob } = await openShared()
  ada.device.goOffline()
  const [detached, discarded] = [await ada.attach(), await ada.attach()]
  await ada.tab.run(() => ada.board.detach(detached))
  await ada.tab.run(() => ada.board.discardUnsent())

  const reopened = await openIn(ada.tab)
  ada.device.goOnline()
  await team.until(() => reopened.board.saved === 'edge')

  expect(await errorCode(bob.download(detached))).toBe('not-found')
  expect(await errorCode(bob.download(discarded))).toBe('not-found')
})

it('discards a detachment that the edge refuses', async () => {
  const { ada } = await openShared()
  ada.device.goOffline()
  const photo = await ada.attach()
  await ada.tab.run(() => ada.board.detach(photo))
  const error = { code: 'not-allowed', message: 'the token is read-only' }
  answerForEdge(ada.tab, () => FakeResponse.json({ error }, { status: 403 }))
  ada.device.goOnline()
  await team.until(() => ada.board.error)

  await ada.tab.run(() => ada.board.discardUnsent())
  await ada.tab.run((waypost) => waypost.signOut())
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

/** Answers this tab's requests for attachments in place of the edge. Its sockets keep working. */
function answerForEdge({ page }: Tab, answer = () => new FakeResponse('', { status: 503 })) {
  page.intercept = async (request, forward) =>
    request.url.includes('/attachments/') ? answer() : forward()
}

it('counts the file of another tab, and takes it over, while both are connected', async () => {
  const { ada, bob } = await openShared()
  const other = await open('ada')
  await team.advance(MINUTE)
  answerForEdge(ada.tab)
  answerForEdge(other.tab)
  const photo = await ada.attach()
  await team.advance(MINUTE)

  expect([other.board.state, other.board.saved]).toEqual(['online', 'device'])
  expect(await errorCode(other.tab.run(() => other.board.sync()))).not.toBe('none')

  ada.tab.crash()
  other.tab.page.intercept = undefined
  await team.until(() => other.board.saved === 'edge')
  expect(await errorCode(bob.download(photo))).toBe('none')
})

it('stops reporting a refused file that another tab has detached', async () => {
  team = await startTeam({ vars: SMALL_ALLOWANCE })
  const [ada, other] = [await open('ada'), await open('ada')]
  ada.device.goOffline()
  const photo = await ada.attach(tooLargeFile())
  ada.device.goOnline()
  await team.advance(MINUTE)
  expect(other.board.error?.code).toBe('quota')

  await ada.tab.run(() => ada.board.detach(photo))
  await team.advance(MINUTE)

  expect([other.board.saved, other.board.error]).toEqual(['edge', undefined])
})

it('takes a file over from a tab that was suspended during its upload', async () => {
  const { ada, bob } = await openShared()
  answerForEdge(ada.tab)
  const photo = await ada.attach()
  await team.advance(5_000)
  ada.tab.page.suspend()

  const other = await open('ada')
  await team.until(() => other.board.saved === 'edge')
  expect(await errorCode(bob.download(photo))).toBe('none')

  ada.tab.page.intercept = undefined
  ada.tab.page.resume()
  await team.advance(MINUTE)
  expect([ada.board.saved, ada.board.error]).toEqual(['edge', undefined])
})

it("reports that a file waits for the edge's daily quota", async () => {
  const { ada, bob } = await openShared()
  ada.device.goOffline()
  const photo = await ada.attach()
  const error = { code: 'quota', message: "today's allowance is used up", retryAfterMs: HOUR }
  answerForEdge(ada.tab, () => FakeResponse.json({ error }, { status: 429 }))
  ada.device.goOnline()
  await team.advance(MINUTE)

  expect(ada.board.error).toMatchObject({ code: 'quota', attachmentId: photo.id })

  ada.tab.page.intercept = undefined
  await team.until(() => ada.board.saved === 'edge', 2 * HOUR)
  expect(await errorCode(bob.download(photo))).toBe('none')
})

it('reopens a closed document only once an hour for a file that stays refused', async () => {
  const { ada, bob } = await openShared()
  bob.device.goOffline()
  await bob.tab.run(() => bob.board.attach(createFile()))
  await bob.tab.run(() => bob.board.close())
  await ada.tab.run(() => ada.board.members.add({ userId: 'bob' }, 'read'))
  await ada.tab.close()
  bob.device.goOnline()
  await team.advance(HOUR)

  let openings = 0
  bob.tab.page.intercept = (request, forward) => {
    openings += Number(request.url.includes(bob.board.id))
    return forward()
  }
  await team.advance(2 * HOUR)

  expect(openings).toBe(2)
  expect(await bob.countStoredChunks()).toBe(1)
})

it('keeps a file that a new device has attached to a deleted document', async () => {
  const ada = await open('ada')
  await ada.tab.run(() => ada.board.delete())
  const tab = await team.device('ada', 'phone').open()
  tab.device.goOffline()
  const phone = withHelpers(await openDraft(tab, 'board'))
  const photo = await tab.run(() => phone.board.attach(createFile()))
  tab.device.goOnline()
  await team.advance(MINUTE)

  expect(phone.board.error?.code).toBe('deleted')
  expect(await errorCode(phone.download(photo))).toBe('none')

  await tab.run(() => phone.board.discardUnsent())
  expect(await phone.countStoredChunks()).toBe(0)
})

it('reports the loss of a file when the browser evicts the storage', async () => {
  const { ada } = await openShared()
  answerForEdge(ada.tab)
  await ada.attach()
  await team.advance(MINUTE)
  const reported: unknown[] = []
  ada.tab.page.uncaught = (error) => void reported.push(error)

  ada.device.evict()
  await team.advance(MINUTE)

  expect(ada.board.saved).toBe('memory')
  expect(reported).toMatchObject([{ code: 'unsent-work' }])
})

it('rejects if the disk is full, and leaves nothing behind', async () => {
  const { ada } = await openShared()
  ada.device.goOffline()
  ada.device.disk.isFull = true

  expect(await errorCode(ada.attach(createFile(2 * CHUNK_BYTES)))).toBe('storage-failed')
  expect([ada.board.saved, await ada.countStoredChunks()]).toEqual(['edge', 0])
})

it('queues a file on a page that has loaded offline, and uploads it under new keys', async () => {
  const { ada, bob } = await openShared()
  await open('eve', await ada.tab.run(() => ada.board.members.invite('write')))
  await team.advance(MINUTE)
  const { url } = bob.board
  bob.device.crash()
  bob.device.goOffline()
  await ada.tab.run(() => ada.board.members.remove({ userId: 'eve' }))
  await team.advance(MINUTE)
  await ada.tab.close()
  team.device('eve').crash()
  await team.advance(2 * DAY)

  const reloaded = await open('bob', url)
  const photo = await reloaded.attach()
  bob.device.goOnline()
  await team.until(() => reloaded.board.saved === 'edge')

  expect(await errorCode((await open('ada')).download(photo))).toBe('none')
})

it("does not mistake another document's reference for a queued file with the same id", async () => {
  const { ada } = await openShared()
  const notes = await openIn(ada.tab, 'notes')
  ada.device.goOffline()
  const forged = { ...(await ada.attach()), document: notes.board.id }

  expect(await errorCode(ada.tab.run(() => ada.board.attach(forged)))).toBe('timeout')
})

it('lets only one tab upload a file over a slow connection', async () => {
  const [ada, other] = [await open('ada'), await open('ada')]
  ada.device.goOffline()
  await ada.attach(createFile(2 * CHUNK_BYTES))
  const uplinks = [ada.tab.page.uplink, other.tab.page.uplink]
  for (const uplink of uplinks) {
    uplink.bytesPerSecond = CHUNK_BYTES / 100
    uplink.totalBytes = 0
  }

  ada.device.goOnline()
  await team.until(() => ada.board.saved === 'edge' && other.board.saved === 'edge', 10 * MINUTE)

  const sentBytes = uplinks.reduce((sum, { totalBytes }) => sum + totalBytes, 0)
  expect(sentBytes).toBeLessThan(3 * CHUNK_BYTES)
})

it('finishes `upload()` although a chunk takes longer than the default timeout', async () => {
  const tab = await team.device('ada').open()
  tab.page.uplink.bytesPerSecond = CHUNK_BYTES / 100
  const file = createFile(CHUNK_BYTES)

  expect(await errorCode(tab.run((waypost) => team.sdk.attachments.upload(waypost, file)))).toBe(
    'none',
  )
})

it('reports an upload that keeps failing, and resumes it at the chunk that failed', async () => {
  const ada = await open('ada')
  ada.device.goOffline()
  const photo = await ada.attach(createFile(CHUNK_BYTES + 1))

  let isBroken = true
  let otherChunkCount = 0
  ada.tab.page.intercept = async (request, forward) => {
    otherChunkCount += Number(request.url.includes(`${photo.id}/1`))
    const mustFail = isBroken && request.url.includes(`${photo.id}/0`)
    return mustFail ? new FakeResponse('', { status: 503 }) : forward()
  }
  ada.device.goOnline()
  await team.until(() => ada.board.error, 5 * MINUTE)
  expect(ada.board.error?.attachmentId).toBe(photo.id)

  isBroken = false
  await team.until(() => ada.board.saved === 'edge', 5 * MINUTE)
  expect([ada.board.error, otherChunkCount]).toEqual([undefined, 1])
})

it('does not queue the upload of `attachments`, which fails at once offline', async () => {
  const { tab } = await open('ada')
  tab.device.goOffline()

  const uploading = tab.run((waypost) =>
    team.sdk.attachments.upload(waypost, new Blob(['a photo']), { timeoutMs: SECOND }),
  )

  await expect(uploading).rejects.toMatchObject({
    code: 'edge-unreachable',
    message: 'this device is offline',
  })
})

it('charges for restoring a detached file by repeating its upload', async () => {
  team = await startTeam({ vars: SMALL_ALLOWANCE })
  const ada = await open('ada')
  let repeatUpload = async () => new FakeResponse(null, { status: 500 })
  ada.tab.page.intercept = async (request, forward) => {
    repeatUpload = /attachments\/[\w-]+\/0/.test(request.url) ? forward : repeatUpload
    return forward()
  }
  const photo = await ada.attach()

  const statuses = new Set<number>()
  for (let round = 0; round < 40; round++) {
    await ada.tab.run(() => ada.board.detach(photo))
    statuses.add((await ada.tab.run(repeatUpload)).status)
  }

  expect([...statuses]).toEqual([201, 429])
})

it('refuses a copy that does not fit the allowance before it downloads anything', async () => {
  team = await startTeam({ vars: SMALL_ALLOWANCE })
  const { tab, board } = await open('ada')
  const file = await tab.run((waypost) => team.sdk.attachments.upload(waypost, createFile()))

  // The stored file is smaller than this reference says, so a download would fail as `damaged`.
  const tooLarge = { ...file, size: 60_000_000 }
  await expect(tab.run(() => board.attach(tooLarge))).rejects.toMatchObject({ code: 'quota' })
})

it('copies an attachment once, and only if it matches its reference', async () => {
  const { tab, board, download } = await open('ada')
  const upload = () => tab.run((waypost) => team.sdk.attachments.upload(waypost, createFile()))
  const [file, other] = [await upload(), await upload()]
  const copy = (source: Attachment) => tab.run(() => board.attach(source))

  expect(await errorCode(copy({ ...file, id: other.id }))).toBe('damaged')

  const kept = await copy(file)
  expect(await copy(file)).toEqual(kept)

  await tab.run((waypost) => team.sdk.attachments.delete(waypost, file))
  expect(await errorCode(download(kept))).toBe('none')
})
