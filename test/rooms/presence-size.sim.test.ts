// Tests that a member cannot get around the size limit of presence by avoiding the edge's roster.

import { expect, it } from 'vitest'
import { SECOND, startTeam } from '../sim/clients/team.ts'

interface Status {
  note: string
}

/** With its field's name, this note makes a presence of exactly 960 bytes. */
const LONGEST_NOTE = 'x'.repeat(951)

// In a small room, presence and messages travel over links. In a large one, they use the edge.
it.each([2, 12])('ignores a presence that is too large, among %i members', async (members) => {
  const team = await startTeam()
  const enter = async (user: string) => {
    const tab = await team.device(user).open()
    const room = await tab.run(
      (waypost) => waypost.room<Status>('lobby', { presence: { note: '' } }).ready,
    )
    return { tab, room }
  }

  const ada = await enter('ada')
  const eve = await enter('eve')
  for (let member = 2; member < members; member++) {
    await enter(`member${member}`)
  }

  const noteLengths: unknown[] = []
  ada.room.channel('chat').on('message', (_, { from }) => {
    noteLengths.push(from.presence.note?.length)
  })

  await eve.tab.run(async () => {
    eve.room.updatePresence({ note: LONGEST_NOTE })
    await eve.room.channel('chat').send('fits')

    // Eve gets past her own client's check by changing the presence afterwards.
    eve.room.updatePresence({})
    Object.assign(eve.room.presence, { note: `${LONGEST_NOTE}x` })
    await eve.room.channel('chat').send('too large')
  })

  await team.until(() => noteLengths.length === 2, 5 * SECOND)
  expect(noteLengths).toEqual([LONGEST_NOTE.length, LONGEST_NOTE.length])
})
