// Deploys an edge with the next wire version while a client of the current version is using it.

import { expect, it, onTestFinished } from 'vitest'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { deviceDirectory } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { withNextWireVersion } from './next-release.ts'

async function startEdge(): Promise<LocalEdge> {
  const edge = await LocalEdge.start()
  onTestFinished(() => edge.stop())
  return edge
}

it('tells an old client that the edge has become incompatible', async () => {
  const edge = await startEdge()
  const waypost = await openClient(edge.url, { identity: 'ada', directory: deviceDirectory(1) })
  const room = await waypost.room(newRoom()).ready
  const topic = await openTopic(waypost, 'news').ready
  const notes = await openPrivateDocument(waypost, 'notes').ready
  await expect.poll(() => notes.saved).toBe('edge')

  await edge.upgrade(withNextWireVersion)

  const codes = () => [waypost, room, topic, notes].map(({ error }) => error?.code)
  await expect.poll(codes).toEqual(Array(4).fill('version-mismatch'))
  expect(room.state).toBe('closed')
  expect(await codeOf(waypost.room(newRoom()).ready)).toBe('version-mismatch')
  expect(await codeOf((await openClient(edge.url)).room(newRoom()).ready)).toBe('version-mismatch')
})

it('keeps a client with two edges open until the one that it uses refuses it', async () => {
  const [first, second] = [await startEdge(), await startEdge()]
  await second.upgrade(withNextWireVersion)

  const directory = deviceDirectory(2)
  const ada = await openClient(first.url, { identity: 'ada', directory })
  const bob = await openClient([first.url, second.url], { identity: 'bob', directory })
  const inbox: unknown[] = []
  bob.channel('mail').on('message', (text) => void inbox.push(text))
  await expect.poll(() => reportOf(bob).mail?.state).toBe('open')

  await ada.channel('mail').send('hello', { to: bob.id })
  await expect.poll(() => inbox).toEqual(['hello'])
  expect(bob.state).toBe('online')

  await first.upgrade(withNextWireVersion)
  await expect.poll(() => bob.error?.code).toBe('version-mismatch')
})
