// Attacks on the route of PeerJS over real connections. The long runs are larger.

import { expect, it } from 'vitest'
import { hostileFrames } from '../../support/compat/attacks.ts'
import { attack } from '../../support/compat/long-runs.ts'
import { diesOf } from '../../support/compat/wire.ts'
import { PEER_SERVER, wire } from './library.ts'

it('peerjs: hostile frames disturb no honest client', async () => {
  expect((await attack(wire, (edge) => hostileFrames(wire, edge, 300, 1))).faults).toEqual([])
})

it('PeerServer: the original dies of one malformed frame', async () => {
  expect(await diesOf(PEER_SERVER, '/peerjs?key=peerjs&id=mallory&token=t', '{')).toBe(true)
})
