// A short run of the simulation of routing. `npm run test:long -- core --routing` prints a long one.

import { expect, it } from 'vitest'
import { simulateRouting } from '../../../bench/routing/simulation.ts'

it('the chosen paths and TURN servers are almost as fast as an oracle’s choices', () => {
  expect(simulateRouting(4_000, { seed: 1, print: () => {} }).faults).toEqual([])
})
