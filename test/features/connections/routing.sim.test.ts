// Runs the routing simulation at a small size. `npm run test:long -- core --routing` runs it at
// full size and prints the results.

import { expect, it } from 'vitest'
import { simulateRouting } from '../../../bench/routing/simulation.ts'

it('the chosen paths and TURN servers are almost as fast as the best possible choices', () => {
  expect(simulateRouting(4_000, { seed: 1, print: () => {} }).faults).toEqual([])
})
