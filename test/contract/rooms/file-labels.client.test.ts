// Tests that the name and the type of a received file are harmless, whatever its sender chose.

import { afterAll, beforeAll, expect, it } from 'vitest'
import type { IncomingFile, ReadyRoom } from '../../../client/index.ts'
import { openRoom } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const BYTES = 'application/octet-stream'
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

it.each([
  { sent: ['logo.svg', 'image/svg+xml'], received: ['logo.svg', BYTES] },
  { sent: ['page.html', 'text/html'], received: ['page.html', BYTES] },
  { sent: ['untyped', ''], received: ['untyped', BYTES] },
  { sent: ['a.png', 'image/png;,text/html'], received: ['a.png', 'image/png'] },
  { sent: ['../a\u202egnp.exe', 'image/png'], received: ['a_gnp.exe', 'image/png'] },
])('a file that is sent as $sent arrives as $received', async ({ sent, received }) => {
  const [name = '', type = ''] = sent
  const [ada, bob] = (await openRoom(edge.url, [{}, {}])).rooms as [ReadyRoom, ReadyRoom]
  const offered = new Promise<IncomingFile>((resolve) => bob.channel('files').on('file', resolve))
  const sending = ada.channel('files').sendFile(new File(['<script>'], name, { type }))

  const offer = await offered
  const [file] = await Promise.all([offer.accept(), sending])

  expect([offer.name, offer.type]).toEqual(received)
  expect([file.name, file.type]).toEqual(received)
  expect(await file.text()).toBe('<script>')
})
