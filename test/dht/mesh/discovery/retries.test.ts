// The pool's backoff covers only peers that it has tried and that the host can still find. The
// machine must not rely on it to end a series of failures.

import { expect, it } from 'vitest'
import { DISCOVERY_IDLE_WAKE_MS } from '../../../../protocol/dht/mesh/discovery/limits.ts'
import { connectedPeers, joinRootRoom } from './single-machine.ts'

it('waits before it connects again to a peer that has failed', () => {
  const { one, joinEffects } = joinRootRoom(0, 1)
  expect(connectedPeers(joinEffects)).toEqual(['peer 0'])

  expect(connectedPeers(one.dispatch({ kind: 'failed', peer: 'peer 0' }))).toEqual([])
  expect(connectedPeers(one.dispatch({ kind: 'needsNeighbours', buckets: [0] }))).toEqual([])

  expect(connectedPeers(one.onWake(DISCOVERY_IDLE_WAKE_MS))).toEqual(['peer 0'])
})
