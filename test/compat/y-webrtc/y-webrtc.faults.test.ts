// Attacks on the route of y-webrtc over real connections. The long runs are larger.

import { expect, it } from 'vitest'
import { hostileFrames, slowReaders } from '../../support/compat/attacks.ts'
import { attack } from '../../support/compat/long-runs.ts'
import { diesOf } from '../../support/compat/wire.ts'
import { wire, Y_WEBRTC_SERVER } from './library.ts'

it('y-webrtc: hostile frames disturb no honest client', async () => {
  expect((await attack(wire, (edge) => hostileFrames(wire, edge, 300, 1))).faults).toEqual([])
})

it('y-webrtc: drops the frames for a subscriber that stops reading', async () => {
  expect((await attack(wire, (edge) => slowReaders(wire, edge, 1))).faults).toEqual([])
})

it('y-webrtc: the original server dies of one malformed frame', async () => {
  expect(await diesOf(Y_WEBRTC_SERVER, '/', '{')).toBe(true)
})
