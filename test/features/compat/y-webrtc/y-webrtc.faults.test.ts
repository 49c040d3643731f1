// Attacks the y-webrtc route over real connections. The long runs repeat these attacks at a larger
// scale.

import { expect, it } from 'vitest'
import { hostileFrames, slowReaders } from '../../../support/compat/attacks.ts'
import { attack } from '../../../support/compat/shared-runs.ts'
import { crashesOnFrame } from '../../../support/compat/wire.ts'
import { wire, Y_WEBRTC_SERVER } from './library.ts'

it('hostile frames do not disturb honest clients', async () => {
  expect((await attack(wire, (edge) => hostileFrames(wire, edge, 300, 1))).faults).toEqual([])
})

it('drops the frames for a subscriber that stops reading', async () => {
  expect((await attack(wire, (edge) => slowReaders(wire, edge, 1))).faults).toEqual([])
})

it('the original server crashes on a single malformed frame', async () => {
  expect(await crashesOnFrame(Y_WEBRTC_SERVER, '/', '{')).toBe(true)
})
