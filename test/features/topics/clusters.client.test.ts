// Latency clusters among real subscribers, which measure their links and exchange placements
// through a real edge.

import { expect, it, onTestFinished, vi } from 'vitest'
import type { FeatureStatus } from '../../../client/core/base/status-report.ts'
import { configure } from '../../../client/features/connections/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { connectInNode } from '../../support/clients/node-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

it('five subscribers agree on one cluster and its two hubs', {
  timeout: 180_000,
}, async () => {
  const edge = await LocalEdge.start()
  onTestFinished(() => edge.stop())
  const clients = await Promise.all(
    Array.from({ length: 5 }, () => connectInNode(edge.url, { iceServers: [], webrtc: false })),
  )
  for (const waypost of clients) {
    onTestFinished(() => waypost.close())
    // A busy test machine adds to the measured round trips, so the diameter is generous.
    await configure(waypost, { clusters: 'on', clusterDiameterMs: 1_000 })
    await openTopic(waypost, 'news').ready
  }

  const overlays = () =>
    clients.map((each) => (each.status().report as FeatureStatus).connections?.overlays[0])
  await expect
    .poll(() => overlays().map((each) => each?.cluster?.members.length), { timeout: 150_000 })
    .toEqual([5, 5, 5, 5, 5])

  // The subscribers learn of the hubs one after another.
  await vi.waitFor(() => {
    const hubs = clients.filter((_, i) => overlays()[i]?.role === 'hub').map(({ id }) => id)
    expect(hubs).toHaveLength(2)

    for (const overlay of overlays()) {
      expect(overlay?.cluster?.hubs.toSorted()).toEqual(hubs.toSorted())
    }
  }, 20_000)
})
