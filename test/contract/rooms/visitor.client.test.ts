// Tests a sender that joins and leaves while another member is disconnected, using a real edge.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

it('gives a room that reconnects the message of a visitor that has come and gone', async () => {
  const proxy = await FlakyProxy.before(Number(new URL(edge.url).port))
  onTestFinished(() => proxy.close())
  const name = newRoom()
  await (await openClient(edge.url)).room(name).ready
  const room = await (await openClient(proxy.url)).room(name).ready

  const seen: string[] = []
  room.on('missed', () => seen.push('missed'))
  room.on('join', ({ presence }) => seen.push(`${presence.name} joined`))
  room
    .channel('chat')
    .on('message', (text, { from }) => seen.push(`${from.presence.name}: ${text}`))

  proxy.goSilent()
  const visit = await (await openClient(edge.url)).room(name, { presence: { name: 'Eve' } }).ready
  await visit.channel('chat').send('hello')
  await visit.close()
  proxy.cut()
  proxy.speak()

  await expect.poll(() => seen).toEqual(['Eve joined', 'Eve: hello'])
  await expect.poll(() => room.peers.length).toBe(1)
})
