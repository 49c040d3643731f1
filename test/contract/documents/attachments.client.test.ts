// The attachments of a document: who may change them, and how long they last.

import { randomBytes, randomUUID } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { type Attachment, attachments } from '../../../client/attachments.ts'
import {
  openDocument,
  openPrivateDocument,
  undeleteDocument,
} from '../../../client/features/documents/index.ts'
import type { Access } from '../../../client/features/server/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { digestOf, storedBytesAt } from '../../features/attachments/helpers.ts'
import { body } from '../../features/documents/contents.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'

const DAY_MS = 86_400_000
const photo = new File([randomBytes(800_000)], 'photo.jpg', { type: 'image/jpeg' })
const cloud = { latencyMs: 0 }

async function expectPhoto(waypost: ReadyWaypost, attachment: Attachment) {
  const copy = await attachments.download(waypost, attachment)
  expect(await digestOf(copy.stream())).toBe(await digestOf(photo.stream()))
}

describe('on a closed edge', () => {
  let edge: TestEdge
  beforeAll(async () => {
    edge = await startCloudEdge({ cloud, vars: { TOKEN_SECRET } })
  })
  afterAll(() => edge.close())

  const client = (access: Access = {}) => openClient(edge.url, withAccess(access))

  it('a new document takes an attachment at once, which another writer can delete', async () => {
    const [ada, bob] = [await client(), await client()]
    const notes = await openPrivateDocument(ada, 'notes').ready
    notes.doc.getMap().set('photo', await notes.attach(photo))
    await notes.sync()

    const bobsNotes = await openPrivateDocument(bob, await notes.members.invite('write')).ready
    await bobsNotes.sync()
    const attachment = bobsNotes.doc.getMap().get('photo') as Attachment
    await expectPhoto(bob, attachment)

    await bobsNotes.detach(attachment)
    expect(await codeOf(attachments.download(ada, attachment))).toBe('not-found')
  })

  it('everyone with the password of a document can attach, unless the token is read-only', async () => {
    const password = randomUUID()
    const [ada, bob] = [await client(), await client({ readOnly: ['*'] })]
    const attachment = await (await openDocument(ada.room('board', { password })).ready).attach(
      photo,
    )
    const board = await openDocument(bob.room('board', { password })).ready

    await expectPhoto(bob, attachment)
    expect(await codeOf(board.attach(photo))).toBe('not-allowed')
    expect(await codeOf(board.detach(attachment))).toBe('not-allowed')
  })

  it('an attachment that could run scripts arrives as plain bytes, whatever its reference says', async () => {
    const ada = await client()
    const notes = await openPrivateDocument(ada, 'notes').ready
    const attachment = await notes.attach(
      new File(['<script>'], 'page.html', { type: 'text/html' }),
    )

    const file = await attachments.download(ada, { ...attachment, type: 'image/svg+xml' })

    expect(file.type).toBe('application/octet-stream')
  })

  it('a token that may not open the document gets nothing, even with the reference', async () => {
    const [ada, eve] = [await client(), await client({ documents: [] })]
    const attachment = await (await openPrivateDocument(ada, 'notes').ready).attach(photo)
    const { document: _, ...disguised } = attachment

    expect(await codeOf(attachments.download(eve, attachment))).toBe('not-allowed')
    expect(await codeOf(attachments.download(eve, disguised))).toBe('not-found')
  })
})

it('text can still be saved when photos have used up their part of the allowance', async () => {
  await using edge = await startCloudEdge({ cloud })
  const ada = await openClient(edge.url)
  const notes = await openPrivateDocument(ada, 'notes').ready

  await notes.attach(new Blob([new Uint8Array(59_600_000)]))
  expect(await codeOf(notes.attach(photo))).toBe('quota')

  body(notes).insert(0, randomBytes(8_000_000).toString('base64'))
  await notes.sync()
  expect([notes.saved, notes.error, ada.status().error]).toEqual(['edge', undefined, undefined])
})

it('attachments last as long as their document, and go when an open edge deletes it as unused', async () => {
  await using edge = await startCloudEdge({ cloud, vars: { DOCUMENT_IDLE_MS: 40 * DAY_MS } })
  const ada = await openClient(edge.url)
  const notes = await openPrivateDocument(ada, 'notes').ready

  for (let count = 0; count < 45; count++) {
    await notes.attach(new Blob(['a thumbnail']))
  }

  const storedBytes = await storedBytesAt(edge)
  await ada.close()

  await edge.advance(39 * DAY_MS)
  expect(await storedBytesAt(edge)).toBe(storedBytes)

  await edge.advance(2 * DAY_MS)
  await expect.poll(() => storedBytesAt(edge)).toBe(0)
})

it('attachments come back with an undeleted document, and are erased with it after a week', async () => {
  await using edge = await startCloudEdge({ cloud })
  const ada = await openClient(edge.url)
  const notes = await openPrivateDocument(ada, 'notes').ready
  const attachment = await notes.attach(photo)
  const storedBytes = await storedBytesAt(edge)

  await notes.delete()
  expect(await codeOf(attachments.download(ada, attachment))).toBe('not-found')
  await undeleteDocument(ada, notes.url)
  await expectPhoto(ada, attachment)

  await (await openPrivateDocument(ada, notes.url).ready).delete()
  await ada.close()
  await edge.advance(6 * DAY_MS)
  expect(await storedBytesAt(edge)).toBe(storedBytes)

  await edge.advance(2 * DAY_MS)
  await expect.poll(() => storedBytesAt(edge)).toBe(0)
})

it('a detached attachment can be brought back for a week, and is then erased', async () => {
  await using edge = await startCloudEdge({ cloud })
  const ada = await openClient(edge.url)
  const notes = await openPrivateDocument(ada, 'notes').ready
  const restored = await notes.attach(photo)
  const bytesOfOne = await storedBytesAt(edge)
  const erased = await notes.attach(photo)

  await notes.detach(restored)
  await notes.detach(erased)
  expect(await codeOf(attachments.download(ada, restored))).toBe('not-found')
  expect(await codeOf(notes.attach({ ...erased, id: 'A'.repeat(22) }))).toBe('not-found')
  expect(await notes.attach(restored)).toEqual(restored)
  await expectPhoto(ada, restored)

  await ada.close()
  await edge.advance(6 * DAY_MS)
  expect(await storedBytesAt(edge)).toBe(2 * bytesOfOne)

  await edge.advance(2 * DAY_MS)
  await expect.poll(() => storedBytesAt(edge)).toBe(bytesOfOne)
})
