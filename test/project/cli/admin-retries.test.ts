// Tests how long the admin commands keep trying while their requests are rate limited.

import { expect, it, vi } from 'vitest'
import { withRetries } from '../../../cli/admin-api.ts'

const EDGE = new URL('https://my-app.example/edge/')

/** Returns a request that succeeds after it has been refused a hundred times. */
function refusedAtFirst(body: object) {
  let count = 0
  return async () => (++count > 100 ? Response.json({}) : Response.json(body, { status: 429 }))
}

it('backs off and then gives up if a refusal names no time to wait', async () => {
  const wait = vi.fn(async () => {})
  await expect(withRetries(EDGE, refusedAtFirst({}), wait)).rejects.toThrow('status 429')
  expect(wait.mock.calls.slice(0, 3)).toEqual([[250], [500], [1_000]])
})

it('keeps trying for as long as the edge names a time to wait', async () => {
  const send = refusedAtFirst({ error: { retryAfterMs: 10 } })
  await expect(withRetries(EDGE, send, async () => {})).resolves.toEqual({})
})
