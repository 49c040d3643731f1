// Tests that a reliable message does not overtake the presence that its sender set before it.

import { expect, it } from 'vitest'
import { SECOND, startTeam } from '../../sim/clients/team.ts'

interface Position {
  x: number
}

/** Ada is the host, and records where Bob stands when each of his moves arrives. */
async function startGame(players: number) {
  const team = await startTeam()
  const enter = async (user: string) => {
    const tab = await team.device(user).open()
    const room = await tab.run(
      (waypost) => waypost.room<Position>('game', { presence: { x: 0 } }).ready,
    )
    return { tab, room }
  }

  const ada = await enter('ada')
  const bob = await enter('bob')
  for (let player = 2; player < players; player++) {
    await enter(`player${player}`)
  }

  const positions: unknown[] = []
  ada.room.channel('moves').on('message', (_, { from }) => {
    positions.push(from.presence.x)
  })

  return { team, bob, positions }
}

it.each([2, 12])(
  'shows the presence that preceded a message, among %i players',
  async (players) => {
    const { team, bob, positions } = await startGame(players)
    const { room, tab } = bob
    const moves = room.channel('moves')
    const calls = [
      () => moves.request('grab', { to: room.host }),
      () => moves.send('grab', { to: room.host }),
      () => moves.send('grab'),
      () => moves.send('grab', { priority: 'critical' }),
      () => moves.request('grab', { to: room.host }),
    ]

    for (const [index, call] of calls.entries()) {
      await tab.run(async () => {
        // The first update uses up the sender's turn, so the second one is paced.
        room.updatePresence({ x: -1 })
        await Promise.resolve()
        room.updatePresence({ x: index })
        await call()
      })
      await team.until(() => positions.length > index, 5 * SECOND)
    }

    expect(positions).toEqual([0, 1, 2, 3, 4])
  },
)
