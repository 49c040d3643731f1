// Tests what a room's document shows to a user whom the room refuses, and later admits again.

import { expect, it } from 'vitest'
import type { SharedDocument } from '../../../../client/features/documents/index.ts'
import { FakeResponse } from '../../../sim/clients/platform/http.ts'
import { HOUR, MINUTE, startTeam, type Tab } from '../../../sim/clients/team.ts'

const PASSWORD = { password: 'secret' }

const cardsOf = ({ doc }: SharedDocument) => doc.getArray<string>('cards')
const addCard = (tab: Tab, board: SharedDocument, card: string) =>
  tab.run(() => cardsOf(board).push([card]))

it('has no role while the room refuses the user, and keeps the edits until it returns', async () => {
  const team = await startTeam()
  const openBoard = (tab: Tab) =>
    tab.run((waypost) => team.sdk.openDocument(waypost.room('board', PASSWORD)).ready)

  const device = team.device('dee')
  const access = { rooms: ['board'] }
  let tab = await device.open({ access })
  let board = await openBoard(tab)
  await tab.run(() => board.sync())

  // The user is removed while offline, and has an unsent edit. The old token expires meanwhile.
  device.goOffline()
  await addCard(tab, board, 'before')
  await team.advance(MINUTE)
  access.rooms = []
  device.sleep(2 * HOUR)
  await team.advance(2 * HOUR)
  device.goOnline()
  await team.until(() => board.state === 'closed' && board.role === undefined)
  expect(board.error?.code).toBe('not-allowed')

  await addCard(tab, board, 'after')
  await team.advance(MINUTE)
  device.goOffline()
  tab = await tab.reload()
  board = await openBoard(tab)
  expect([board.role, board.state]).toEqual([undefined, 'offline'])

  access.rooms = ['board']
  device.goOnline()
  await team.until(() => board.saved === 'edge')
  expect([board.role, cardsOf(board).toArray()]).toEqual(['write', ['before', 'after']])

  await team.advance(MINUTE)
  device.goOffline()
  expect((await openBoard(await tab.reload())).role).toBe('write')
})

it('goes on reporting where the edits are after a removal, until it is closed', async () => {
  const team = await startTeam()
  const access = { rooms: ['board'] }
  const tab = await team.device('dee').open({ access })
  const board = await tab.run(
    (waypost) => team.sdk.openDocument(waypost.room('board', PASSWORD)).ready,
  )
  await tab.run(() => board.sync())

  // Like `useDocument`, we read `saved` only when there is an event.
  const shown: string[] = []
  const show = () => shown.push(board.saved)
  await tab.run(() => [board.on('state', show), board.on('status', show)])

  tab.device.goOffline()
  await addCard(tab, board, 'before')
  await team.advance(MINUTE)
  access.rooms = []
  tab.device.sleep(2 * HOUR)
  await team.advance(2 * HOUR)
  tab.device.goOnline()
  await team.until(() => board.state === 'closed')
  await team.advance(MINUTE)
  expect([board.saved, shown.at(-1)]).toEqual(['device', 'device'])

  shown.length = 0
  await addCard(tab, board, 'after')
  await team.advance(MINUTE)
  expect(shown).toEqual(['memory', 'device'])

  shown.length = 0
  await tab.run(() => Promise.all([cardsOf(board).push(['last']), board.close()]))
  await team.advance(MINUTE)
  expect(shown).toEqual(['memory'])
})

/** Opens the board, and then makes an edit after the application's server has begun to fail. */
async function editWhileServerAnswers(failureStatus: number) {
  const team = await startTeam()
  const server = { status: 200 }
  const token = async () =>
    server.status === 200
      ? team.token({ userId: 'dee' })
      : (new FakeResponse('', server) as unknown as Response)
  const openBoard = (tab: Tab) =>
    tab.run((waypost) => team.sdk.openDocument(waypost.room('board', PASSWORD)).ready)

  const tab = await team.device('dee').open({ token })
  const board = await openBoard(tab)
  await tab.run(() => board.sync())

  // The token expires while the device sleeps.
  server.status = failureStatus
  tab.device.sleep(2 * HOUR)
  await team.advance(2 * HOUR + MINUTE)
  await addCard(tab, board, 'unsent')
  await team.advance(MINUTE)

  return { team, server, tab, board, openBoard }
}

it('keeps its role while an expired token cannot be renewed, also after a reload', async () => {
  const { tab, board, openBoard } = await editWhileServerAnswers(503)
  expect([board.role, board.saved]).toEqual(['write', 'device'])

  tab.device.goOffline()
  expect((await openBoard(await tab.reload())).role).toBe('write')
})

it('sends the edits of a user whose login has ended once that user is back', async () => {
  const { team, server, tab, board, openBoard } = await editWhileServerAnswers(401)
  expect([board.role, board.saved]).toEqual([undefined, 'device'])

  server.status = 200
  const reopened = await openBoard(await tab.reload())
  await team.until(() => reopened.saved === 'edge')
  expect([reopened.role, cardsOf(reopened).toArray()]).toEqual(['write', ['unsent']])
})

it("does not sign out over a refused user's edits, which `discardUnsent()` drops", async () => {
  const { server, tab, board, openBoard } = await editWhileServerAnswers(403)
  expect([board.role, board.state]).toEqual([undefined, 'closed'])
  const signingOut = tab.run((waypost) => waypost.signOut())
  await expect(signingOut).rejects.toMatchObject({ code: 'unsent-work' })

  await tab.run(() => board.discardUnsent())
  server.status = 200
  const returned = await tab.reload()
  const reopened = await openBoard(returned)
  await returned.run(() => reopened.sync())
  expect([reopened.role, cardsOf(reopened).toArray()]).toEqual(['write', []])
})

it('keeps the edits of a removed member of a shared document in the same way', async () => {
  const team = await startTeam()
  const [ada, bob] = [await team.device('ada').open(), await team.device('bob').open()]
  const notes = await ada.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
  const addBob = () => ada.run(() => notes.members.add({ userId: 'bob' }, 'write'))
  const openCopy = (tab: Tab) =>
    tab.run((waypost) => team.sdk.openPrivateDocument(waypost, notes.url).ready)

  await addBob()
  const copy = await openCopy(bob)
  await ada.run(() => notes.members.remove({ userId: 'bob' }))
  await team.until(() => copy.role === undefined)
  await addCard(bob, copy, 'after')
  await team.advance(MINUTE)
  expect(cardsOf(notes).toArray()).toEqual([])

  await addBob()
  await openCopy(await bob.reload())
  await team.advance(MINUTE)
  expect(cardsOf(notes).toArray()).toEqual(['after'])
})

it('gives a removed member of a shared document no role after a reload, until it returns', async () => {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const notes = await ada.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
  const addBob = () => ada.run(() => notes.members.add({ userId: 'bob' }, 'write'))
  const openCopy = (tab: Tab) =>
    tab.run((waypost) => team.sdk.openPrivateDocument(waypost, notes.url).ready)

  let bob = await team.device('bob').open()
  await addBob()
  let copy = await openCopy(bob)
  await bob.run(() => copy.sync())
  await ada.run(() => notes.members.remove({ userId: 'bob' }))
  await team.until(() => copy.error?.code === 'removed')
  await team.advance(MINUTE)

  bob.device.goOffline()
  bob = await bob.reload()
  copy = await openCopy(bob)
  expect(copy.role).toBeUndefined()

  await addBob()
  bob.device.goOnline()
  await team.until(() => copy.state === 'online')
  expect(copy.role).toBe('write')
})
