// Tests which link is closed when there are too many. Links to the closest nodes are kept, and
// inbound links are closed before outbound ones.

import { expect, it } from 'vitest'
import {
  type LinkedNode,
  leastUsefulPeer,
} from '../../../../protocol/dht/mesh/discovery/machine.ts'
import { nodeIdFromBits } from '../small-mesh.ts'

const SELF = nodeIdFromBits('')
const chosen = (bits: string): LinkedNode<string> => ({
  peer: bits,
  node: nodeIdFromBits(bits),
  isInbound: false,
})
const came = (bits: string): LinkedNode<string> => ({
  peer: bits,
  node: nodeIdFromBits(bits),
  isInbound: true,
})

it('evicts the oldest inbound link in the fullest bucket', () => {
  const linked = [chosen('1'), came('01'), came('11'), came('101'), came('011'), chosen('111')]
  expect(leastUsefulPeer(SELF, linked, 0)).toBe('11')
  expect(leastUsefulPeer(SELF, linked, 0, (peer) => peer !== '11')).toBe('101')
})

it('evicts an outbound link only if there are no inbound ones', () => {
  expect(leastUsefulPeer(SELF, [chosen('1'), chosen('11'), came('01')], 0)).toBe('01')
  expect(leastUsefulPeer(SELF, [chosen('01'), chosen('1'), chosen('11')], 0)).toBe('1')
})

it('never evicts a link to one of the closest nodes', () => {
  const linked = [came('0001'), came('001'), chosen('1')]
  expect(leastUsefulPeer(SELF, linked, 2)).toBe('1')
  expect(leastUsefulPeer(SELF, linked, 3)).toBeUndefined()
  expect(leastUsefulPeer(SELF, [], 0)).toBeUndefined()
})
