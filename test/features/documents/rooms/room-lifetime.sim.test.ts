// Tests that a document that was opened through a room closes with that handle of the room.

import { expect, it } from 'vitest'
import { errorCode, startTeam } from '../../../sim/clients/team.ts'

const PASSWORD = { password: 'secret' }

async function joinGame() {
  const team = await startTeam()
  const ada = await team.device('ada').open()
  const room = await ada.run((waypost) => waypost.room('game', PASSWORD).ready)

  return { team, ada, room }
}

it('closes with the room, and still delivers its last edit', async () => {
  const { team, ada, room } = await joinGame()
  const game = await ada.run(() => team.sdk.openDocument(room).ready)

  await ada.run(() => {
    game.doc.getMap('scores').set('ada', 1)
    return room.close()
  })
  expect(game.state).toBe('closed')

  const bob = await team.device('bob').open()
  const bobs = await bob.run(
    (waypost) => team.sdk.openDocument(waypost.room('game', PASSWORD)).ready,
  )
  await team.until(() => bobs.doc.getMap('scores').get('ada') === 1)
})

it('stays open for another handle of the room', async () => {
  const { team, ada, room } = await joinGame()
  const otherRoom = await ada.run((waypost) => waypost.room('game', PASSWORD).ready)
  const game = await ada.run(() => team.sdk.openDocument(room).ready)
  const otherGame = await ada.run(() => team.sdk.openDocument(otherRoom).ready)

  await ada.run(() => room.close())
  await ada.run(() => otherGame.sync())
  expect([game.state, otherGame.state]).toEqual(['closed', 'online'])
})

it('does not open if the room closes meanwhile', async () => {
  const { team, ada, room } = await joinGame()

  const code = await ada.run(() => {
    const opening = team.sdk.openDocument(room, { initial: () => void room.close() }).ready
    return errorCode(opening)
  })

  expect(code).toBe('closed')
})

it('has stored its last edit at the edge when `room.close()` resolves', async () => {
  const { team, ada, room } = await joinGame()
  const game = await ada.run(() => team.sdk.openDocument(room).ready)

  await ada.run(() => {
    game.doc.getMap('scores').set('ada', 1)
    return room.close()
  })
  ada.crash()

  const bob = await team.device('bob').open()
  const bobs = await bob.run(
    (waypost) => team.sdk.openDocument(waypost.room('game', PASSWORD)).ready,
  )
  await bob.run(() => bobs.sync())
  expect(bobs.doc.getMap('scores').get('ada')).toBe(1)
})
