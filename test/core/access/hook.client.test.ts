// Tests real clients against an edge whose `authorize` hook decides who may join a room.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { ACCESS_LEASE_MS } from '../../support/clients/tokens.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({
    entry: 'test/core/access/hook-worker.edge.ts',
    vars: { ACCESS_LEASE_MS },
  })
})
afterAll(() => edge.stop())

const setAnswer = (user: string, answer: unknown) =>
  fetch(`${edge.url}/users/${user}`, { method: 'PUT', body: JSON.stringify(answer) })
const join = async (user: string, room: string) =>
  (await openClient(`${edge.url}/edge`, { token: () => user })).room(room).ready

it('the authorize hook grants or denies access per user and room', async () => {
  await setAnswer('ada@kitchen', {})
  expect(await codeOf(join('ada', 'kitchen'))).toBe('none')
  expect(await codeOf(join('ada', 'cellar'))).toBe('not-allowed')
  expect(await codeOf(join('eve', 'kitchen'))).toBe('not-allowed')
})

it.each([true, { room: ['kitchen'] }, { rooms: 'kitchen' }])(
  'a user is refused if the authorize hook returns the invalid value %j',
  async (answer) => {
    await setAnswer('typo', answer)
    await expect(join('typo', 'kitchen')).rejects.toThrow('authorize(): ')
  },
)

it('changing the result of the authorize hook updates a member’s claims and rights, and `false` removes the member', async () => {
  await Promise.all([setAnswer('anonymous', {}), setAnswer('bob', { claims: { role: 'editor' } })])
  const name = newRoom()

  // This client has no token, like an application that uses cookies.
  const watcher = await (await openClient(`${edge.url}/edge`)).room(name).ready
  const bob = await join('bob', name)
  await expect.poll(() => watcher.peers[0]?.claims).toEqual({ role: 'editor' })
  await setAnswer('bob', { claims: { role: 'reader' }, rights: ['join'] })
  await expect.poll(() => watcher.peers[0]?.claims).toEqual({ role: 'reader' })
  await expect.poll(() => codeOf(bob.channel('chat').send('hello'))).toBe('not-allowed')
  await setAnswer('bob', false)
  await expect
    .poll(() => [bob.state, watcher.state, watcher.peers])
    .toEqual(['closed', 'online', []])
})
