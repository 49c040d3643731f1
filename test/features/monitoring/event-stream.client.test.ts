// An event stream is one long invocation, so all of its snapshots share Cloudflare's limits.

import { expect, it } from 'vitest'
import { ADMIN_TOKEN, startCloudEdge } from '../../support/servers/cloud-edge.ts'

const POLL_MS = 15_000

it("ends after three snapshots, which fit the Free plan's CPU time", async () => {
  await using edge = await startCloudEdge({ cloud: { latencyMs: 0 } })
  const headers = { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Accept-Encoding': 'identity' }
  const response = await fetch(`${edge.url}/network/events`, { headers })

  let text = ''
  for await (const chunk of response.body?.pipeThrough(new TextDecoderStream()) ?? []) {
    text += chunk
    await edge.advance(POLL_MS)
  }

  expect(text.match(/^event: health|^: nothing new/gm)).toHaveLength(3)
})
