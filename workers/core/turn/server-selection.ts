// Ranks the operator's own TURN servers for a peer. The order is always the same for a peer, because open connections continue to use their
// servers with renewed credentials.

import { rendezvousOrder } from '../../../protocol/core/base/rendezvous-hash.ts'
import type { Region } from '../../../protocol/core/edge/regions.ts'
import { relayScore } from '../../../protocol/core/edge/relay-score.ts'
import { TURN_SERVERS_NAMED } from '../../../protocol/core/webrtc/paths/limits.ts'

export interface RankedServer {
  readonly host: string
  readonly score: number
  readonly urls: readonly string[]
}

/** Returns the servers by score, the best first. The peer's id orders servers with the same score, which spreads the load. */
export function rankTurnServers(
  urls: readonly string[],
  regions: ReadonlyMap<string, Region>,
  peer: { readonly id: string; readonly region: Region | undefined },
): readonly RankedServer[] {
  return rendezvousOrder([...new Set(urls.map(hostOf))], peer.id)
    .map((host) => ({
      host,
      score: relayScore({ region: regions.get(host) }, peer.region),
      urls: urls.filter((url) => hostOf(url) === host),
    }))
    .sort((one, other) => other.score - one.score)
    .slice(0, TURN_SERVERS_NAMED)
}

/** The host identifies a server, as in `turns:host:443?transport=tcp`. */
function hostOf(url: string): string {
  return /^turns?:(\[[^\]]*\]|[^:?]*)/i.exec(url)?.[1]?.toLowerCase() ?? url
}
