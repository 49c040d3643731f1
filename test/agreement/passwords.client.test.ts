// Agreements in rooms with a password, and a stranger that attacks them without it.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { openAgreement } from '../../client/agreement/index.ts'
import { accessOf } from '../../client/core/host/room-access.ts'
import { codeOf, newRoom, openClient } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'

const password = 'open sesame'
let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { AGREEMENT_ROOMS: '*', AGREEMENT_PASSWORD_ROOMS: 'room *' } })
})
afterAll(() => edge.stop())

it.each([
  ['no password', undefined],
  ['another password', 'a guess'],
])('attack: a stranger with %s founds first, but bans no member and reads no decision', async (_, guess) => {
  const name = newRoom()
  const [ada, eve] = [await openClient(edge.url), await openClient(edge.url)]
  const attack = async () => {
    const room = await eve.join(name, { password: guess })
    return { room, agreement: await openAgreement(room) }
  }
  const first = await attack()
  await first.agreement.propose(`ban/${ada.id}`, true)
  // The edge tells the room of a ban before it takes the next proposal.
  await first.agreement.propose('done', true)
  await first.room.close()

  const room = await ada.join(name, { password })
  const agreement = await openAgreement(room)
  expect([agreement.members, agreement.get('done')]).toEqual([[ada.id], undefined])
  await agreement.propose('secret', 42)
  await room.close()
  expect((await attack()).agreement.get('secret')).toBeUndefined()
})

it('password: its users share an agreement, and hide a peer that they ban', { tags: ['slow'] }, async () => {
  const name = newRoom()
  const enter = async () => (await openClient(edge.url)).join(name, { password })
  const [ada, bob, troll] = [await enter(), await enter(), await enter()]
  const [founded, opened] = [await openAgreement(ada), await openAgreement(bob)]
  expect(opened.id).toBe(founded.id)
  await expect.poll(() => bob.peers.length).toBe(2)
  await founded.propose(`ban/${accessOf(troll, 'test').waypost.id}`, true)
  await expect.poll(() => [ada.peers.length, bob.peers.length]).toEqual([1, 1])
})

it('password: a room in which the edge enforces bans refuses it, and names the setting', async () => {
  const ada = await openClient(edge.url)
  const joining = ada.join('lobby', { password })
  expect(await codeOf(joining)).toBe('not-allowed')
  await expect(joining).rejects.toThrow(/add it to the setting AGREEMENT_PASSWORD_ROOMS/)
  expect(await codeOf(ada.join('lobby'))).toBe('none')
})
