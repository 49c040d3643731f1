// Tests that a thief with a cookie cannot turn the edge's limits against the
// owner.

import { hash, randomBytes } from 'node:crypto'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { listDocuments, openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { getUsers } from '../../../../client/features/users/index.ts'
import { requestDirectory } from '../../../../client/features/users/requests.ts'
import { getFeatureHost } from '../../../../client/host/index.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import { replaceIdentity } from '../../../../client/users.ts'
import { deviceHeaders } from '../../../../protocol/core/access/device-key.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { codeOf } from '../../../support/clients/clients.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser } from './login-app.ts'

const vars = {
  TOKEN_SECRET,
  ALLOWANCE_SCALE: '0.1',
  TEST_RATE_LIMIT_LOCAL: 'true',
  RATE_ADDRESS_PER_SECOND: '0',
  TEST_RATE_PEER_PER_SECOND: '0',
}

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars })
})
afterAll(() => edge.stop())

const loggedIn = (userId: string) => new Browser(edge.url).logIn(userId)

it('lets a login repeat the revocation of its replacement only a few times', async () => {
  const stolen = await loggedIn('bob')

  const statuses: number[] = []
  while (statuses.length < 6) {
    statuses.push((await stolen.ask({ action: 'replace' })).status)
  }

  expect(statuses).toEqual([200, 200, 200, 200, 200, 429])
})

it("does not let a device put its login on another one's record", async () => {
  const [owner, thief] = [
    await (await loggedIn('eve')).connect(),
    await (await loggedIn('eve')).connect(),
  ]
  const body = JSON.stringify({ device: await getUsers(owner).deviceId(), replaces: [] })

  const enrolment = requestDirectory(getFeatureHost(thief, 'users').edge, 'v1/users/me', {
    method: 'PUT',
    body,
  })

  expect(await codeOf(enrolment)).toBe('not-allowed')
})

/** Enrols made-up devices until both the user's allowance and its reserve are used up. */
async function drainReserve(thief: ReadyWaypost): Promise<void> {
  const host = getFeatureHost(thief, 'users')
  let withNewToken = true

  await expect(async () => {
    for (let count = 0; count < 1_000; count++) {
      const key = randomBytes(32)
      const device = peerIdText(hash('sha256', key, 'buffer'))
      const body = JSON.stringify({ device, replaces: [] })
      const headers = deviceHeaders({ id: device, key: key.toString('base64url') })
      await requestDirectory(host.edge, 'v1/users/me', {
        method: 'PUT',
        headers,
        body,
        withNewToken,
      })
      withNewToken = false
    }
  }).rejects.toMatchObject({ code: 'quota' })
}

/** Uses up all that an account can get with two recent logins, and returns the second one. */
async function drainAccount(userId: string): Promise<Browser> {
  const browser = await loggedIn(userId)
  const client = await browser.connect()
  await drainReserve(client)

  await browser.ask({ action: 'replace' })
  await drainReserve(client)

  await browser.logIn(userId)
  await browser.ask({ action: 'replace' })
  await drainReserve(client)

  return browser
}

it('removes members without any allowance or reserve', async () => {
  const admin = await (await loggedIn('dan')).connect()
  const plan = await openPrivateDocument(admin, 'plan').ready
  const userIds = ['fay', 'gus', 'hal', 'ivy']
  for (const userId of userIds) {
    const member = await (await loggedIn(userId)).connect()
    await getUsers(member).enrolUnlessListed()
    await plan.members.add({ userId }, 'write')

    const copy = await openPrivateDocument(member, plan.url).ready
    for (const letter of userId) {
      copy.doc.getText().insert(0, letter)
      await copy.sync()
    }

    await member.close()
  }

  await plan.sync()
  await drainReserve(admin)

  // The document's object still holds an allowance.
  await expect(async () => {
    for (let count = 0; count < 50; count++) {
      await plan.members.invite('read')
    }
  }).rejects.toMatchObject({ code: 'quota' })

  for (const userId of userIds) {
    await plan.members.remove({ userId })
  }

  expect(plan.doc.getText().length).toBe(12)
})

it('replaces the identity from a new device after a thief has emptied every reserve', async () => {
  const phone = await (await loggedIn('ada')).connect()
  const notes = await openPrivateDocument(phone, 'notes').ready
  notes.doc.getText().insert(0, 'private')
  await notes.sync()
  await listDocuments(phone) // This uploads the list, in which the laptop finds the document.
  await phone.close()

  const stolen = await drainAccount('ada')
  for (let count = 0; count < 6; count++) {
    await stolen.logIn('ada')
    await stolen.ask({ action: 'replace' })
    await drainReserve(await stolen.connect())
  }

  await drainAccount('mallory')
  await drainAccount('trudy')

  // What a login can ask for, the thief can ask for too.
  await (await loggedIn('ada')).ask({ action: 'sign-out-everywhere' })
  const attempt = (await loggedIn('ada')).connect().then((client) => replaceIdentity(client))
  await expect(attempt).rejects.toMatchObject({ code: 'quota' })

  await stolen.backend.signOutEverywhere('ada')
  const laptop = await loggedIn('ada')
  const { id, lost, unrotated } = await replaceIdentity(await laptop.connect())
  expect([lost, unrotated]).toEqual([[], []])

  const ada = await laptop.connect()
  const moved = await openPrivateDocument(ada, 'notes').ready
  await moved.sync()
  expect([ada.id, moved.doc.getText().toString()]).toEqual([id, 'private'])
  expect(await codeOf(stolen.connect())).toBe('signed-out')
})
