// Tests removing a device while an object with the user's sockets does not answer.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { listDevices, removeDevice } from '../../../../client/users.ts'
import { reportOf } from '../../../support/clients/report.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { newUser } from '../../../support/clients/users.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser } from './login-app.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({
    vars: { TOKEN_SECRET },
    entry: 'test/features/server/logins/slow-objects.edge.ts',
  })
})
afterAll(() => edge.stop())

/** Opens a user's phone in this room, and their laptop, from which the phone can be removed. */
async function openDevices(room: string) {
  const userId = newUser('ada')
  const connect = async () => {
    const waypost = await (await new Browser(edge.url).logIn(userId)).connect()
    await expect.poll(() => reportOf(waypost).mail?.state).toBe('open')
    return waypost
  }

  const phone = await connect()
  await phone.room(room).ready

  const laptop = await connect()
  const phoneId = (await listDevices(laptop)).find(({ isCurrent }) => !isCurrent)?.id as string

  return { laptop, phoneId }
}

it('removes a device although one of its rooms is slow to answer', async () => {
  const { laptop, phoneId } = await openDevices('acme/slow')

  await removeDevice(laptop, phoneId)

  expect(await listDevices(laptop)).toHaveLength(1)
}, 60_000)

it('rejects if one of its rooms cannot be told at all', async () => {
  const { laptop, phoneId } = await openDevices('acme/broken')

  await expect(removeDevice(laptop, phoneId)).rejects.toMatchObject({
    code: 'edge-unreachable',
    message: expect.stringContaining("1 objects with the user's sockets did not answer"),
    hint: expect.stringMatching(/repeat the call/i),
  })
})
