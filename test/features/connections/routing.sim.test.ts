// Compares the client's choice of paths and TURN servers with that of an oracle.

import { expect, it } from 'vitest'
import { simulateRouting } from '../../../bench/routing/simulation.ts'

it('the chosen paths and TURN servers are almost as fast as the best possible choices', () => {
  expect(simulateRouting(4_000, { seed: 1, print: () => {} }).faults).toEqual([])
})
