// Tests that the application's server hears of every change to a room's document, at a bounded
// rate.

import { expect, it, onTestFinished } from 'vitest'
import { openDocument } from '../../../client/features/documents/index.ts'
import { openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { Webhook } from '../../support/servers/webhook.ts'

const INTERVAL_MS = 10_000
const HOUR_MS = 3_600_000

it('reports edits at most once in ten seconds, and the last one even after hours of failures', async () => {
  const webhook = await Webhook.start()
  onTestFinished(() => webhook.stop())
  const vars = { TOKEN_SECRET, DOCUMENT_WEBHOOK_URL: webhook.url }
  await using edge = await startCloudEdge({ vars, cloud: { latencyMs: 0 } })

  const ada = await openClient(edge.url, withAccess({ userId: 'ada' }))
  const document = await openDocument(ada.room('board')).ready
  const type = () => {
    document.doc.getText().insert(0, 'secret')
    return document.sync()
  }

  const startedAtMs = performance.now()
  for (let edit = 0; edit < 5; edit++) {
    await type()
  }

  await expect.poll(() => webhook.received.length).toBeGreaterThan(0)
  const intervals = (performance.now() - startedAtMs) / INTERVAL_MS
  expect(webhook.received.length).toBeLessThanOrEqual(1 + intervals)

  // The receiver fails for five hours, in which nobody has the document open.
  webhook.status = 500
  await type()
  await ada.close()
  for (let hour = 0; hour < 5; hour++) {
    await edge.evict()
    await edge.advance(HOUR_MS)
  }

  // It is called once more after it has recovered, and then never again.
  webhook.status = 200
  webhook.received.length = 0
  await edge.evict()
  await edge.advance(5 * HOUR_MS)

  expect(webhook.received.map(({ body }) => JSON.parse(body))).toEqual([
    { room: 'board', network: 'default', isByServer: false, isDeleted: false },
  ])
})
