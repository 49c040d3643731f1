// Tests that the edge closes every kind of socket of a removed device, even if its client ignores
// the removal.

import { expect, it, onTestFinished } from 'vitest'
import { openDocument } from '../../client/documents/index.ts'
import type { Waypost } from '../../client/index.ts'
import { createToken } from '../../client/server/index.ts'
import { openTopic } from '../../client/topics/index.ts'
import { removeDevice } from '../../client/users/api.ts'
import { usersOf } from '../../client/users/index.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { TOKEN_SECRET } from '../support/tokens.ts'
import { newUser, openUser } from '../support/users.ts'

it("closes the rooms, topics and documents of a removed device that ignores its removal, and keeps the other device's open", async () => {
  // A token's lease then lasts ten seconds.
  const edge = await LocalEdge.start({ vars: { TOKEN_SECRET, ACCESS_LEASE_MS: 1_000 } })
  onTestFinished(() => edge.stop())
  const userId = newUser('ada')
  const stolen = await createToken(TOKEN_SECRET, { userId })
  const [phone, laptop] = [
    await openUser(edge.url, userId, 1, { token: () => stolen }),
    await openUser(edge.url, userId, 2),
  ]
  usersOf(phone).closeIfFatal = () => {}
  const openAll = (waypost: Waypost) =>
    Promise.all([waypost.join('hall'), openTopic(waypost, 'news'), openDocument(waypost, 'notes')])
  const [hostile, honest] = [await openAll(phone), await openAll(laptop)]
  await expect
    .poll(() => [...hostile, ...honest].map(({ state }) => state))
    .toEqual(Array(6).fill('connected'))
  const changes: string[] = []
  honest[0].on('state', (state) => changes.push(state))

  await removeDevice(laptop, await usersOf(phone).deviceId())
  await expect
    .poll(() => hostile.map(({ state, error }) => `${state} ${error?.code}`))
    .toEqual(Array(3).fill('closed not-allowed'))
  expect(honest.map(({ state }) => state)).toEqual(Array(3).fill('connected'))
  expect(changes).toEqual([])
})
