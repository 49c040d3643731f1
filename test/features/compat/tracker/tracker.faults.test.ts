// Attacks the tracker route over real connections. The long runs repeat these attacks at a larger
// scale.

import { expect, it } from 'vitest'
import { hostileFrames } from '../../../support/compat/attacks.ts'
import { attack } from '../../../support/compat/shared-runs.ts'
import { wire } from './library.ts'

it('hostile frames do not disturb honest clients', async () => {
  expect((await attack(wire, (edge) => hostileFrames(wire, edge, 300, 1))).faults).toEqual([])
})
