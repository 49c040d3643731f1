// Tests that mail reaches a user's honest devices, and only those, after a thief has posed as one
// of them or its storage was restored.

import { cpSync, rmSync } from 'node:fs'
import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import { createToken } from '../../../client/features/server/index.ts'
import { removeDevice } from '../../../client/features/users/api.ts'
import { getUsers } from '../../../client/features/users/index.ts'
import { Users } from '../../../client/features/users/users.ts'
import type { ReadyWaypost } from '../../../client/index.ts'
import { MailState } from '../../../client/mail/keys/state.ts'
import { MailboxApi } from '../../../client/mail/mailboxes/mailbox-api.ts'
import { DEVICE_KEY_HEADER } from '../../../protocol/core/access/device-key.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { HEAD_BYTES, ONE_TIME_BYTES } from '../../../protocol/mail/crypto/prekey-publication.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { passFor } from '../../support/clients/passes.ts'
import { reportOf } from '../../support/clients/report.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { deviceDirectory, newUser, openUser } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())
afterEach(() => void vi.restoreAllMocks())

const deviceOf = (waypost: ReadyWaypost) => getUsers(waypost).deviceId()
const mailOf = (waypost: ReadyWaypost) => reportOf(waypost).mail

/** Connects a device, and records the messages and receipts that it gets. */
async function open(userId: string, device = 1, options?: Parameters<typeof openUser>[3]) {
  const waypost = await openUser(edge.url, userId, device, options)
  const [dm, inbox, receipts] = [waypost.channel('dm'), [] as unknown[], new Map<string, string>()]
  dm.on('message', (text) => void inbox.push(text))
  dm.on('receipt', ({ id, state }) => void receipts.set(id, state))
  await expect.poll(() => mailOf(waypost)?.state).not.toMatch(/opening|waiting|connecting/)
  const send = async (text: string, userId: string) => (await dm.send(text, { to: { userId } })).id

  return { waypost, dm, inbox, receipts, send }
}

async function stolenToken(userId: string) {
  const token = await createToken(TOKEN_SECRET, { userId })
  return { token: () => token }
}

/** Opens a device whose introductions name another device. */
function openImpostor(userId: string, device: number, posesAs: string) {
  const { open: openState } = MailState
  vi.spyOn(MailState, 'open').mockImplementationOnce((suite, me, storage) =>
    openState(suite, me, storage, parsePeerId(posesAs)),
  )

  return open(userId, device)
}

it.for(['the contact', 'the laptop', 'the thief'])(
  "does not use a thief's session after a removal, if %s wrote first",
  async (first) => {
    const [erinId, carolId] = [newUser('erin'), newUser('carol')]
    const [erin, before] = [await open(erinId), await open(carolId)]

    if (first === 'the contact') {
      await erin.send('hello', carolId)
    }

    if (first === 'the laptop') {
      await before.send('hello', erinId)
    }

    await expect
      .poll(() => before.inbox.length + erin.inbox.length)
      .toBe(Number(first !== 'the thief'))
    const laptopId = await deviceOf(before.waypost)
    await before.waypost.close()
    const thief = await openImpostor(carolId, 2, laptopId)
    await thief.send('from the thief', erinId)
    await expect.poll(() => erin.inbox).toContain('from the thief')
    const thiefId = await deviceOf(thief.waypost)
    await thief.waypost.close()
    const laptop = await open(carolId)
    await removeDevice(laptop.waypost, thiefId)
    const id = await erin.send('after the removal', carolId)
    await expect.poll(() => laptop.inbox).toContain('after the removal')
    await expect.poll(() => erin.receipts.get(id)).toBe('handled')
    const reply = await laptop.send('reply', erinId)
    await expect.poll(() => laptop.receipts.get(reply)).toBe('handled')
  },
)

it("does not use a thief's session after the thief has signed itself out", async () => {
  const [erinId, carolId] = [newUser('erin'), newUser('carol')]
  const [erin, before] = [await open(erinId), await open(carolId)]
  const laptopId = await deviceOf(before.waypost)
  await before.waypost.close()
  const thief = await openImpostor(carolId, 2, laptopId)
  await thief.send('from the thief', erinId)
  await expect.poll(() => erin.inbox).toEqual(['from the thief'])
  await thief.waypost.signOut({ discardUnsent: true })
  const laptop = await open(carolId)
  await erin.send('after the sign-out', carolId)
  await expect.poll(() => laptop.inbox).toEqual(['after the sign-out'])
})

it('does not use a session that the thief begins after the removal', async () => {
  const [erinId, carolId] = [newUser('erin'), newUser('carol')]
  const [erin, laptop, phone] = [await open(erinId), await open(carolId), await open(carolId, 2)]
  await removeDevice(laptop.waypost, await deviceOf(phone.waypost))
  await erin.send('one', carolId)
  await expect.poll(() => laptop.inbox).toEqual(['one'])
  const thief = await openImpostor(carolId, 3, await deviceOf(laptop.waypost))
  await thief.send('from the thief', erinId)
  await expect.poll(() => erin.inbox).toEqual(['from the thief'])
  await erin.send('two', carolId)
  await expect.poll(() => laptop.inbox).toEqual(['one', 'two'])
})

it('lets two users who have both removed a device settle on one session', async () => {
  const ids = [newUser('ada'), newUser('bob')] as const
  const [ada, bob] = [await open(ids[0]), await open(ids[1])]
  await removeDevice(ada.waypost, await deviceOf((await open(ids[0], 2)).waypost))
  await removeDevice(bob.waypost, await deviceOf((await open(ids[1], 2)).waypost))
  const put = vi.spyOn(MailboxApi.prototype, 'put')

  for (let round = 1; round <= 4; round++) {
    put.mockClear()
    await ada.send('ping', ids[1])
    await expect.poll(() => bob.inbox.length).toBe(round)
    await bob.send('pong', ids[0])
    await expect.poll(() => ada.inbox.length).toBe(round)
  }

  // An introduction does not fit into the smallest envelope, and is repeated until the peer answers
  // in the same session.
  expect(
    new Set(put.mock.calls.flatMap(([, batch]) => batch.map(({ envelope }) => envelope.length))),
  ).toEqual(new Set([4_096]))
})

it('delivers mail to an offline device after a thief has tried to publish prekeys for it', async () => {
  const [adaId, carolId] = [newUser('ada'), newUser('carol')]
  const [ada, before, phone] = [await open(adaId), await open(carolId), await open(carolId, 2)]
  const [laptopId, tablet] = [await deviceOf(before.waypost), await open(carolId, 3)]
  await before.waypost.close()
  const posing = vi.spyOn(Users.prototype, 'deviceId').mockResolvedValue(laptopId)
  await open(carolId, 4, await stolenToken(carolId))
  posing.mockRestore()
  await removeDevice(tablet.waypost, await deviceOf(phone.waypost))
  await ada.send('while offline', carolId)
  const laptop = await open(carolId)
  await ada.send('when back', carolId)
  await expect.poll(() => laptop.inbox).toEqual(['while offline', 'when back'])
})

it("refuses the owner's requests without the key of the mailbox's device", async () => {
  const carolId = newUser('carol')
  const { waypost } = await open(carolId)
  const token = Buffer.from(await createToken(TOKEN_SECRET, { userId: carolId })).toString(
    'base64url',
  )
  const headers = { Authorization: `Bearer ${await passFor(parsePeerId(waypost.id))}.${token}` }
  const read = async (query: string, key?: string) => {
    const url = `${edge.url}/v1/mailboxes/${waypost.id}/messages?${query}`
    const proof = key === undefined ? {} : { [DEVICE_KEY_HEADER]: key }
    return (await fetch(url, { headers: { ...headers, ...proof } })).status
  }

  const { id, key } = await getUsers(waypost).deviceCredentials()
  const device = `device=${id}`

  expect(await read('')).toBe(403)
  expect(await read(device)).toBe(403)
  expect(await read(device, 'A'.repeat(43))).toBe(403)
  expect(await read(`${device}&deviceKey=${key}`)).toBe(403)
  expect(await read(device, key)).toBe(200)

  // After a sign-out, the mailbox keeps mail for the next device. Not even a valid token lets the
  // former device read it.
  await waypost.signOut()
  const fresh = Buffer.from(await createToken(TOKEN_SECRET, { userId: carolId })).toString(
    'base64url',
  )
  headers.Authorization = headers.Authorization.replace(token, fresh)
  expect([await read(device, key), await read('', key)]).toEqual([404, 403])
})

it('encrypts mail again that a restored device cannot decrypt', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const [directory, backup] = [deviceDirectory(7), deviceDirectory(8)]
  await (await open(bobId, 7)).waypost.close()
  cpSync(directory, backup, { recursive: true })
  const [ada, before] = [await open(adaId), await open(bobId, 7)]
  const read = await ada.send('read', bobId)
  await expect.poll(() => ada.receipts.get(read)).toBe('handled')
  await before.waypost.close()
  rmSync(directory, { recursive: true })
  cpSync(backup, directory, { recursive: true })
  const lost = await ada.send('lost', bobId)
  const bob = await open(bobId, 7)
  await expect.poll(() => reportOf(bob.waypost).drops).toEqual({ 'not-for-us': 1 })

  // The report reaches the edge a moment after the drop is counted.
  await expect.poll(() => ada.send('next', bobId).then(() => bob.inbox)).toContain('next')
  expect(bob.inbox[0]).toBe('lost')
  await expect.poll(() => ada.receipts.get(lost)).toBe('handled')
})

it.for(['a removal', 'a replacement'])(
  'ends the stay after %s of a thief who has joined with the stolen token and another key',
  async (remedy) => {
    const [bobId, name] = [newUser('bob'), newRoom()]
    const [ada, laptop, phone] = [
      await open(newUser('ada')),
      await open(bobId),
      await open(bobId, 2),
    ]

    const thief = await openClient(edge.url, await stolenToken(bobId))
    const guest = await openClient(edge.url, withAccess({ userId: newUser('eve') }))
    const rooms = await Promise.all(
      [ada.waypost, guest, thief].map((each) => each.room(name).ready),
    )
    await expect.poll(() => rooms.map(({ peers }) => peers.length)).toEqual([2, 2, 2])

    if (remedy === 'a removal') {
      await removeDevice(laptop.waypost, await deviceOf(phone.waypost))
    } else {
      await openUser(edge.url, bobId, 3, { version: 2, replace: { identity: true } })
    }

    await expect.poll(() => rooms[0]?.peers.length).toBe(1)
    await expect.poll(() => rooms[1]?.peers.length).toBe(1)
    expect(await codeOf(thief.room(newRoom()).ready)).toBe('not-allowed')
  },
)

it('leaves the prekeys and links of the other devices alone when one signs out', async () => {
  const [bobId, name] = [newUser('bob'), newRoom()]
  const [offline, laptop, phone] = [await open(bobId), await open(bobId, 2), await open(bobId, 3)]
  const first = await deviceOf(offline.waypost)
  await offline.waypost.close()
  await phone.waypost.signOut()
  const draws = vi.spyOn(MailboxApi.prototype, 'getPrekeys')
  await (await open(newUser('ada'))).send('by mail', bobId)
  const at = draws.mock.calls.findIndex(([address]) => address.endsWith(first))
  expect((await draws.mock.results[at]?.value)?.bundle).toHaveLength(HEAD_BYTES + ONE_TIME_BYTES)
  const guest = await openClient(edge.url, withAccess({}))
  const [room] = await Promise.all([guest.room(name).ready, laptop.waypost.room(name).ready])
  await expect.poll(() => room.peers.length).toBe(1)
  await Promise.all(
    ['a', 'b'].map((text) => guest.channel('dm').send(text, { to: { userId: bobId } })),
  )
  await expect.poll(() => laptop.inbox.filter((text) => text !== 'by mail')).toEqual(['a', 'b'])
})
