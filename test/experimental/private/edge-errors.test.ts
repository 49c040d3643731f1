// Tests the errors that private routes report for failed responses.

import { expect, it } from 'vitest'
import { requestEdge } from '../../../client/experimental/private/requests.ts'
import type { FeatureHost } from '../../../client/host/index.ts'

const refusal = (code: string) => JSON.stringify({ error: { code, message: 'it failed' } })

it.each([
  [429, 'error code: 1027', 'quota'],
  [200, '<html>', 'edge-unreachable'],
  [403, '<html>', 'edge-unreachable'],
  [403, refusal('forbidden'), 'not-allowed'],
  [404, refusal('not-found'), 'version-mismatch'],
  [429, refusal('rate-limited'), 'rate-limited'],
  [503, refusal('quota'), 'quota'],
])('reports status %i with %s as %s', async (status, body, code) => {
  const fetch = async () => new Response(body, { status })
  const host = { edge: { url: new URL('https://edge.test'), fetch } } as unknown as FeatureHost

  const request = requestEdge(host, 'hops', new AbortController().signal)
  await expect(request).rejects.toMatchObject({ name: 'WaypostError', code })
})
