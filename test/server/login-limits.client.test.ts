// Tests that a thief with a cookie cannot turn the edge's limits against the
// owner.

import { hash, randomBytes } from 'node:crypto'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { hostOf } from '../../client/core/index.ts'
import { openDocument } from '../../client/documents/index.ts'
import type { Waypost } from '../../client/index.ts'
import { usersOf } from '../../client/users/index.ts'
import { request } from '../../client/users/requests.ts'
import { replaceIdentity } from '../../client/users.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { codeOf } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { TOKEN_SECRET } from '../support/tokens.ts'
import { Browser } from './login-app.ts'

const vars = {
  TOKEN_SECRET,
  BUDGET_SCALE: '0.1',
  RATE_LIMIT_LOCAL: 'on',
  RATE_ADDRESS_PER_SECOND: '0',
  RATE_PEER_PER_SECOND: '0',
}

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars })
}, 90_000)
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
  const body = JSON.stringify({ device: await usersOf(owner).deviceId(), replaces: [] })

  const enrolment = request(hostOf(thief, 'users').edge, 'v1/users/me', { method: 'PUT', body })

  expect(await codeOf(enrolment)).toBe('not-allowed')
})

/** Enrols made-up devices until both the user's budget and its reserve are used up. */
async function drainReserve(thief: Waypost): Promise<void> {
  const host = hostOf(thief, 'users')
  let withNewToken = true

  await expect(async () => {
    for (let count = 0; count < 1_000; count++) {
      const key = randomBytes(32)
      const device = peerIdText(hash('sha256', key, 'buffer'))
      const body = JSON.stringify({ device, replaces: [] })
      const path = `v1/users/me?deviceKey=${key.toString('base64url')}`
      await request(host.edge, path, { method: 'PUT', body, withNewToken })
      withNewToken = false
    }
  }).rejects.toMatchObject({ code: 'quota' })
}

it('replaces the identity from a new device, however often the thief has emptied the reserve', async () => {
  const stolen = await loggedIn('ada')
  const thief = await stolen.connect()
  await (await openDocument(thief, 'notes')).sync()

  await drainReserve(thief)
  for (const _ of ['first', 'second']) {
    await stolen.ask({ action: 'replace' })
    await drainReserve(thief)
  }

  const laptop = await loggedIn('ada')
  const { id, lost } = await replaceIdentity(await laptop.connect())

  expect(lost).toEqual([])
  expect((await laptop.connect()).id).toBe(id)
  expect(await codeOf(stolen.connect())).toBe('signed-out')
}, 90_000)
