// Tests for how long the edge keeps content, with whole clients in the simulator.

import { expect, it } from 'vitest'
import { DAY, startTeam } from '../sim/clients/team.ts'

it.each([0.2, 5])('keeps content for a week after it is put again on day %d', async (day) => {
  const team = await startTeam()
  const { openDht } = team.sdk

  async function visit<Result>(use: (dht: ReturnType<typeof openDht>) => Promise<Result>) {
    const tab = await team.device('ada').open()
    const result = await tab.run((waypost) => use(openDht(waypost, { mesh: false })))
    await tab.close()

    return result
  }

  const cid = await visit((dht) => dht.put(Uint8Array.of(1)))
  await team.advance(day * DAY)
  await visit((dht) => dht.put(Uint8Array.of(1)))

  await team.advance(6.9 * DAY)
  expect([...(await visit((dht) => dht.get(cid)))]).toEqual([1])

  await team.advance(0.2 * DAY)
  await expect(visit((dht) => dht.get(cid))).rejects.toMatchObject({ code: 'not-found' })
})
