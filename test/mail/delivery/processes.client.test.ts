// Tests mail in two Node processes that share an identity.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { LocalEdge } from '../../support/local-edge.ts'
import { deviceDirectory } from '../../support/users.ts'
import { hasMailbox, openMailPeer } from '../support/clients.ts'
import type { PersonEvent } from '../support/person.ts'

const directory = deviceDirectory(1)
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
}, 90_000)
afterAll(() => edge.stop())

it('sends and receives mail in a second process, before and after the first one ends', async () => {
  const leader = await openMailPeer(edge.url, { identity: 'ada', directory })
  const bob = await openMailPeer(edge.url, { identity: 'bob', directory })
  await Promise.all([hasMailbox(leader), hasMailbox(bob)])
  leader.stopListening()

  const script = `${import.meta.dirname}/../support/person.ts`
  const peers = JSON.stringify({ [bob.id]: 0 })
  const second = spawn(process.execPath, [script, edge.url, directory, 'ada', peers])
  onTestFinished(async () => {
    second.kill()
    await once(second, 'exit')
  })
  const events: PersonEvent[] = []
  createInterface(second.stdout).on('line', (line) => events.push(JSON.parse(line)))
  const count = (kind: string) => events.filter((event) => event.kind === kind).length

  await expect.poll(() => count('receipt')).toBeGreaterThan(0)
  await bob.mail.send({ n: 0 }, { to: leader.id })
  await expect.poll(() => count('handled')).toBe(1)
  await expect.poll(() => bob.receipts.at(-1)?.state).toBe('handled')

  await leader.waypost.close()
  const receivedBefore = bob.received.length
  await expect.poll(() => bob.received.length).toBeGreaterThan(receivedBefore + 3)

  const numbers = bob.messages().map((message) => (message as { n: number }).n)
  expect(numbers).toEqual([...numbers.keys()])
  expect(count('failed')).toBe(0)
}, 60_000)
