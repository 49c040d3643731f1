// Kills the first of two edges. All clients must reconnect quickly, and no acknowledged message may
// be lost. `npm run test:long -- mail --edges` runs this with 200 clients. Starting each client
// takes half a second of CPU time.

import { expect, it } from 'vitest'
import { killEdges } from './edge-kills.ts'

it('clients with two edges survive the loss of one edge, and lose no message', {
  timeout: 400_000,
}, async () => {
  const { faults, counts } = await killEdges({ clients: 16, kills: 1 })
  expect(faults).toEqual([])
  expect(counts['acknowledged by link']).toBeGreaterThan(100)
  expect(counts['acknowledged by mailbox']).toBeGreaterThan(50)

  // Reconnecting takes three seconds on an idle machine, but up to a minute on a busy one, because
  // all clients generate new keys in one process.
  expect(counts['talking again, last ms']).toBeLessThan(60_000)
})
