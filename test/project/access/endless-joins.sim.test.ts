// Tests that joining ever new rooms costs a user no allowance, but cannot make the directory write
// without end.

import { expect, it } from 'vitest'
import { DAY_MS } from '../../../protocol/core/base/units.ts'
import { OBJECTS_PER_LOGIN_MAX } from '../../../protocol/features/users/limits.ts'
import { SECOND, startTeam } from '../../sim/clients/team.ts'

const RATE_KEY = 'socket-rate/"eve"'

/** Eve has no allowance at all. */
async function fillList() {
  const team = await startTeam({ vars: { ALLOWANCE_SCALE: '0.00001', REPORT_EVERY_MS: 0 } })
  const eve = await team.device('eve').open({ identity: undefined, features: [] })
  let roomCount = 0

  /** Resolves to the errors with which the rooms have ended up. */
  const joinNewRooms = async (count: number) => {
    const errors = new Set<string | undefined>()
    for (let index = 0; index < count; index++) {
      const room = await eve.run((waypost) => waypost.room(`room ${roomCount++}`))
      room.on('state', (_, error) => errors.add(error?.message))
      await team.advance(SECOND)
      await eve.run(() => room.close())
    }

    return [...errors].filter((message) => message !== undefined)
  }

  await joinNewRooms(OBJECTS_PER_LOGIN_MAX)
  const objects = [...team.edge.objects.values()]
  const shard = objects.find(({ storage }) => storage.kv.get('sockets/"eve"'))!.storage.kv

  return { team, shard, joinNewRooms }
}

it('admits a user to further rooms, and counts them', async () => {
  const { shard, joinNewRooms } = await fillList()

  expect(await joinNewRooms(40)).toEqual([])
  expect(shard.get(RATE_KEY)).toBeDefined()
})

it("refuses further rooms, and says why, once the day's are used up", async () => {
  const { team, shard, joinNewRooms } = await fillList()
  await joinNewRooms(1)
  shard.put(RATE_KEY, (shard.get(RATE_KEY) as number) + 2 * DAY_MS)

  expect(await joinNewRooms(40)).toEqual([expect.stringContaining('thousands of rooms')])

  await team.advance(2 * DAY_MS)
  expect(await joinNewRooms(1)).toEqual([])
})
