// Tests `waypost/server` inside an application's own Worker, in the production-like mode: what the
// backend does by itself between calls, and what that costs.

import { afterAll, beforeAll, expect, it } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { type ReadyWaypost, SERVER_USER_ID } from '../../../client/index.ts'
import { MINUTE_MS } from '../../../protocol/core/base/units.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { newUser, openUser } from '../../support/clients/users.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'

let edge: TestEdge

beforeAll(async () => {
  const entry = 'test/features/server/own-worker.edge.ts'
  edge = await startCloudEdge({ entry, cloud: { latencyMs: 0 } })
})
afterAll(() => edge.close())

async function call(method: string, ...args: unknown[]) {
  const body = JSON.stringify({ method, args })
  const response = await fetch(`${edge.url}/call`, { method: 'POST', body })
  return (await response.json()) as { result?: unknown; code?: string }
}

const logIn = (userId: string) => openUser(edge.url, userId, 1, { token: () => userId })

const hasMailbox = (waypost: ReadyWaypost) =>
  expect.poll(() => waypost.status().report).toMatchObject({ mail: { state: 'open' } })

it('lists and reaches the members of a room, without asking the hook', async () => {
  const name = newRoom()
  const room = await (await openClient(edge.url, { token: () => 'ada' })).room(name).ready
  const senders: unknown[] = []
  room.channel('toasts').on('message', (_, { from }) => senders.push(from.userId))

  expect(await call('online', name)).toMatchObject({ result: [{ userId: 'ada' }] })
  await call('send', 'toasts', 'deployed', { to: { room: name } })
  await expect.poll(() => senders).toEqual([SERVER_USER_ID])

  // The backend must have left before a later test deploys, or the room keeps an alarm for it.
  await edge.advance(5_000)
})

it("the hook cannot give a user the server's id", async () => {
  const impostor = await openClient(edge.url, { token: () => SERVER_USER_ID })
  expect(await codeOf(impostor.room(newRoom()).ready)).toBe('not-allowed')
})

it('cannot write to a user who has never logged in without IDENTITY_SECRET', async () => {
  const to = { userId: newUser() }
  expect(await call('send', 'alerts', 'Hi', { to })).toMatchObject({
    code: 'not-found',
    reason: 'user-unknown',
  })
  expect(await call('addUsers', [to.userId])).toMatchObject({
    code: 'not-found',
    reason: 'user-unknown',
  })
})

it("does no proof of work, and is not held to a stranger's share of a mailbox", async () => {
  const bob = await logIn(newUser('bob'))
  await hasMailbox(bob)
  await bob.close()

  await edge.deploy({ vars: { PROOF_OF_WORK_BITS: 22, TEST_MAILBOX_MESSAGES_MAX: 200 } })
  const to = { userId: bob.userId }
  const sending = Array.from({ length: 60 }, (_, n) => call('send', 'alerts', n, { to }))
  const outcomes = await Promise.all(sending)
  await edge.deploy({ vars: { PROOF_OF_WORK_BITS: 4, TEST_MAILBOX_MESSAGES_MAX: null } })

  expect(outcomes.find(({ code }) => code)).toBeUndefined()
})

it('discards mail from a client that ignores its rules, so that none piles up', async () => {
  const mallory = await logIn(newUser('mallory'))
  await hasMailbox(mallory)
  const sender = new Promise<string>((resolve) =>
    mallory.channel('alerts').on('message', (_, { from }) => resolve(from.id)),
  )
  await call('send', 'alerts', 'Hi', { to: { userId: mallory.userId } })

  const states: string[] = []
  mallory.channel('spam').on('receipt', ({ state }) => states.push(state))
  await mallory.channel('spam').send('spam', { to: await sender })

  // A client that has stored a message mails its receipt when it closes, at the latest.
  await call('send', 'alerts', 'The backend is open', { to: { userId: mallory.userId } })
  await edge.advance(10_000)
  const last = new Promise((resolve) => mallory.channel('last').on('message', resolve))
  await call('send', 'last', 'This follows any receipt', { to: { userId: mallory.userId } })
  await last
  expect(states).toEqual([])
})

it('costs nothing while it is idle', async () => {
  await call('send', 'toasts', 'deployed', { to: { room: newRoom() } })
  await edge.advance(MINUTE_MS)
  await edge.advance(MINUTE_MS)

  await edge.resetMeters()
  await edge.advance(10 * MINUTE_MS)
  expect(await edge.meters()).toMatchObject({ awakeMs: 0, alarms: 0 })
})
