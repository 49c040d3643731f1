// Tests that a thief with a cookie cannot turn the edge's rate limits and budgets against the owner.

import { randomBytes } from 'node:crypto'
import { expect, it, onTestFinished } from 'vitest'
import { hostOf } from '../../client/core/index.ts'
import { openDocument } from '../../client/documents/index.ts'
import type { Waypost } from '../../client/index.ts'
import { request } from '../../client/users/requests.ts'
import { replaceIdentity } from '../../client/users.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { codeOf } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { TOKEN_SECRET } from '../support/tokens.ts'
import { Browser } from './login-app.ts'

async function startEdge(vars: Record<string, string>) {
  const edge = await LocalEdge.start({ vars: { TOKEN_SECRET, RATE_LIMIT_LOCAL: 'on', ...vars } })
  onTestFinished(() => edge.stop())
  return (userId: string) => new Browser(edge.url).logIn(userId)
}

it('limits a login that floods the handler, but neither other logins nor the server', async () => {
  const loggedIn = await startEdge({ RATE_ADDRESS_PER_SECOND: '1' })
  const [stolen, laptop] = [await loggedIn('ada'), await loggedIn('ada')]

  let status = 200
  for (let count = 0; count < 1_000 && status === 200; count++) {
    status = (await stolen.ask({ action: 'connect' })).status
  }

  expect(status).toBe(429)
  expect(await laptop.ask({ action: 'connect' })).toMatchObject({ status: 200 })
  await laptop.backend.signOutEverywhere('ada')
}, 60_000)

/** Enrols made-up devices until both the user's budget and its reserve are used up. */
async function drainReserve(thief: Waypost): Promise<void> {
  const { edge } = hostOf(thief, 'users')
  let withNewToken = true

  await expect(async () => {
    for (let count = 0; count < 1_000; count++) {
      const body = JSON.stringify({ device: peerIdText(randomBytes(32)), replaces: [] })
      await request(edge, 'v1/users/me', { method: 'PUT', body, withNewToken })
      withNewToken = false
    }
  }).rejects.toMatchObject({ code: 'quota' })
}

it('replaces the identity from a new device, however often the thief has emptied the reserve', async () => {
  const loggedIn = await startEdge({
    BUDGET_SCALE: '0.1',
    RATE_ADDRESS_PER_SECOND: '0',
    RATE_PEER_PER_SECOND: '0',
  })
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
