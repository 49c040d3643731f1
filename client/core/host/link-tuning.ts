// The settings and measurements of a client's links. The feature `connections` uses them to share
// out bandwidth and to choose forwarders.

import type { LinkQuality } from '../../../protocol/core/link/link-meter.ts'
import type { Endpoint } from '../base/endpoint.ts'
import { getClient } from '../client.ts'
import type { PeerLinkSettings } from '../link/send-options.ts'
import type { FeatureHost } from './feature-host.ts'
import { measureLinkQuality } from './link-measurements.ts'

export interface LinkTuning {
  /** Applies validated settings to all current and future links. */
  configure(settings: PeerLinkSettings): void
  /**
   * Returns what has been measured on the link's current path. The relay has no jitter or loss,
   * because it is not pinged.
   */
  getQuality(endpoint: Endpoint): LinkQuality
  readonly activity: LinkActivity
}

/** A snapshot of how the client uses its links. Times are readings of `nowMs`. */
interface LinkActivity {
  /** When this client last sent an unreliable message. */
  readonly datagramAtMs: number
  /** When the application last sent anything on a channel of an open room, or of the client. */
  readonly messageAtMs: number
  /** True while a feature has latency-sensitive traffic of its own, such as a call. */
  readonly isRealtime: boolean
}

export function getLinkTuning(host: FeatureHost): LinkTuning {
  const { channels, features, links, rooms } = getClient(host.waypost)

  return {
    configure: (settings) => {
      Object.assign(links.settings, settings)
      // The new settings may let a link send now, or change its next deadline.
      for (const link of links.all.values()) {
        link.wake()
      }
    },
    getQuality: (endpoint) => measureLinkQuality(links.findByEndpoint(endpoint)),
    get activity() {
      const datagramTimes = [...links.all.values()].map(({ datagramAtMs }) => datagramAtMs)
      const roomTimes = [...rooms.views.values()].map((view) => view.channels.sentAtMs)

      return {
        datagramAtMs: Math.max(0, ...datagramTimes),
        messageAtMs: Math.max(channels.sentAtMs, ...roomTimes),
        isRealtime: features?.extensions.hasRealtimeTraffic?.() === true,
      }
    },
  }
}
