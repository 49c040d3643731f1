// How many links a peer keeps in a mesh where each peer links to only a few others.
//
// A *forwarder* passes on the messages of others, and a *light peer*, such as a phone, does not. A
// *regular link* leads to a forwarder that was picked for being near or at random. The other links
// lead to light peers, or connect a supernode (which serves the whole mesh) with a peer it serves.
// A peer's *degree* is its number of links.

import { DEGREE_MAX } from '../limits.ts'
import type { ConnectionSettings } from '../settings.ts'
import type { OverlayMember, Role } from './types.ts'

/** The target number of regular links outside a browser. */
export const SERVER_DEGREE = 14
/** Maximum number of links to forwarders for a browser that is a supernode. */
export const SUPER_DEGREE_MAX = 20
/** An ordinary browser accepts this many light peers, on top of `DEGREE_MAX` forwarders. */
const LIGHT_LINKS_MAX = 8
/**
 * Number of random links that a peer always opens itself, so that attackers cannot take all of its
 * links by connecting first.
 */
export const OWN_RANDOM_LINKS = 2
/** The limit on links to one internet provider is never lower than this. */
export const PER_NETWORK_LIMIT_MIN = 2

interface ForwarderLimits {
  /** With fewer links to forwarders, the peer is underconnected, and others make space for it. */
  readonly forwardersMin: number
  readonly forwardersMax: number
  /** The peer opens regular links until it has this many. */
  readonly regularTarget: number
  /** It accepts the requests of other peers until it has this many. */
  readonly regularMax: number
}

export interface LinkLimits extends ForwarderLimits {
  readonly lightPeersMax: number
  /** Applies to forwarders and light peers together. */
  readonly totalMax: number
}

export function limitsFor(
  self: OverlayMember,
  role: Role,
  settings: ConnectionSettings,
): LinkLimits {
  const limits = self.isServer ? serverLimits(settings) : browserLimits(self, role, settings)

  const ordinaryTotalMax = DEGREE_MAX + LIGHT_LINKS_MAX
  const totalMax = Math.max(limits.forwardersMax, ordinaryTotalMax)

  // `DEGREE_MAX` links are reserved for forwarders. Light peers may take the rest.
  const lightPeersMax = totalMax - DEGREE_MAX

  return { ...limits, totalMax, lightPeersMax }
}

function serverLimits(settings: ConnectionSettings): ForwarderLimits {
  return {
    forwardersMin: settings.serverLinksMin,
    forwardersMax: settings.serverLinksMax,
    regularTarget: SERVER_DEGREE,
    regularMax: settings.serverLinksMax,
  }
}

/** A supernode, and a hub (which serves the peers near it), accept more links than others. */
function browserLimits(
  self: OverlayMember,
  role: Role,
  settings: ConnectionSettings,
): ForwarderLimits {
  // A forwarder aims for `degree` links, between a low and a high mark. A light peer opens fewer.
  const { degree, degreeLow, degreeHigh, linksMin: lightPeerDegree } = settings

  return {
    forwardersMin: self.isForwarder ? degreeLow : lightPeerDegree,
    forwardersMax: role === 'super' ? SUPER_DEGREE_MAX : DEGREE_MAX,
    regularTarget: self.isForwarder ? degree : lightPeerDegree,
    regularMax: role === 'hub' ? DEGREE_MAX : degreeHigh,
  }
}

/**
 * Returns the maximum number of links to the peers of one internet provider. It is higher if the
 * candidates have only a few providers, so that the peers in one classroom can still form a mesh.
 */
export function perNetworkLimit(providerCount: number, { degreeHigh }: ConnectionSettings): number {
  if (providerCount <= 1) {
    return Number.POSITIVE_INFINITY
  }

  return Math.max(PER_NETWORK_LIMIT_MIN, Math.ceil(degreeHigh / providerCount))
}
