// The attachments of a room's document, whose members share their keys and are told apart by their
// tokens.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { attachments } from '../../../client/attachments.ts'
import { openDocument } from '../../../client/features/documents/index.ts'
import { type Access, createBackend, createToken } from '../../../client/features/server/index.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { newUser } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const photo = new Blob(['a photo'])

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

const visitor = (access: Access) => openClient(edge.url, withAccess({ documents: [], ...access }))

it('follow the access to the room', async () => {
  const room = `acme/${newRoom()} ?&%#`
  const ada = await visitor({ rooms: ['acme/*'] })
  const attachment = await (await openDocument(await ada.room(room).ready).ready).attach(photo)

  const reader = await visitor({ readOnly: ['acme/*'] })
  expect(await (await attachments.download(reader, attachment)).text()).toBe('a photo')
  expect(await codeOf((await openDocument(reader.room(room)).ready).detach(attachment))).toBe(
    'read-only',
  )

  const outsider = await visitor({ rooms: ['other'], documents: ['*'] })
  const { room: _, ...withoutRoom } = attachment
  const references = [attachment, withoutRoom, { ...attachment, room: 'other' }]
  const codes = references.map((reference) => codeOf(attachments.download(outsider, reference)))
  expect(await Promise.all(codes)).toEqual(['not-allowed', 'not-found', 'not-found'])

  await (await openDocument((await visitor({})).room(room)).ready).detach(attachment)
  expect(await codeOf(attachments.download(reader, attachment))).toBe('not-found')
})

it('stay usable for the others when a revocation rotates the keys', async () => {
  const [room, userId] = [newRoom(), newUser('mallory')]
  const token = await createToken(TOKEN_SECRET, { userId, issuedAt: new Date(Date.now() - 2_000) })
  const mallory = await openClient(edge.url, { token: () => token })
  const stolen = await openDocument(mallory.room(room)).ready
  const ada = await visitor({})
  const board = await openDocument(ada.room(room)).ready
  const before = await board.attach(photo)

  await createBackend({ TOKEN_SECRET }, { edge: edge.url }).revoke(userId)
  const after = await board.attach(photo)

  expect(await codeOf(stolen.detach(before))).not.toBe('none')
  expect(await codeOf(stolen.attach(photo))).not.toBe('none')

  for (const attachment of [before, after]) {
    expect(await (await attachments.download(ada, attachment)).text()).toBe('a photo')
  }
})

it('can be listed and deleted by the server, without their references', async () => {
  const [room, userId] = [`acme/${newRoom()} ?&%#`, newUser('mallory')]
  const backend = createBackend({ TOKEN_SECRET }, { edge: edge.url })
  const [ada, mallory] = [await visitor({}), await visitor({ userId })]
  const kept = await (await openDocument(ada.room(room)).ready).attach(photo)
  const junk = await (await openDocument(mallory.room(room)).ready).attach(photo)
  const expiring = await attachments.upload(mallory, photo)

  expect(await backend.listAttachments({ room })).toHaveLength(2)
  expect(await backend.listAttachments({ room, userId })).toEqual([
    { id: junk.id, document: junk.document, room, userId, size: 7, uploadedAt: expect.any(Date) },
  ])
  const otherNetwork = createBackend({ TOKEN_SECRET }, { edge: edge.url, network: 'other' })
  expect(await otherNetwork.listAttachments()).toEqual([])

  for (const attachment of await backend.listAttachments({ userId })) {
    await backend.deleteAttachment(attachment)
  }

  expect(await backend.listAttachments({ userId })).toEqual([])
  const codes = [kept, junk, expiring].map((each) => codeOf(attachments.download(ada, each)))
  expect(await Promise.all(codes)).toEqual(['none', 'not-found', 'not-found'])
})
