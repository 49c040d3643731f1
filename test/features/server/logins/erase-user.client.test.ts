// Tests `backend.eraseUser()`. The route's access rule is in route-access.edge.test.ts.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { listDocuments, openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { createBackend, createToken } from '../../../../client/features/server/index.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import { listDevices, replaceIdentity } from '../../../../client/users.ts'
import { codeOf, openClient } from '../../../support/clients/clients.ts'
import { reportOf } from '../../../support/clients/report.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import {
  closeErrorOf,
  deviceDirectory,
  newUser,
  openUser,
  secretOf,
} from '../../../support/clients/users.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser, SECRETS } from './login-app.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({
    vars: { TOKEN_SECRET },
    entry: 'test/features/server/logins/erase-user.edge.ts',
  })
})
afterAll(() => edge.stop())

const backend = () => createBackend(SECRETS, { edge: edge.url })
const loggedIn = (userId: string, access = {}) => new Browser(edge.url).logIn(userId, access)

async function withMailbox(browser: Browser): Promise<ReadyWaypost> {
  const waypost = await browser.connect()
  await expect.poll(() => reportOf(waypost).mail?.state).toBe('open')
  return waypost
}

/** Resolves to the number of rows that the identity's mailboxes store. */
async function mailboxRows({ id }: ReadyWaypost): Promise<number> {
  return (await fetch(`${edge.url}/mailbox-rows?id=${id}`)).json() as Promise<number>
}

it("ends a user's access, and erases their devices, mail, list of documents and entry", async () => {
  const [adaId, eveId] = [newUser('ada'), newUser('eve')]
  const [laptop, phone] = [await loggedIn(eveId), await loggedIn(eveId)]
  const ada = await (await loggedIn(adaId)).connect()
  const eve = await withMailbox(laptop)
  await (await withMailbox(phone)).close()

  const [room] = await Promise.all([ada.room('acme/hall').ready, eve.room('acme/hall').ready])
  await expect.poll(() => room.peers.length).toBe(1)
  await (await openPrivateDocument(eve, 'notes').ready).sync()
  expect(await listDocuments(eve)).toHaveLength(1)
  await ada.channel('dm').send('payslip', { to: { userId: eveId } })
  await ada.channel('dm').send('hello', { to: { userId: eveId } })
  expect(await mailboxRows(eve)).toBeGreaterThan(0)
  const closing = closeErrorOf(eve)

  await backend().eraseUser(eveId)

  expect(await mailboxRows(eve)).toBe(0)
  expect(await closing).toMatchObject({ code: 'signed-out' })
  await expect.poll(() => room.peers).toEqual([])
  expect(await codeOf(phone.connect())).toBe('signed-out')

  const bob = await (await loggedIn(newUser('bob'))).connect()
  expect(await codeOf(bob.channel('dm').send('hi', { to: { userId: eveId } }))).toBe('user-unknown')
  expect(await codeOf(ada.channel('dm').send('hi', { to: { userId: eveId } }))).not.toBe('none')
  expect(await mailboxRows(eve)).toBe(0)

  // A new login starts without any of it.
  const returned = await withMailbox(await loggedIn(eveId))
  expect(returned.id).toBe(eve.id)
  expect(await listDevices(returned)).toHaveLength(1)
  expect(await listDocuments(returned)).toEqual([])

  // The device from before can come back too.
  const again = await withMailbox(await phone.logIn(eveId))
  const received: unknown[] = []
  again.channel('dm').on('message', (text) => void received.push(text))
  await bob.channel('dm').send('welcome back', { to: { userId: eveId } })
  await expect.poll(() => received).toContain('welcome back')
})

it('lets neither an old token nor another account bring the identity back', async () => {
  const eveId = newUser('eve')
  const token = await createToken(TOKEN_SECRET, { userId: eveId })
  const eve = await openUser(edge.url, eveId, 1)
  await eve.close()

  await backend().eraseUser(eveId)

  const identity = { name: eveId, secret: () => secretOf(eveId) }
  const join = async (token: string, device: number) => {
    const options = { token: () => token, identity, directory: deviceDirectory(device) }
    await (await openClient(edge.url, options)).room('acme/hall').ready
  }
  const otherAccount = await createToken(TOKEN_SECRET, { userId: newUser('mallory') })
  expect(await codeOf(join(token, 1))).toBe('not-allowed')
  expect(await codeOf(join(token, 2))).toBe('not-allowed')
  expect(await codeOf(join(otherAccount, 3))).toBe('identity-conflict')
  expect(await mailboxRows(eve)).toBe(0)
})

it('does not add an erased user again because somebody writes to them', async () => {
  const eveId = newUser('eve')
  await backend().addUsers([eveId])

  await backend().eraseUser(eveId)

  const ada = await (await loggedIn(newUser('ada'), { knownUsers: [eveId] })).connect()
  const to = { userId: eveId }
  expect(await codeOf(backend().send('dm', 'hi', { to }))).toBe('user-unknown')
  expect(await codeOf(backend().addUsers([eveId]))).toBe('user-unknown')
  expect(await codeOf(ada.channel('dm').send('hi', { to }))).toBe('user-unknown')
})

it('rejects if a mailbox fails, and finishes when it is repeated, also for a replaced identity', async () => {
  const eveId = newUser('eve')
  const browser = await loggedIn(eveId)
  const before = await withMailbox(browser)
  await replaceIdentity(before)
  const eve = await withMailbox(browser)

  await fetch(`${edge.url}/fail-once?id=${eve.id}`)
  await expect(backend().eraseUser(eveId)).rejects.toThrow()
  expect(await mailboxRows(eve)).toBeGreaterThan(0)

  await backend().eraseUser(eveId)
  expect([await mailboxRows(before), await mailboxRows(eve)]).toEqual([0, 0])

  const returned = await (await loggedIn(eveId)).connect()
  expect(returned.id).toBe(eve.id)
})

it('accepts a user who is unknown, but not an empty id', async () => {
  await backend().eraseUser(newUser('nobody'))
  await expect(backend().eraseUser('')).rejects.toThrow(TypeError)
})
