// Attacks on the route of the tracker over real connections. The long runs are larger.

import { expect, it } from 'vitest'
import { hostileFrames } from '../../support/compat/attacks.ts'
import { attack } from '../../support/compat/long-runs.ts'
import { wire } from './library.ts'

it('tracker: hostile frames disturb no honest client', async () => {
  expect((await attack(wire, (edge) => hostileFrames(wire, edge, 300, 1))).faults).toEqual([])
})
