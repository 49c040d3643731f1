// Measures the cost of opening a document in the production-like mode, where each request may hit a
// new isolate.

import { expect, it } from 'vitest'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { openClient } from '../../../support/clients/clients.ts'
import { startCloudEdge } from '../../../support/servers/cloud-edge.ts'
import { body, saved, shows } from '../helpers.ts'

it('opening a stored document takes only one object call, even if the isolate and the object are cold', async () => {
  await using edge = await startCloudEdge({
    vars: { FEATURES: '*' },
    cloud: { requestsPerIsolate: 1, latencyMs: 20 },
  })
  const document = await openPrivateDocument(await openClient(edge.url), 'notes').ready
  body(document).insert(0, 'stored')
  const link = await document.members.invite('read')
  await saved(document)
  await document.close()
  const reader = await openClient(edge.url)
  await edge.evict()
  await edge.resetMeters()

  await shows(await openPrivateDocument(reader, link).ready, 'stored')
  const chains = (await edge.requests()).map(({ chain }) => chain)
  expect(chains.filter((chain) => chain.some((call) => call.startsWith('DocumentLog')))).toEqual([
    ['DocumentLog.fetch'],
  ])
})
