// Tells a feature which direct connections this client can make.

import { oncePer } from '../core/base/once-per.ts'
import { getClient } from '../runtime/client.ts'
import { getPeering } from '../runtime/peering.ts'
import type { FeatureHost } from './feature-host.ts'

export interface Connectivity {
  /** False if the platform or the application allows no direct connections. */
  readonly canConnect: boolean
  /** False once we know that we are behind a NAT or a firewall that most peers cannot traverse. */
  readonly hasTraversableNat: boolean
  /** Resolves to the configuration for an `RTCPeerConnection`, with current TURN credentials. */
  rtcConfiguration(): Promise<RTCConfiguration>
  /** True if that configuration should contain TURN servers with credentials from the edge. */
  readonly usesEdgeTurn: boolean
}

export const getConnectivity = /* @__PURE__ */ oncePer((host: FeatureHost): Connectivity => {
  const client = getClient(host.waypost)
  const { parts, links } = getPeering(client)

  return {
    get canConnect() {
      return parts.directDisabledReason === undefined
    },
    get hasTraversableNat() {
      const nat = client.features?.extensions.probes?.nat
      return nat !== 'symmetric' && nat !== 'udp-blocked'
    },
    async rtcConfiguration() {
      const { servers } = links.ensureDirect()
      await servers.ready('call')

      // A client that allows no direct connections can still make calls, but only through TURN.
      const iceTransportPolicy = parts.directDisabledReason === undefined ? 'all' : 'relay'
      return { iceServers: [...servers.forCalls], iceTransportPolicy }
    },
    get usesEdgeTurn() {
      return links.direct?.servers.status !== undefined
    },
  }
})
