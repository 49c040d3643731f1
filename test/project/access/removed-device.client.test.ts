// Tests what a removed device can still do if its client ignores the removal, and that it cannot
// keep its owner from recovering.

import { afterAll, beforeAll, expect, it } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { createToken } from '../../../client/features/server/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { getUsers } from '../../../client/features/users/index.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { removeDevice, replaceIdentity } from '../../../client/users.ts'
import { body, saved, shows } from '../../features/documents/helpers.ts'
import { codeOf, newRoom } from '../../support/clients/clients.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { newUser, openUser, secretOf } from '../../support/clients/users.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { waitOutMidnight } from '../../support/time/midnight.ts'

let edge: TestEdge
beforeAll(async () => {
  await waitOutMidnight()
  // Leases last ten minutes. The allowances are small, so that a thief uses one up quickly.
  const vars = { TOKEN_SECRET, ALLOWANCE_SCALE: '0.1', FEATURES: '*' }
  edge = await startCloudEdge({ vars, cloud: { latencyMs: 0 } })
})
afterAll(() => edge.close())

/** Opens a user's laptop, and a phone whose thief has one token and ignores the removal. */
async function stealPhone() {
  const userId = newUser('ada')
  const token = await createToken(TOKEN_SECRET, { userId })
  const phone = await openUser(edge.url, userId, 1, { token: () => token })
  const laptop = await openUser(edge.url, userId, 2)
  getUsers(phone).closeIfFatal = () => {}

  const phoneId = await getUsers(phone).deviceId()
  return { userId, token, phone, laptop, removePhone: () => removeDevice(laptop, phoneId) }
}

it("closes all sockets of a removed device, and none of its owner's", async () => {
  const { token, phone, laptop, removePhone } = await stealPhone()
  const name = newRoom()
  const openAll = (waypost: ReadyWaypost) =>
    Promise.all([
      waypost.room(name).ready,
      openTopic(waypost, name).ready,
      openPrivateDocument(waypost, 'notes').ready,
    ])
  const [hostile, honest] = [await openAll(phone), await openAll(laptop)]
  await expect
    .poll(() => [...hostile, ...honest].map(({ state }) => state))
    .toEqual(Array(6).fill('online'))

  const compat = new WebSocket(`${edge.url.replace('http', 'ws')}/compat/y-webrtc?token=${token}`)
  await new Promise((resolve) => compat.addEventListener('open', resolve))
  const changes: string[] = []
  honest[0].on('state', (state) => changes.push(state))
  honest[1].on('state', (state) => changes.push(state))
  honest[2].on('state', (state) => changes.push(state))

  await removePhone()

  await expect
    .poll(() => hostile.map(({ state, error }) => `${state} ${error?.code}`))
    .toEqual(Array(3).fill('closed not-allowed'))
  expect(compat.readyState).not.toBe(WebSocket.OPEN)
  expect(changes).toEqual([])
})

it('does not let a removed device delete a document', async () => {
  const { phone, laptop, removePhone } = await stealPhone()
  const notes = await openPrivateDocument(laptop, 'notes').ready
  body(notes).insert(0, 'kept')
  const stolen = await openPrivateDocument(phone, 'notes').ready
  await shows(stolen, 'kept')

  await removePhone()

  expect(await codeOf(stolen.delete())).toBe('not-allowed')
  await notes.sync()
  expect(notes.state).toBe('online')
})

it('replaces an identity whose allowance the thief has used up', async () => {
  const { userId, phone, laptop, removePhone } = await stealPhone()
  const bobId = newUser('bob')
  await openUser(edge.url, bobId, 3)
  const notes = await openPrivateDocument(laptop, 'notes').ready
  body(notes).insert(0, 'kept')
  await notes.members.add({ userId: bobId }, 'write')
  await saved(notes)

  await expect(async () => {
    for (let number = 0; number < 4; number++) {
      const junk = await openPrivateDocument(phone, `junk-${number}`).ready
      for (let count = 0; count < 250; count++) {
        await junk.members.invite('read')
      }
    }
  }).rejects.toMatchObject({ code: 'quota' })

  await removePhone()
  await notes.members.remove({ userId: bobId })
  const secret = () => secretOf(userId, 2)
  const { lost, unrotated } = await replaceIdentity(laptop, { secret })

  expect([lost, unrotated]).toEqual([[], []])
  await shows(
    await openPrivateDocument(await openUser(edge.url, userId, 4, { version: 2 }), 'notes').ready,
    'kept',
  )
})
