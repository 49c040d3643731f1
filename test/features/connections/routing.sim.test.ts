// Compares the client's choice of paths and TURN servers with that of an oracle.

import { expect, it } from 'vitest'
import { simulateRouting } from './routing/simulation.ts'

it('the chosen paths and TURN servers are almost as fast as the best possible choices', () => {
  const { pathToOracle, turnToOracle, worstToWebrtc } = simulateRouting(4_000, 1)

  expect(pathToOracle).toBeLessThanOrEqual(1.05)
  expect(turnToOracle).toBeLessThanOrEqual(1.1)
  expect(worstToWebrtc).toBeLessThanOrEqual(1.02)
})
