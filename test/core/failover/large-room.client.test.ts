// In a room of twelve, broadcasts are not acknowledged individually. A frozen edge loses some of
// them, and their senders must repeat them at the next edge.

import { expect, it } from 'vitest'
import { Crowd } from './crowd.ts'

it('a room with twelve members loses no broadcasts when its edge freezes', async () => {
  const crowd = await Crowd.start(16)
  crowd.talk()
  process.kill(crowd.first.pid, 'SIGSTOP')
  await crowd.timeToUse(crowd.second)
  const { faults, counts } = await crowd.finish()
  expect(faults).toEqual([])
  expect(counts.messages).toBeGreaterThan(16)
})
