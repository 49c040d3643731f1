// Tests recovery from a theft in an application whose only route is the login handler. The thief
// has a device with its cookie, and can call the handler without a client.

import { afterAll, beforeAll, expect, it } from 'vitest'
import {
  openPrivateDocument,
  undeleteDocument,
} from '../../../../client/features/documents/index.ts'
import { type Access, createToken } from '../../../../client/features/server/index.ts'
import { runReplacement } from '../../../../client/features/users/api.ts'
import { getUsers } from '../../../../client/features/users/index.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import { moveDocuments } from '../../../../client/startup/document-mover.ts'
import {
  listDevices,
  removeDevice,
  replaceIdentity,
  signOutEverywhere,
} from '../../../../client/users.ts'
import { HOUR_MS } from '../../../../protocol/core/base/units.ts'
import { codeOf, openClient } from '../../../support/clients/clients.ts'
import { reportOf } from '../../../support/clients/report.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { closeErrorOf, newUser } from '../../../support/clients/users.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { Browser } from './login-app.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

const loggedIn = (userId: string, access = {}) => new Browser(edge.url).logIn(userId, access)

async function writeNotes(waypost: ReadyWaypost): Promise<void> {
  const notes = await openPrivateDocument(waypost, 'notes').ready
  notes.doc.getText().insert(0, 'the plan')
  await notes.sync()
  await notes.close()
}

async function readNotes(waypost: ReadyWaypost): Promise<string> {
  const notes = await openPrivateDocument(waypost, 'notes').ready
  await notes.sync()
  return notes.doc.getText().toString()
}

it('does not let a removed device enrol again with its old cookie, or with a token from just before', async () => {
  const adaId = newUser('ada')
  const [laptop, stolen] = [await loggedIn(adaId), await loggedIn(adaId)]
  const [ada, thief] = [await laptop.connect(), await stolen.connect()]

  await removeDevice(ada, await getUsers(thief).deviceId())

  const copy = Object.assign(new Browser(edge.url), { session: stolen.session })
  expect(await codeOf(copy.connect())).toBe('signed-out')

  // A thief who polls the handler has a token that is newer than the one which removed the device.
  const racer = await openClient(edge.url, {
    token: () => createToken(TOKEN_SECRET, { ...(stolen.session as Access) }),
  })
  expect(await codeOf(racer.room('acme/board').ready)).toBe('not-allowed')
})

it('recovers from a thief who keeps its login until the last moment, and ignores its removal', async () => {
  const adaId = newUser('ada')
  const [laptop, stolen] = [await loggedIn(adaId), await loggedIn(adaId)]
  const [ada, thief] = [await laptop.connect(), await stolen.connect()]
  const bob = await (await loggedIn(newUser('bob'))).connect()
  await writeNotes(ada)
  await (await openPrivateDocument(thief, 'notes').ready).delete()

  // This socket has a token that is newer than the removal's, and never answers the edge.
  const issuedAt = new Date(Date.now() + 30_000)
  const token = await createToken(TOKEN_SECRET, { ...(stolen.session as Access), issuedAt })
  let isSilent = false
  const lurker = await openClient(edge.url, {
    token: () => (isSilent ? new Promise<never>(() => {}) : token),
  })
  const [room] = await Promise.all([bob.room('acme/hall').ready, lurker.room('acme/hall').ready])
  await expect.poll(() => room.peers.length).toBe(1)

  isSilent = true
  await removeDevice(ada, await getUsers(thief).deviceId())
  await expect.poll(() => room.peers).toEqual([])

  expect(await replaceIdentity(ada)).toMatchObject({ lost: [] })
  const renewed = await laptop.connect()
  await undeleteDocument(renewed, 'notes')
  expect(await readNotes(renewed)).toBe('the plan')
  expect(await stolen.ask({ action: 'connect', wantsSecret: true })).toMatchObject({ status: 401 })
})

it('leaves no hidden login to a thief who takes the device off the list', async () => {
  const adaId = newUser('ada')
  const [laptop, stolen] = [await loggedIn(adaId), await loggedIn(adaId)]
  const [ada, thief] = [await laptop.connect(), await stolen.connect()]

  // This is the part of `signOut()` that a modified client would keep.
  await getUsers(thief).removeDevice(await getUsers(thief).deviceId())

  expect(await listDevices(ada)).toMatchObject([{ isCurrent: true }])
  expect(await stolen.ask({ action: 'connect' })).toMatchObject({ status: 401 })
})

it("does not let an old login end the owner's new one by removing its device", async () => {
  const adaId = newUser('ada')
  const stolen = await loggedIn(adaId, { loggedInAt: new Date(Date.now() - HOUR_MS) })
  const [thief, ada] = [await stolen.connect(), await (await loggedIn(adaId)).connect()]

  expect(await codeOf(removeDevice(thief, await getUsers(ada).deviceId()))).toBe('not-allowed')

  await removeDevice(ada, await getUsers(thief).deviceId())
  expect(await stolen.ask({ action: 'connect' })).toMatchObject({ status: 401 })
})

it('revokes nothing when asked to remove a device that does not exist', async () => {
  const browser = await loggedIn(newUser('ada'))
  const { token = '' } = await browser.ask({ action: 'connect' })
  const ada = await browser.connect()

  expect(await codeOf(removeDevice(ada, ada.id))).toBe('not-found')

  await (await openClient(edge.url, { token: () => token })).room('acme/board').ready
})

it('signs out everywhere without a client, when a thief keeps all four devices online', async () => {
  const adaId = newUser('ada')
  const { session } = await loggedIn(adaId)
  const thieves: ReadyWaypost[] = []
  while (thieves.length < 4) {
    const thief = await Object.assign(new Browser(edge.url), { session }).connect()
    await expect.poll(() => reportOf(thief).mail?.state).not.toMatch(/opening|waiting|connecting/)
    thieves.push(thief)
  }

  const closed = Promise.all(thieves.map(closeErrorOf))
  const laptop = await loggedIn(adaId)
  expect(await codeOf(laptop.connect())).toBe('too-many-devices')

  await signOutEverywhere({ auth: laptop.auth })

  expect(new Set((await closed).map((error) => error?.code))).toEqual(new Set(['signed-out']))
  expect(await codeOf(signOutEverywhere({ auth: laptop.auth }))).toBe('signed-out')
  expect((await (await laptop.logIn(adaId)).connect()).userId).toBe(adaId)
})

it('replaces the identity with restricted tokens, and gives the new secret only to later logins', async () => {
  const adaId = newUser('ada')
  const stolen = await loggedIn(adaId, { loggedInAt: new Date(Date.now() - HOUR_MS) })
  const [phone, laptop] = [await loggedIn(adaId), await loggedIn(adaId)]
  const [thief, ada] = [await stolen.connect(), await laptop.connect()]
  await (await phone.connect()).close()
  await writeNotes(ada)
  expect(await codeOf(replaceIdentity(thief))).toBe('not-allowed')

  const closed = Promise.all([thief, ada].map(closeErrorOf))
  const { id, lost } = await replaceIdentity(ada)

  expect(await closed).toMatchObject([
    { code: 'signed-out' },
    { code: 'signed-out', reason: 'identity-replaced' },
  ])
  expect(lost).toEqual([])
  expect(id).not.toBe(thief.id)
  expect((await laptop.connect()).id).toBe(id)
  expect(await stolen.ask({ action: 'connect', wantsSecret: true })).toMatchObject({ status: 401 })
  expect(await codeOf(phone.connect())).toBe('signed-out')

  const returned = await (await phone.logIn(adaId)).connect()
  expect(returned.id).toBe(id)
  expect(await readNotes(returned)).toBe('the plan')
})

it('does not use a secret that a thief with a recent login has fetched in advance', async () => {
  const adaId = newUser('ada')
  const [laptop, stolen] = [await loggedIn(adaId), await loggedIn(adaId)]
  await (await laptop.connect()).close()
  const prefetched = await stolen.ask({ action: 'replace', wantsSecret: true })

  await replaceIdentity(await (await laptop.logIn(adaId)).connect())

  const { secret } = await laptop.ask({ action: 'connect', wantsSecret: true })
  expect(new Set([secret, prefetched.secret, undefined]).size).toBe(3)
  expect(await stolen.ask({ action: 'replace', wantsSecret: true })).toMatchObject({ status: 401 })
})

it.each(['the same', 'another'])(
  'finishes an interrupted replacement on %s device',
  async (which) => {
    const adaId = newUser('ada')
    const laptop = await loggedIn(adaId)
    const ada = await laptop.connect()
    await writeNotes(ada)

    const interrupted = runReplacement(ada, {}, async () => async (...clients) => {
      await moveDocuments(...clients)
      throw new Error('the battery is empty')
    })

    await expect(interrupted).rejects.toThrow('battery')
    await ada.close()

    const second = which === 'the same' ? laptop : await loggedIn(adaId)
    const { lost } = await replaceIdentity(await second.connect())

    expect(lost).toEqual([])
    expect(await readNotes(await (await loggedIn(adaId)).connect())).toBe('the plan')
  },
)

it('takes the account back from a thief who has replaced the identity with a key of its own', async () => {
  const adaId = newUser('ada')
  const [laptop, stolen] = [await loggedIn(adaId), await loggedIn(adaId)]
  await (await laptop.connect()).close()
  const secret = () => crypto.getRandomValues(new Uint8Array(32))
  await runReplacement(await stolen.connect(), { secret }, async () => undefined)
  await laptop.logIn(adaId)
  expect(await codeOf(laptop.connect())).toBe('identity-conflict')

  const ada = await laptop.connect({ replace: { identity: true } })

  expect(await stolen.ask({ action: 'connect' })).toMatchObject({ status: 401 })
  expect((await (await loggedIn(adaId)).connect()).id).toBe(ada.id)
})
