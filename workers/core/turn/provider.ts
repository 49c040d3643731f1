// Creates TURN credentials from whichever provider the settings select: Cloudflare's TURN service
// or the operator's own coturn servers.

import { concat, utf8 } from '../../../protocol/core/base/bytes.ts'
import { toHex } from '../../../protocol/core/base/encoding.ts'
import { parseJsonFields } from '../../../protocol/core/base/json.ts'
import { readStream } from '../../../protocol/core/base/read-stream.ts'
import { rendezvousOrder } from '../../../protocol/core/base/rendezvous-hash.ts'
import { type IceServer, parseIceServers } from '../../../protocol/core/edge/bootstrap.ts'
import type { Region } from '../../../protocol/core/edge/regions.ts'
import { relayScore } from '../../../protocol/core/edge/relay-score.ts'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import { TURN_API_BASE, turnCredentialsUrl } from '../../../protocol/core/edge/turn/cloudflare.ts'
import {
  TURN_LIFETIME_MS,
  TURN_UPSTREAM_BYTES_MAX,
  TURN_UPSTREAM_MS,
} from '../../../protocol/core/edge/turn/limits.ts'
import { TURN_SERVERS_NAMED } from '../../../protocol/core/webrtc/paths/limits.ts'
import type { Env } from '../feature.ts'
import { isStunUrl, isTurnUrl } from '../settings/parsers.ts'
import { type Settings, settings } from '../settings/settings.ts'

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

/**
 * `turn-refused` means that the service rejected our request, and `turn-unavailable` that it is
 * unreachable or overloaded.
 */
export type UpstreamFailure = 'turn-refused' | 'turn-unavailable'

const IDENTIFIER_LENGTH_MAX = 128

/**
 * Gets credentials from Cloudflare's TURN service with the deployment's key
 * (developers.cloudflare.com/realtime/turn/generate-credentials, 2026-11). The details of a failure
 * are not passed on to peers.
 *
 * Cloudflare's analytics attribute the traffic of these credentials to `holder`. That is a plain
 * id, so that the operator can ban it. Cloudflare runs the edge, and sees the id there anyway.
 */
export async function fetchCloudflareServers(
  env: Env,
  holder: string,
): Promise<readonly IceServer[] | UpstreamFailure> {
  const { TURN_KEY_ID, TURN_KEY_API_TOKEN } = settings(env)
  const limits = fixedLimits({ TURN_API_BASE, TURN_LIFETIME_MS }, env)
  const address = turnCredentialsUrl(limits.TURN_API_BASE, TURN_KEY_ID)

  let response: Response
  let body: Uint8Array | undefined

  try {
    response = await fetch(address, {
      method: 'POST',
      headers: {
        Authorization: `Bearer ${TURN_KEY_API_TOKEN}`,
        'Content-Type': 'application/json',
      },
      body: JSON.stringify({
        ttl: Math.floor(limits.TURN_LIFETIME_MS / 1_000),
        customIdentifier: holder.slice(0, IDENTIFIER_LENGTH_MAX),
      }),
      // Following a redirect would leak the API token.
      redirect: 'manual',
      signal: AbortSignal.timeout(TURN_UPSTREAM_MS),
    })

    body = await readStream(response.body, TURN_UPSTREAM_BYTES_MAX)
  } catch {
    return 'turn-unavailable'
  }

  if (response.status === 429 || response.status >= 500) {
    return 'turn-unavailable'
  }

  if (!response.ok || body === undefined) {
    return 'turn-refused'
  }

  const fields = parseJsonFields(new TextDecoder().decode(body))
  const servers = parseIceServers(fields?.iceServers) ?? []
  const usable = servers.map(withoutBlockedPort).filter(({ urls }) => urls.length > 0)

  const hasCredentials = usable.some(({ username, credential }) => username && credential)
  return hasCredentials ? usable : 'turn-refused'
}

/**
 * Removes URLs on port 53. Browsers block that port, but still wait for the connection attempt to
 * time out.
 */
function withoutBlockedPort(server: IceServer): IceServer {
  return { ...server, urls: [server.urls].flat().filter((url) => !/:53(\?|$)/.test(url)) }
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

/**
 * Returns only the STUN URLs, which callers without a pass may see. One entry can mix STUN and TURN
 * URLs.
 */
export function stunOnly(servers: readonly IceServer[]): readonly IceServer[] {
  return servers.flatMap(({ urls }) => {
    const stun = [urls].flat().filter(isStunUrl)
    if (stun.length === 0) {
      return []
    }

    return [{ urls: typeof urls === 'string' ? urls : stun }]
  })
}

export function hasTurn(settings: Settings): boolean {
  const configuredUrls = settings.ICE_SERVERS.flatMap(({ urls }) => urls)
  return hasTurnProvider(settings) || configuredUrls.some(isTurnUrl)
}

/**
 * Returns true if the edge issues TURN credentials itself, either for the operator's servers or
 * through Cloudflare.
 */
export const hasTurnProvider = ({ TURN_URLS, TURN_KEY_ID }: Settings) =>
  TURN_URLS.length > 0 || TURN_KEY_ID !== ''
