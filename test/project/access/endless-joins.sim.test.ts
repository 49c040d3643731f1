// Tests that a user cannot make the directory write without end, by joining ever new rooms.

import { expect, it } from 'vitest'
import { OBJECTS_PER_USER_MAX } from '../../../protocol/features/users/limits.ts'
import { SECOND, startTeam } from '../../sim/clients/team.ts'

it('lists no further rooms for a user whose list is full and whose allowance is used up', async () => {
  const team = await startTeam({ vars: { ALLOWANCE_SCALE: '0.001', REPORT_EVERY_MS: 0 } })
  const eve = await team.device('eve').open({ identity: undefined, features: [] })

  const listedRooms = new Set<string>()
  for (let index = 0; index < OBJECTS_PER_USER_MAX + 10; index++) {
    const room = await eve.run((waypost) => waypost.room(`room ${index}`))
    await team.advance(SECOND)
    await eve.run(() => room.close())

    const shards = [...team.edge.objects].filter(([key]) => key.endsWith('#users'))
    const lists = shards.flatMap(([, { storage }]) => storage.kv.get('sockets/"eve"') ?? [])
    for (const { name } of lists as { name: string }[]) {
      listedRooms.add(name)
    }
  }

  expect(listedRooms.size).toBe(OBJECTS_PER_USER_MAX)
})
