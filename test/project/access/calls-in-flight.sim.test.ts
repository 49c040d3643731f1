// Tests the calls that are in flight when a failure closes their room, topic or client. Their
// messages may have arrived, so they must not fail with a code that says otherwise, such as
// `not-allowed` (docs/guarantees.md, section 4).

import { beforeEach, expect, it } from 'vitest'
import {
  errorCode,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type Team,
} from '../../sim/clients/team.ts'

const PATIENT = { timeoutMs: 10 * MINUTE }
const CLOSED_BY_REFUSAL = { code: 'closed', cause: { code: 'not-allowed' } }
const CLOSED_BY_SIGN_OUT = { code: 'closed', cause: { code: 'signed-out' } }

let team: Team
let ada: Tab
let eve: Tab
/** The rooms that Eve's next token allows. */
let evesRooms: string[]

const joinVault = (tab: Tab) =>
  tab.run((waypost) => waypost.room('vault', { password: 'secret' }).ready)
const signOut = () => eve.run(() => team.sdk.identities.forget('eve'))
const neverAnswer = () => new Promise(() => {})

beforeEach(async () => {
  team = await startTeam()
  evesRooms = ['vault']
  const token = () => {
    const expiresAt = new Date(team.world.nowMs + MINUTE)
    return team.token({ userId: 'eve', rooms: evesRooms, expiresAt })
  }

  ada = await team.device('ada').open()
  eve = await team.device('eve').open({ token })
})

/** Starts a call in Eve's tab, and resolves to its error once `interrupt` has ended it. */
async function errorOf(call: () => Promise<unknown>, interrupt: () => unknown): Promise<unknown> {
  const { failing } = await eve.run(() => ({ failing: call().catch((error) => error) }))
  await team.advance(SECOND)
  await interrupt()

  return eve.run(() => failing)
}

/** Eve is offline during the call, so that nothing confirms it. She is refused when she returns. */
async function errorAfterOutage(call: () => Promise<unknown>): Promise<unknown> {
  eve.device.goOffline()
  await team.advance(SECOND)

  return errorOf(call, async () => {
    evesRooms = []
    await team.advance(2 * MINUTE)
    eve.device.goOnline()
  })
}

it("rejects a room's unconfirmed message with `closed`, and a later one with the failure", async () => {
  const vault = await joinVault(eve)
  const send = () => vault.channel('chat').send('Hello', PATIENT)

  expect(await errorAfterOutage(send)).toMatchObject(CLOSED_BY_REFUSAL)
  expect(await errorCode(eve.run(send))).toBe('not-allowed')
})

it('rejects a message to one member with `closed` if a failure closes the client', async () => {
  await joinVault(ada)
  const vault = await joinVault(eve)
  ada.device.suspend()

  const send = () => vault.channel('chat').send('Hello', { to: ada.waypost.id, ...PATIENT })
  expect(await errorOf(send, signOut)).toMatchObject(CLOSED_BY_SIGN_OUT)
})

it('rejects a room-wide message with `closed` if a failure closes the client', async () => {
  const vault = await joinVault(eve)
  eve.device.goOffline()
  await team.advance(SECOND)

  const send = () => vault.channel('chat').send('Hello', PATIENT)
  expect(await errorOf(send, signOut)).toMatchObject(CLOSED_BY_SIGN_OUT)
})

it.each(['room', 'client'])(
  'rejects a request of a %s that has arrived with `closed`',
  async (kind) => {
    const [adasVault, evesVault] = [await joinVault(ada), await joinVault(eve)]
    const [adas, eves] = kind === 'room' ? [adasVault, evesVault] : [ada.waypost, eve.waypost]
    await ada.run(() => adas.channel('orders').on('message', neverAnswer))

    const request = () => eves.channel('orders').request('Tea', { to: ada.waypost.id, ...PATIENT })

    expect(await errorOf(request, signOut)).toMatchObject(CLOSED_BY_SIGN_OUT)
    expect(await errorCode(eve.run(request))).toBe('signed-out')
  },
)

it("rejects a topic's unconfirmed message with `closed`, and a later one with the failure", async () => {
  const topic = await eve.run((waypost) => team.sdk.openTopic(waypost, 'vault').ready)
  const send = () => topic.send('Hello', PATIENT)

  expect(await errorAfterOutage(send)).toMatchObject(CLOSED_BY_REFUSAL)
  expect(await errorCode(eve.run(send))).toBe('not-allowed')
})

it("rejects a document's pending call with the failure itself", async () => {
  const notes = await eve.run(
    (waypost) => team.sdk.openDocument(waypost.room('vault', { password: 'secret' })).ready,
  )

  expect(await errorAfterOutage(() => notes.sync(PATIENT))).toMatchObject({ code: 'not-allowed' })
})
