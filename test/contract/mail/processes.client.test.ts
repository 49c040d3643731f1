// Tests mail in two Node processes that share an identity.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { DatabaseSync } from 'node:sqlite'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { hasMailbox, openMailPeer } from '../../mail/support/clients.ts'
import type { PersonEvent } from '../../mail/support/person.ts'
import { reportOf } from '../../support/clients/report.ts'
import { deviceDirectory } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const directory = deviceDirectory(1)
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

/** Starts a process that mails numbers to one peer. */
function startProcess(identity: string, peer: string) {
  const script = `${import.meta.dirname}/../../mail/support/person.ts`
  const peers = JSON.stringify({ [peer]: 0 })
  const child = spawn(process.execPath, [script, edge.url, directory, identity, peers])
  onTestFinished(async () => {
    child.kill('SIGKILL')
    await once(child, 'exit')
  })

  const events: PersonEvent[] = []
  createInterface(child.stdout).on('line', (line) => events.push(JSON.parse(line)))
  const count = (kind: string) => events.filter((event) => event.kind === kind).length

  return { child, count }
}

/** Holds the database's write lock meanwhile, so that the process cannot stop while it has it. */
async function suspendBetweenWrites(child: ChildProcess, identity: string): Promise<void> {
  const database = new DatabaseSync(`${directory}/${identity}.sqlite`)
  database.exec('PRAGMA busy_timeout = 10000; BEGIN IMMEDIATE')
  child.kill('SIGSTOP')
  await sleep(100)
  database.close()
}

it('sends and receives mail in a second process, before and after the first one ends', async () => {
  const leader = await openMailPeer(edge.url, { identity: 'ada', directory })
  const bob = await openMailPeer(edge.url, { identity: 'bob', directory })
  await Promise.all([hasMailbox(leader), hasMailbox(bob)])
  leader.stopListening()

  const { count } = startProcess('ada', bob.id)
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
})

it('replaces a suspended process, which sends through its successor when it wakes', async () => {
  const dan = await openMailPeer(edge.url, { identity: 'dan', directory })
  await hasMailbox(dan)
  const { child, count } = startProcess('cyd', dan.id)
  await expect.poll(() => count('receipt'), { timeout: 20_000 }).toBeGreaterThan(0)

  const successor = await openMailPeer(edge.url, { identity: 'cyd', directory })
  await expect.poll(() => successor.status()?.state).toBe('waiting')
  await suspendBetweenWrites(child, 'cyd')
  await successor.mail.send('taken over', { to: dan.id, timeoutMs: 20_000 })
  await expect.poll(dan.messages).toContain('taken over')

  const receivedBefore = dan.received.length
  child.kill('SIGCONT')
  await expect.poll(() => dan.received.length).toBeGreaterThan(receivedBefore + 3)

  const numbers = dan.messages().flatMap((message) => (message as { n?: number }).n ?? [])
  expect(numbers).toEqual([...numbers.keys()])
  expect(reportOf(dan.waypost).drops).toEqual({})
  expect(successor.status()?.state).toBe('open')
})
