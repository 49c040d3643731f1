// Tests that mail works without a new client after its mailbox was refused, and that it works in
// several processes that share an identity.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { createToken } from '../../client/token.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { CLOSED, TOKEN_SECRET } from '../support/tokens.ts'
import { deviceDirectory, newUser } from '../support/users.ts'
import { hasMailbox, type MailPeer, openMailPeer } from './clients.ts'
import type { PersonSays } from './person.ts'

const directory = deviceDirectory(1)
let openEdge: LocalEdge
let closedEdge: LocalEdge

beforeAll(async () => {
  openEdge = await LocalEdge.start()
  closedEdge = await LocalEdge.start({ vars: CLOSED })
}, 90_000)
afterAll(() => Promise.all([openEdge.stop(), closedEdge.stop()]))

function openWithLogin(login: { isValid: boolean }): Promise<MailPeer> {
  const userId = newUser()
  const token = () =>
    login.isValid ? createToken(TOKEN_SECRET, { userId }) : new Response('', { status: 401 })

  return openMailPeer(closedEdge.url, { identity: userId, directory, token })
}

it.each(['joins a room', 'sends mail'])(
  'reopens a refused mailbox when the user has signed in and %s',
  async (action) => {
    const login = { isValid: false }
    const ada = await openWithLogin(login)
    const bob = await openWithLogin({ isValid: true })
    await hasMailbox(bob)
    await expect.poll(() => ada.status()?.state).toBe('failed')

    login.isValid = true
    if (action === 'joins a room') {
      await ada.waypost.join('lobby')
    } else {
      await ada.mail.send('I am back', { to: bob.id })
    }

    await hasMailbox(ada)
    await bob.mail.send('welcome', { to: ada.id })
    await expect.poll(ada.messages).toEqual(['welcome'])
  },
)

it("opens the mailbox after something else has answered at the edge's address", async () => {
  const wrongServer = vi
    .spyOn(globalThis, 'fetch')
    .mockImplementation(async () => new Response('<h1>Not found</h1>', { status: 404 }))
  onTestFinished(() => wrongServer.mockRestore())
  const ada = await openMailPeer(openEdge.url, { identity: newUser(), directory })
  await expect.poll(() => ada.status()?.state).toBe('failed')

  wrongServer.mockRestore()

  await hasMailbox(ada)
})

it('sends and receives mail in a second process, before and after the first one ends', async () => {
  const leader = await openMailPeer(openEdge.url, { identity: 'ada', directory })
  const bob = await openMailPeer(openEdge.url, { identity: 'bob', directory })
  await Promise.all([hasMailbox(leader), hasMailbox(bob)])
  leader.stopListening()

  const script = `${import.meta.dirname}/person.ts`
  const peers = JSON.stringify({ [bob.id]: 0 })
  const second = spawn(process.execPath, [script, openEdge.url, directory, 'ada', peers])
  onTestFinished(async () => {
    second.kill()
    await once(second, 'exit')
  })
  const events: PersonSays[] = []
  createInterface(second.stdout).on('line', (line) => events.push(JSON.parse(line)))
  const count = (kind: string) => events.filter((event) => event.kind === kind).length

  await expect.poll(() => count('read')).toBeGreaterThan(0)
  await bob.mail.send({ n: 0 }, { to: leader.id })
  await expect.poll(() => count('handled')).toBe(1)
  await expect.poll(() => bob.receipts.at(-1)?.state).toBe('read')

  await leader.waypost.close()
  const receivedBefore = bob.received.length
  await expect.poll(() => bob.received.length).toBeGreaterThan(receivedBefore + 3)

  const numbers = bob.messages().map((message) => (message as { n: number }).n)
  expect(numbers).toEqual([...numbers.keys()])
  expect(count('failed')).toBe(0)
}, 60_000)
