// Attacks the PeerJS route over real connections. The long runs repeat these attacks at a larger
// scale.

import { expect, it } from 'vitest'
import { hostileFrames } from '../../../support/compat/attacks.ts'
import { attack } from '../../../support/compat/shared-runs.ts'
import { crashesOnFrame } from '../../../support/compat/wire.ts'
import { PEER_SERVER, wire } from './library.ts'

it('hostile frames do not disturb honest clients', async () => {
  expect((await attack(wire, (edge) => hostileFrames(wire, edge, 300, 1))).faults).toEqual([])
})

it('the original PeerServer crashes on a single malformed frame', async () => {
  expect(await crashesOnFrame(PEER_SERVER, '/peerjs?key=peerjs&id=mallory&token=t', '{')).toBe(true)
})
