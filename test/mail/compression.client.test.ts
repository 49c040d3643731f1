// Tests that a compressed message also arrives through a mailbox.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { reportOf } from '../support/report.ts'

const directory = mkdtempSync(join(tmpdir(), 'waypost-compression-'))
let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(async () => {
  await edge?.stop()
  rmSync(directory, { recursive: true, force: true })
})

it('mails a message that fits into a mailbox only after compression, in order with the others', async () => {
  const [ada, bob] = await Promise.all(
    ['ada', 'bob'].map((identity) => openClient(edge.url, { identity, directory })),
  )
  if (ada === undefined || bob === undefined) throw new Error('a client is missing')
  await expect.poll(() => reportOf(bob).mail?.state).toBe('open')
  const messages = ['first', 'All work and no play. '.repeat(50_000), 'last']
  const channel = ada.channel('notes', { compress: true })
  const receipts = await Promise.all(
    messages.map((message) => channel.send(message, { to: bob.id })),
  )
  expect(receipts.map(({ via }) => via)).toEqual(['mailbox', 'mailbox', 'mailbox'])
  const received: unknown[] = []
  bob.channel('notes').on('message', (message) => void received.push(message))
  await expect.poll(() => received).toEqual(messages)
})
