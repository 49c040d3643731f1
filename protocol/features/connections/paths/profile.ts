// A profile describes our network to one peer, so that both can skip a connection attempt that is
// bound to fail, or agree on a TURN server. It is sent as JSON in a signal rather than published in
// the room's roster, so only peers that receive our ICE candidates see it.
//
// Both peers have the same two profiles, so they choose the same TURN server. Either may decide to
// skip the attempt, and then says so in its profile's `skip`.

import { KIB } from '../../../core/base/units.ts'
import type { SkipReason } from '../../../core/webrtc/negotiation/machine.ts'
import { isNatType, type NatType, predictOutcome } from '../../../core/webrtc/paths/nat.ts'

/** How many TURN servers a pair of peers measures. */
const MEASURED_SERVERS_MAX = 3
/**
 * Maximum size of a profile, which is enough for the most TURN servers that an edge lists, with
 * long names. A larger profile is malformed.
 */
const PROFILE_BYTES_MAX = 16 * KIB

const SKIP_REASONS = ['udp-blocked', 'symmetric-nats', 'rarely-works'] as const

/** A number for each TURN server, keyed by host. */
export type PerServer = Readonly<Record<string, number>>

export interface Profile {
  /** Absent until the NAT type has been measured. */
  readonly nat?: NatType | undefined
  /**
   * A short keyed hash of the sender's public IP address. It is absent if the sender never skips
   * connection attempts, for example because it has a TURN server.
   */
  readonly site?: string | undefined
  /**
   * Identifies the sender's network provider, and is signed by the edge. It is needed to report the
   * attempt's outcome.
   */
  readonly ticket?: string | undefined
  /**
   * True for a Node peer, which can get through NATs that stop a browser, by TCP or by predicting
   * ports.
   */
  readonly isNode?: true | undefined
  /** Set if the sender skips the current attempt. */
  readonly skip?: SkipReason | undefined
  /** How the edge rates each TURN server for the sender. Higher is better. */
  readonly turnScores?: PerServer | undefined
  /** The round-trip times that the sender has measured to TURN servers. */
  readonly turnMs?: PerServer | undefined
}

/** Returns undefined if the signal is malformed. Invalid fields are omitted. */
export function parseProfile(json: string): Profile | undefined {
  if (json.length > PROFILE_BYTES_MAX) {
    return undefined
  }

  try {
    const { nat, site, ticket, isNode, skip, turnScores, turnMs } = JSON.parse(json)

    return {
      nat: isNatType(nat) ? nat : undefined,
      site: typeof site === 'string' ? site : undefined,
      ticket: typeof ticket === 'string' ? ticket : undefined,
      isNode: isNode === true ? true : undefined,
      skip: SKIP_REASONS.find((reason) => reason === skip),
      turnScores: parsePerServer(turnScores),
      turnMs: parsePerServer(turnMs),
    }
  } catch {
    // The signal is not JSON, or is `null`.
    return undefined
  }
}

function parsePerServer(value: unknown): PerServer | undefined {
  const isValid =
    typeof value === 'object' && value !== null && Object.values(value).every(Number.isFinite)
  return isValid ? (value as PerServer) : undefined
}

/**
 * Peers with the same public address may share a LAN, where their NATs do not matter. So we predict
 * an attempt's outcome only if both have sent a `site` (the hash of that address), and they differ.
 */
function areAtDifferentSites(own: Profile, peer: Profile): boolean {
  return own.site !== undefined && peer.site !== undefined && own.site !== peer.site
}

/**
 * Classifies a connection attempt by both NAT types and the peer's network provider, in the format
 * that the edge uses for its statistics. Returns undefined if the outcome is predictable, or if the
 * attempt cannot be classified. The statistics describe only browsers.
 */
export function attemptKind(own: Profile, peer: Profile): string | undefined {
  if (!areAtDifferentSites(own, peer)) {
    return undefined
  }

  // Both peers must know their NAT type and their provider.
  if (!own.nat || !peer.nat || !own.ticket || !peer.ticket) {
    return undefined
  }

  const areBothBrowsers = !own.isNode && !peer.isNode
  if (!areBothBrowsers || predictOutcome(own.nat, peer.nat) !== 'uncertain') {
    return undefined
  }

  // A ticket begins with the number of the network provider.
  const provider = Number.parseInt(peer.ticket, 10)
  return `${own.nat} ${provider} ${peer.nat}`
}

/**
 * Returns the reason to skip the attempt, or undefined if there is none. `rarelyWorking` lists the
 * values of `attemptKind` that have rarely worked, according to the edge's statistics.
 */
export function skipReason(
  own: Profile,
  peer: Profile,
  rarelyWorking: readonly string[],
): SkipReason | undefined {
  // Two Node peers have other ways through a NAT, so they always try.
  const areBothNode = own.isNode && peer.isNode
  if (!areAtDifferentSites(own, peer) || areBothNode) {
    return undefined
  }

  // The two outcomes that mean failure, `udp-blocked` and `symmetric-nats`, are also skip reasons.
  const outcome = predictOutcome(own.nat ?? 'unknown', peer.nat ?? 'unknown')
  const isBoundToFail = outcome !== 'direct' && outcome !== 'uncertain'
  if (isBoundToFail) {
    return outcome
  }

  const kind = attemptKind(own, peer)
  return kind !== undefined && rarelyWorking.includes(kind) ? 'rarely-works' : undefined
}

/**
 * Returns the TURN servers that both peers should measure, which are those with the highest
 * combined score.
 */
export function serversToTime(ownScores: PerServer, peerScores: PerServer): string[] {
  return hostsByAscendingSum(ownScores, peerScores).slice(-MEASURED_SERVERS_MAX)
}

/**
 * Returns the server with the lowest combined round-trip time, or undefined if no server responded
 * to both peers.
 */
export function fastestServer(ownMs: PerServer, peerMs: PerServer): string | undefined {
  return hostsByAscendingSum(ownMs, peerMs)[0]
}

/** Returns the hosts that both peers know, sorted by the sum of their two values, lowest first. */
function hostsByAscendingSum(own: PerServer, peer: PerServer): string[] {
  const sharedHosts = Object.keys(own).filter((host) => Object.hasOwn(peer, host))
  const sum = (host: string) => (own[host] ?? 0) + (peer[host] ?? 0)

  // Sorting by name first makes both peers break ties in the same way.
  return sharedHosts.sort().sort((one, other) => sum(one) - sum(other))
}
