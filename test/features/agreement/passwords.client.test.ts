// Tests agreements in password-protected rooms against an attacker who does not know the password.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { openAgreement } from '../../../client/features/agreement/index.ts'
import { getRoomAccess } from '../../../client/host/room-access.ts'
import { cheapenPasswords } from '../../support/clients/cheap-passwords.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

cheapenPasswords()

const password = 'open sesame'
let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({
    vars: { AGREEMENT_ROOMS: '*', AGREEMENT_PASSWORD_ROOMS: 'room *' },
  })
})
afterAll(() => edge.stop())

it.each([
  ['no password', undefined],
  ['another password', 'a guess'],
])(
  'does not let a stranger with %s ban members or read decisions by creating the agreement first',
  async (_, guess) => {
    const name = newRoom()
    const [ada, eve] = [await openClient(edge.url), await openClient(edge.url)]
    const attack = async () => {
      const room = await eve.room(name, { password: guess }).ready
      return { room, agreement: await openAgreement(room).ready }
    }
    const first = await attack()
    await first.agreement.propose(`ban/${ada.id}`, true)

    // The edge forwards a ban to the room before it accepts the next proposal.
    await first.agreement.propose('done', true)
    await first.room.close()

    const room = await ada.room(name, { password }).ready
    const agreement = await openAgreement(room).ready
    expect([agreement.members, agreement.get('done')]).toEqual([[ada.id], undefined])
    await agreement.propose('secret', 42)
    await room.close()
    expect((await attack()).agreement.get('secret')).toBeUndefined()
  },
)

it('shares one agreement among all peers that know the password, and hides a banned peer from them', async () => {
  const name = newRoom()
  const enter = async () => (await openClient(edge.url)).room(name, { password }).ready
  const [ada, bob, troll] = [await enter(), await enter(), await enter()]
  const [founded, opened] = [await openAgreement(ada).ready, await openAgreement(bob).ready]
  expect(opened.id).toBe(founded.id)
  await expect.poll(() => bob.peers.length).toBe(2)
  await founded.propose(`ban/${getRoomAccess(troll, 'test').waypost.id}`, true)
  await expect.poll(() => [ada.peers.length, bob.peers.length]).toEqual([1, 1])
})

it('refuses an agreement in a room whose password the edge does not expect, and names the setting to change', async () => {
  const room = await (await openClient(edge.url)).room('lobby', { password }).ready
  await expect(openAgreement(room).ready).rejects.toMatchObject({
    code: 'not-allowed',
    hint: expect.stringContaining('AGREEMENT_PASSWORD_ROOMS'),
  })
})
