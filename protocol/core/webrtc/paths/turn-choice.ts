// Chooses the TURN server of a pair. Both peers run these functions on the same numbers, and get the same result.

import { TURN_SERVERS_TIMED } from './limits.ts'
import type { PerServer } from './profile.ts'

/** Returns the servers that both peers time: those with the highest sum of scores. */
export function serversToTime(ownScores: PerServer, peerScores: PerServer): string[] {
  return bySum(ownScores, peerScores).slice(-TURN_SERVERS_TIMED)
}

/** Returns undefined if no server answered both peers. */
export function fastestServer(ownMs: PerServer, peerMs: PerServer): string | undefined {
  return bySum(ownMs, peerMs)[0]
}

/** Returns the hosts that both know, the smallest sum first. The name decides a tie. */
function bySum(own: PerServer, peer: PerServer): string[] {
  const sumOf = (host: string) => (own[host] ?? 0) + (peer[host] ?? 0)
  return Object.keys(own)
    .filter((host) => Object.hasOwn(peer, host))
    .sort()
    .sort((one, other) => sumOf(one) - sumOf(other))
}
