// Tells a feature which direct connections this client can make.

import { oncePer } from '../base/once-per.ts'
import { getClient } from '../client.ts'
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
  const { parts, links } = getClient(host.waypost)

  // `links.direct` manages the WebRTC connections. It is undefined until its code has loaded.
  return {
    get canConnect() {
      return parts.directDisabledReason === undefined
    },
    get hasTraversableNat() {
      return links.direct?.nat !== 'symmetric' && links.direct?.nat !== 'udp-blocked'
    },
    rtcConfiguration: () => links.ensureDirect().rtcConfiguration(),
    get usesEdgeTurn() {
      return links.direct?.turn !== undefined
    },
  }
})
