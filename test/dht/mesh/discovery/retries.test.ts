// The pool's backoff covers only peers that it has tried and that the host can still find. The
// machine must not rely on it to end a series of failures.

import { expect, it } from 'vitest'
import { DISCOVERY_IDLE_MS } from '../../../../protocol/dht/mesh/discovery/machine.ts'
import { among, names } from './single-machine.ts'

it('waits before it connects again to a peer that has failed', () => {
  const { one, came } = among(0, 1)
  expect(names(came)).toEqual(['peer 0'])

  expect(names(one.tell({ kind: 'failed', peer: 'peer 0' }))).toEqual([])
  expect(names(one.tell({ kind: 'wanted', buckets: [0] }))).toEqual([])

  expect(names(one.onWake(DISCOVERY_IDLE_MS))).toEqual(['peer 0'])
})
