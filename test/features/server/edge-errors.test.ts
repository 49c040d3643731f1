// Tests the errors that `waypost/server` reports for failed responses.

import { afterEach, expect, it, vi } from 'vitest'
import { Transport } from '../../../client/features/server/transport.ts'

afterEach(() => vi.unstubAllGlobals())

function callWithResponse(status: number, body: string) {
  vi.stubGlobal('fetch', async () => new Response(body, { status }))
  const transport = new Transport({ TOKEN_SECRET: 'x'.repeat(64) }, { edge: 'https://edge.test' })
  return transport.callRoute('users', {})
}

const refusal = (code: string) =>
  JSON.stringify({ error: { code, message: 'it failed; do this', retryAfterMs: 500 } })

it.each([
  [429, 'error code: 1027', 'quota'],
  [200, '<html>', 'edge-unreachable'],
  [400, '<html>', 'edge-unreachable'],
  [404, '<html>', 'edge-unreachable'],
  [403, refusal('forbidden'), 'not-allowed'],
  [404, refusal('not-found'), 'version-mismatch'],
  [413, refusal('too-large'), 'too-large'],
  [429, refusal('rate-limited'), 'rate-limited'],
  [500, refusal('internal'), 'edge-unreachable'],
  [503, refusal('quota'), 'quota'],
])('reports status %i with %s as %s', async (status, body, code) => {
  await expect(callWithResponse(status, body)).rejects.toMatchObject({ name: 'WaypostError', code })
})

it("passes on the edge's advice and delay", async () => {
  await expect(callWithResponse(429, refusal('rate-limited'))).rejects.toMatchObject({
    message: 'it failed',
    hint: 'Do this',
    retryAfterMs: 500,
  })
})

it('throws a TypeError if the edge rejects the arguments', async () => {
  await expect(callWithResponse(400, refusal('malformed'))).rejects.toThrow(TypeError)
})
