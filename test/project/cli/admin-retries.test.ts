// Tests how long the admin commands keep trying while their requests are rate limited.

import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { withRetries } from '../../../cli/admin-api.ts'

vi.mock('node:timers/promises', () => ({ setTimeout: vi.fn(async () => {}) }))

const EDGE = new URL('https://my-app.example/edge/')

/** Returns a request that succeeds after it has been refused a hundred times. */
function refusedAtFirst(body: object) {
  let count = 0
  return async () => (++count > 100 ? Response.json({}) : Response.json(body, { status: 429 }))
}

it('backs off and then gives up if a refusal names no time to wait', async () => {
  await expect(withRetries(EDGE, refusedAtFirst({}))).rejects.toThrow('status 429')
  expect(vi.mocked(sleep).mock.calls.slice(0, 3)).toEqual([[250], [500], [1_000]])
})

it('keeps trying for as long as the edge names a time to wait', async () => {
  const send = refusedAtFirst({ error: { retryAfterMs: 10 } })
  await expect(withRetries(EDGE, send)).resolves.toEqual({})
})
