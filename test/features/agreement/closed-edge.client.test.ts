// Tests agreements on an edge that requires tokens, including user bans and read-only users.

import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { type Agreement, openAgreement } from '../../../client/features/agreement/index.ts'
import { Roster } from '../../../protocol/rooms/client/roster.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { newUser, openUser } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET, AGREEMENT_ROOMS: '*' } })
})
afterAll(() => edge.stop())

it('closes the room for every identity of a banned user', async () => {
  const name = newRoom()
  const enter = async (userId: string) =>
    (await openClient(edge.url, withAccess({ userId }))).room(name).ready
  const [ada, eve] = [await enter('ada'), await enter('eve')]
  await (await openAgreement(ada).ready).propose('ban/eve', true)
  await expect.poll(() => eve.state).toBe('closed')
  expect(await codeOf(enter('eve'))).toBe('not-allowed')
  expect(await codeOf(enter('bob'))).toBe('none')
})

it('does not let a read-only user create an agreement', async () => {
  const name = newRoom()
  const room = await (await openClient(edge.url, withAccess({ readOnly: [name] }))).room(name).ready
  expect(await codeOf(openAgreement(room).ready)).toBe('not-allowed')
})

it('does not wait for the members of a caller that has closed', async () => {
  const bob = newUser('bob')
  const client = await openUser(edge.url, newUser('ada'))
  const room = await client.room(newRoom()).ready

  const realFetch = fetch
  const lookups = vi
    .spyOn(globalThis, 'fetch')
    .mockImplementation((url, init) =>
      `${url}`.includes(bob) ? Promise.reject(new TypeError('fetch failed')) : realFetch(url, init),
    )
  onTestFinished(() => lookups.mockRestore())

  const first = openAgreement(room, { members: [{ userId: bob }] })
  first.on('state', () => {})
  await expect.poll(() => first.error?.code).toBe('edge-unreachable')

  const second = openAgreement(room, { members: [client.id] })
  second.on('state', () => {})
  await first.close()

  expect((await second.ready).members).toEqual([client.id])
})

it('lets a read-only member follow decisions, but not propose or vote', async () => {
  const name = newRoom()
  const writers = await Promise.all([1, 2, 3].map(() => openClient(edge.url, withAccess({}))))
  const reader = await openClient(edge.url, withAccess({ readOnly: [name] }))
  const members = [...writers, reader].map(({ id }) => id)
  const agreements: Agreement[] = []

  for (const client of [...writers, reader]) {
    agreements.push(await openAgreement(await client.room(name).ready, { members }).ready)
  }

  const [first, , third, readOnly] = agreements as [Agreement, Agreement, Agreement, Agreement]
  expect(await codeOf(readOnly.propose('colour', 'red'))).toBe('not-allowed')

  // Simulate a modified client that skips the local permission check.
  vi.spyOn(Roster.prototype, 'requireRight').mockReturnValueOnce()
  const forbidden = codeOf(readOnly.propose('colour', 'red', { timeoutMs: 2_000 }))
  await first.propose('size', 1)
  await expect.poll(() => readOnly.get('size')?.value).toBe(1)

  // A quorum is three of the four members, so this proposal could pass only with the read-only
  // member's vote.
  await third.close()
  expect(await codeOf(first.propose('size', 2, { timeoutMs: 2_000 }))).toBe('timeout')
  expect([await forbidden, first.get('colour')]).toEqual(['timeout', undefined])
})

it("lists members by user id, and gives an absent user's vote to the device that was seen last", async () => {
  const [name, ada, bob] = [newRoom(), newUser('ada'), newUser('bob')]
  const members = [{ userId: ada }, { userId: bob }]
  const room = await (await openUser(edge.url, ada)).room(name).ready
  expect(await codeOf(openAgreement(room, { members }).ready)).toBe('user-unknown')
  await (await openUser(edge.url, bob, 1)).close()
  await (await openUser(edge.url, bob, 2)).close()
  const agreement = await openAgreement(room, { members }).ready
  const open = async (device: number) => {
    const client = await openUser(edge.url, bob, device)
    return openAgreement(await client.room(name).ready, { members, approve: () => true }).ready
  }

  const laptop = await open(1)
  expect([laptop.canVote, laptop.error?.hint]).toEqual([
    false,
    expect.stringContaining('on another device'),
  ])
  expect((await open(2)).canVote).toBe(true)
  await laptop.moveVoteHere()
  await agreement.updateMembers(members.slice(1))
  expect((await laptop.propose('colour', 'red')).number).toBe(3)
  expect(await codeOf(laptop.updateMembers([{ userId: 'nobody' }]))).toBe('user-unknown')
})
