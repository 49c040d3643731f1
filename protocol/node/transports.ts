// Chooses the transports to try between two peers. A link starts on the relay and moves to the
// first transport that connects. The session encrypts all transports in the same way, so falling
// back never weakens security. QUIC should be tried before TCP once Node ships it.

/**
 * With `tcp`, one peer dials the other's address. With `tcp-punched`, both dial at the same time to
 * get through their NATs.
 */
export type Transport = 'tcp' | 'tcp-punched' | 'webrtc' | 'relay'

export const TRANSPORTS = {
  'browser-browser': ['webrtc', 'relay'],
  'browser-node': ['webrtc', 'relay'],
  // Direct TCP and hole-punched TCP are tried in parallel.
  'node-node': ['tcp', 'tcp-punched', 'webrtc', 'relay'],
} as const satisfies Record<string, readonly Transport[]>

/** The transports that a peer supports. A Node peer with TCP disabled is treated like a browser. */
export interface Abilities {
  readonly tcp: boolean
  readonly webrtc: boolean
}

/** Returns the transports that both peers support, in the order in which they are tried. */
export function transportsBetween(one: Abilities, other: Abilities): readonly Transport[] {
  const transports = TRANSPORTS[pairKind(one, other)]
  const bothHaveWebRtc = one.webrtc && other.webrtc

  return transports.filter((transport) => transport !== 'webrtc' || bothHaveWebRtc)
}

function pairKind(one: Abilities, other: Abilities): keyof typeof TRANSPORTS {
  if (one.tcp && other.tcp) {
    return 'node-node'
  }

  return one.tcp || other.tcp ? 'browser-node' : 'browser-browser'
}
