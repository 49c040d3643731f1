// Tests what a room's document shows to a user whom the room refuses, and later admits again.

import { expect, it } from 'vitest'
import type { SharedDocument } from '../../client/documents/index.ts'
import { HOUR, MINUTE, startTeam, type Tab } from '../sim/clients/team.ts'

const PASSWORD = { password: 'secret' }

const cardsOf = ({ doc }: SharedDocument) => doc.getArray<string>('cards')
const addCard = (tab: Tab, board: SharedDocument, card: string) =>
  tab.run(() => cardsOf(board).push([card]))

it('has no role while the room refuses the user, and keeps the edits until it returns', async () => {
  const team = await startTeam()
  const openBoard = (tab: Tab) =>
    tab.run((waypost) => team.sdk.openDocument(waypost, { room: 'board' }, PASSWORD))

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
  await team.until(() => board.state === 'closed')
  expect([board.role, board.error?.code]).toEqual([undefined, 'not-allowed'])

  await addCard(tab, board, 'after')
  await team.advance(MINUTE)
  device.goOffline()
  tab = await tab.reload()
  board = await openBoard(tab)
  expect([board.role, board.state]).toEqual([undefined, 'connecting'])

  access.rooms = ['board']
  device.goOnline()
  await team.until(() => board.saved === 'edge')
  expect([board.role, cardsOf(board).toArray()]).toEqual(['write', ['before', 'after']])

  await team.advance(MINUTE)
  device.goOffline()
  expect((await openBoard(await tab.reload())).role).toBe('write')
})

it('keeps the edits of a removed member of a shared document in the same way', async () => {
  const team = await startTeam()
  const [ada, bob] = [await team.device('ada').open(), await team.device('bob').open()]
  const notes = await ada.run((waypost) => team.sdk.openDocument(waypost, 'notes'))
  const addBob = () => ada.run(() => notes.members.add({ userId: 'bob' }, 'write'))
  const openCopy = (tab: Tab) => tab.run((waypost) => team.sdk.openDocument(waypost, notes.url))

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
