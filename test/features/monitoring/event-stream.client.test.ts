// An event stream is one long invocation, so all of its polls share Cloudflare's limits.

import { expect, it } from 'vitest'
import { STREAM_LIFETIME_MS } from '../../../protocol/features/monitoring/limits.ts'
import { ADMIN_TOKEN, startCloudEdge } from '../../support/servers/cloud-edge.ts'

const POLL_MS = 15_000

it("stays within the Free plan's subrequests until the stream ends", async () => {
  const logged: string[] = []
  await using edge = await startCloudEdge({
    cloud: { latencyMs: 0 },
    onLog: (line) => logged.push(line),
  })
  const headers = { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Accept-Encoding': 'identity' }
  const response = await fetch(`${edge.url}/network/events`, { headers })

  for await (const _ of response.body ?? []) {
    await edge.advance(POLL_MS)
  }

  // Each poll makes up to three object calls. This shows that they were counted for this request.
  const [request] = await edge.requests()
  expect(request?.calls.length).toBeGreaterThan((2 * STREAM_LIFETIME_MS) / POLL_MS)
  expect(logged.join('\n')).not.toContain('Too many')
})
