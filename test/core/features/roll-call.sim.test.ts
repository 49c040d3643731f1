// Tests the example feature of client/core/README.md with whole clients.

import { expect, it } from 'vitest'
import { startTeam } from '../../sim/clients/team.ts'

it('names the member who does not answer, until the room closes', async () => {
  const team = await startTeam()
  const { openRollCall } = team.sdk // An imported copy would not accept the simulator's rooms.
  const ada = await team.device('ada').open()
  const bob = await team.device('bob').open()

  const room = await ada.run((waypost) => waypost.join('lobby'))
  const findAbsent = await ada.run(() => openRollCall(room))

  const bobsRoom = await bob.run((waypost) => waypost.join('lobby'))
  await team.until(() => room.peers.length === 1)
  expect(await ada.run(findAbsent)).toMatchObject([{ id: bobsRoom.self.id }])

  await bob.run(() => openRollCall(bobsRoom))
  expect(await ada.run(findAbsent)).toEqual([])

  await ada.run(() => room.close())
  await expect(ada.run(findAbsent)).rejects.toMatchObject({ code: 'closed' })
})
