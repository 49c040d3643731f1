// What every client opens a few seconds after its first join or at its first outage, whether or not
// the application uses a feature. The host of features, which it imports, is bundled with failover
// and the proof of work, because the site may be down by the time that they are needed.

import type { WaypostClient } from './core/client.ts'
import { hostOf, type Waypost } from './core/index.ts'
import * as standbyFeatures from './standby-features.ts'

/**
 * Starts the reports and the shaping of streams, which no call and no message asks for. A client
 * that only chats at one open edge leaves the other features until something needs them.
 */
export function standBy(client: WaypostClient): void {
  const { api, parts, features } = client
  const hasOtherEdges = parts.edges.configured.length > 1
  if (features !== undefined || parts.tokens !== undefined || hasOtherEdges) {
    void client.loadFeatures()
    // This repeats a download that has failed.
    parts.edges.events.add('outage', () => void client.loadFeatures())
  }

  for (const open of Object.values<(waypost: Waypost) => unknown>(standbyFeatures)) {
    open(api)
  }

  // An edge can also name users to a client without a token, and their keys must be checked.
  hostOf(api, 'standby').onPeer(({ access }) => {
    if (access !== undefined) {
      void client.loadFeatures()
    }
  })
}
