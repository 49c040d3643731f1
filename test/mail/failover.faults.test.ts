// Kills the first of two edges. All clients must be back soon, and no acknowledged message may be lost. `npm run
// test:long -- mail --edges` does it with 200 clients. Each client costs half a second of a core at the start.

import { expect, it } from 'vitest'
import { killEdges } from './edge-kills.ts'

it('clients with two edges survive the loss of one, and lose no message', {
  tags: ['slow'],
  timeout: 400_000,
}, async () => {
  const { faults, counts } = await killEdges({ clients: 16, kills: 1 })
  expect(faults).toEqual([])
  expect(counts['acknowledged by link']).toBeGreaterThan(100)
  expect(counts['acknowledged by mailbox']).toBeGreaterThan(50)
  // Alone, the clients need three seconds. A busy machine needs up to a minute, since all of them make new keys in one
  // process.
  expect(counts['talking again, last ms']).toBeLessThan(60_000)
})
