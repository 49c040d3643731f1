// Tests the user directory of a closed edge: enrolment, lookups and replaced identities.

import { beforeEach, expect, it, vi } from 'vitest'
import {
  errorCode,
  MINUTE,
  startTeam,
  type Tab,
  type TabOptions,
  type Team,
} from '../../sim/clients/team.ts'

const REPLACE = { version: 2, replace: { identity: true } }
const EPHEMERAL = { identity: undefined }

let team: Team
beforeEach(async () => {
  team = await startTeam()
})

const open = (userId: string, device?: string, options?: TabOptions) =>
  team.device(userId, device).open(options)
const find = (tab: Tab, userId: string) => tab.run((waypost) => team.sdk.findUser(waypost, userId))
const identify = (tab: Tab, peer: Tab) =>
  tab.run((waypost) => team.sdk.getUsers(waypost).findUserId(peer.waypost.id))
const joinLobby = (tab: Tab) => tab.run((waypost) => waypost.room('lobby').ready)
const issuedAgo = (ms: number) => ({ issuedAt: new Date(team.world.nowMs - ms) })

it('does not enrol again whenever a page moves on to another room', async () => {
  const ada = await open('ada', 'laptop', { features: [] })
  await joinLobby(ada)
  const enrolments: string[] = []
  team.log = (_who, what) => what.includes('PUT /v1/users/me') && enrolments.push(what)

  for (const name of ['one', 'two', 'three']) {
    await ada.run(async (waypost) => (await waypost.room(name).ready).close())
    await team.advance(MINUTE)
  }

  expect(enrolments).toEqual([])
})

it('finds a user in both directions as soon as the client is ready, with the same safety number', async () => {
  const ada = await open('ada')
  expect(ada.waypost.userId).toBe('ada')
  expect(await errorCode(find(ada, 'bob'))).toBe('user-unknown')

  const bob = await open('bob')
  const { id, safetyNumber } = await find(ada, 'bob')
  expect(id).toBe(bob.waypost.id)
  expect(safetyNumber).toMatch(/^(\d{5} ){7}\d{5}$/)

  expect(await identify(bob, ada)).toBe('ada')
  expect(await find(bob, 'ada')).toMatchObject({ safetyNumber })
})

it('never enrols an ephemeral identity, which can still look users up', async () => {
  const visitor = await open('ada', 'laptop', EPHEMERAL)
  await joinLobby(visitor)
  const bob = await open('bob')

  expect(await find(visitor, 'bob')).toMatchObject({ id: bob.waypost.id })
  expect(await errorCode(find(bob, 'ada'))).toBe('user-unknown')
  expect(await identify(bob, visitor)).toBeUndefined()
})

it('remembers its own user and those that it has looked up while the edge is unreachable', async () => {
  const ada = await open('ada')
  const bob = await open('bob')
  await find(ada, 'bob')
  await ada.close()

  team.edge.restart(10 * MINUTE)
  const offline = await open('ada')
  expect(offline.waypost.userId).toBe('ada')
  expect(await find(offline, 'bob')).toMatchObject({ id: bob.waypost.id })
  expect(await identify(offline, bob)).toBe('bob')
  expect(await errorCode(find(offline, 'stranger'))).toBe('edge-unreachable')
})

it('refuses a second device with another identity, also if its first start was offline', async () => {
  const withoutSecret = { identity: 'ada' }
  await open('ada', 'laptop', withoutSecret)
  await expect(open('ada', 'phone', withoutSecret)).rejects.toMatchObject({
    code: 'identity-conflict',
    hint: expect.stringContaining('secret'),
  })

  const tablet = team.device('ada', 'tablet')
  tablet.goOffline()
  const late = await tablet.open(withoutSecret)
  expect(late.waypost.userId).toBeUndefined()

  tablet.goOnline()
  expect(await late.closeCode()).toBe('identity-conflict')
})

it("refuses a user's key together with anyone else's token", async () => {
  const bob = await open('bob')
  const identity = { name: 'eve', secret: () => team.secret('bob') }
  const asGuest = { token: () => team.token({}) }

  for (const options of [{}, REPLACE, asGuest]) {
    expect(await errorCode(open('eve', 'laptop', { identity, ...options }))).toBe(
      'identity-conflict',
    )
  }

  const visitor = await open('guest', 'laptop', { ...EPHEMERAL, ...asGuest })
  expect(await identify(visitor, bob)).toBe('bob')
  expect(await errorCode(find(bob, 'eve'))).toBe('user-unknown')
})

it('needs a fresh token to enrol or to replace an identity', async () => {
  const access = issuedAgo(6 * MINUTE)
  expect(await errorCode(open('ada', 'laptop', { access }))).toBe('not-allowed')

  const ada = await open('ada')
  expect(await errorCode(open('ada', 'phone', { access, ...REPLACE }))).toBe('not-allowed')
  expect(await find(await open('bob'), 'ada')).toMatchObject({ id: ada.waypost.id })
})

it('lets a user who has only a login replace the identity, and then refuses the old identity and tokens', async () => {
  const old = await open('ada')
  const previousId = old.waypost.id
  const bob = await open('bob')
  const { safetyNumber } = await find(bob, 'ada')
  const changes: unknown[] = []
  await bob.run((waypost) => waypost.on('keychange', (change) => changes.push(change)))

  const stolen = { access: issuedAgo(MINUTE) }
  const note = Uint8Array.of(1, 2, 3)
  const replace = { identity: true, note }
  const ada = await open('ada', 'new laptop', { version: 2, replace })

  // Bob's lookup is still cached, so only the room can reveal the change.
  await joinLobby(ada)
  await joinLobby(bob)
  await team.until(() => changes.length > 0)
  expect(changes).toEqual([{ userId: 'ada', id: ada.waypost.id, previousId, needsApproval: false }])
  expect(await find(bob, 'ada')).not.toMatchObject({ safetyNumber })
  expect(await identify(bob, old)).toBeUndefined()
  expect(await old.closeCode()).toBe('identity-replaced')

  const phone = await open('ada', 'phone', { version: 2 })
  const enrolment = await phone.run((waypost) => team.sdk.getUsers(waypost).getOwnEntry())
  expect(enrolment).toMatchObject({ previousIds: [previousId], note })

  expect(await errorCode(open('ada', 'tablet', { ...REPLACE, version: 1 }))).toBe(
    'identity-replaced',
  )
  expect(await errorCode(open('ada', 'thief', { ...stolen, ...REPLACE, version: 3 }))).toBe(
    'not-allowed',
  )
  const thief = await open('ada', 'thief', { ...stolen, ...EPHEMERAL })
  expect(await errorCode(joinLobby(thief))).toBe('not-allowed')
})

it('has no users on an open edge', async () => {
  team = await startTeam({ vars: { TOKEN_SECRET: undefined } })
  const options = { identity: 'ada', token: undefined }
  const ada = await open('ada', 'laptop', options)

  expect(ada.waypost.userId).toBeUndefined()
  expect(await identify(ada, ada)).toBeUndefined()
  expect(await errorCode(find(ada, 'bob'))).toBe('user-unknown')

  await ada.close()
  expect(await errorCode(open('ada', 'laptop', { ...options, ...REPLACE }))).toBe('not-allowed')
})

it('keeps a client open that removes itself, even if another removal fails meanwhile', async () => {
  const laptop = await open('ada', 'laptop')

  const close = await laptop.run(async (waypost) => {
    const users = team.sdk.getUsers(waypost)
    const spy = vi.spyOn(users, 'close')
    const deviceId = await users.deviceId()
    await Promise.allSettled([users.removeDevice('malformed'), users.removeDevice(deviceId)])

    return spy
  })
  await team.advance(MINUTE)

  expect(close).not.toHaveBeenCalled()
})

it('stores a user in two shards, and starts no empty one', async () => {
  await joinLobby(await open('ada'))

  const shards = [...team.edge.objects].filter(([key]) => key.endsWith('#users'))
  expect(shards.map(([, { storage }]) => storage.rowsWritten > 0)).toEqual([true, true])
})
