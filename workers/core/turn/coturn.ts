// Ranks the operator's own TURN servers (TURN_URLS) for a peer, and creates credentials for them.

import { concat, utf8 } from '../../../protocol/core/base/bytes.ts'
import { toHex } from '../../../protocol/core/base/encoding.ts'
import { rendezvousOrder } from '../../../protocol/core/base/rendezvous-hash.ts'
import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import type { Region } from '../../../protocol/core/edge/regions.ts'
import { relayScore } from '../../../protocol/core/edge/relay-score.ts'
import { TURN_SERVERS_NAMED } from '../../../protocol/core/webrtc/paths/limits.ts'

interface RankedServer {
  readonly host: string
  readonly score: number
  readonly urls: readonly string[]
}

/**
 * Ranks the operator's own TURN servers for a peer, best first. The order is stable for each peer,
 * because open connections keep their servers when credentials are renewed. Ties are broken by the
 * peer's id, which spreads the load.
 */
export function rankTurnServers(
  urls: readonly string[],
  regions: ReadonlyMap<string, Region>,
  peer: { readonly id: string; readonly region: Region | undefined },
): readonly RankedServer[] {
  const hosts = [...new Set(urls.map(parseHost))]

  return rendezvousOrder(hosts, peer.id)
    .map((host) => ({
      host,
      score: relayScore({ region: regions.get(host) }, peer.region),
      urls: urls.filter((url) => parseHost(url) === host),
    }))
    .sort((one, other) => other.score - one.score)
    .slice(0, TURN_SERVERS_NAMED)
}

/**
 * Extracts the host from a URL such as `turns:host:443?transport=tcp`. URLs with the same host
 * count as one server.
 */
function parseHost(url: string): string {
  return /^turns?:(\[[^\]]*\]|[^:?]*)/i.exec(url)?.[1]?.toLowerCase() ?? url
}

// Domain separation, so that a label in a TURN server's log cannot be reused elsewhere.
const LABEL = 'waypost/1 turn label'
const LABEL_BYTES = 8

/**
 * Creates credentials that a TURN server can verify without calling us ("TURN REST",
 * draft-uberti-behave-turn-rest-00; coturn calls it use-auth-secret). The user name consists of the
 * expiry time and a label, and the password is the HMAC-SHA1 of the user name. The TURN server does
 * not learn the id of the peer `subject`.
 */
export async function coturnServer(
  urls: readonly string[],
  secret: string,
  subject: Uint8Array,
  expiresAtMs: number,
): Promise<IceServer> {
  const label = await deriveLabel(secret, subject)
  const username = `${Math.floor(expiresAtMs / 1_000)}:${label}`
  const mac = await hmac('SHA-1', secret, utf8(username))

  return { urls, username, credential: btoa(String.fromCharCode(...mac)) }
}

/**
 * Returns a stable label for a peer, so that the TURN server can apply per-user quotas. Without the
 * secret, the label cannot be linked to the peer.
 */
async function deriveLabel(secret: string, subject: Uint8Array): Promise<string> {
  const digest = await hmac('SHA-256', secret, concat([utf8(LABEL), subject]))
  return toHex(digest.subarray(0, LABEL_BYTES))
}

export async function hmac(
  hash: 'SHA-1' | 'SHA-256',
  secret: string,
  bytes: Uint8Array,
): Promise<Uint8Array> {
  const algorithm = { name: 'HMAC', hash }
  const keyBytes = new TextEncoder().encode(secret)
  const key = await crypto.subtle.importKey('raw', keyBytes, algorithm, false, ['sign'])

  return new Uint8Array(await crypto.subtle.sign(algorithm, key, bytes as Uint8Array<ArrayBuffer>))
}
