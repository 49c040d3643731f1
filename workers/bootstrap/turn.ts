// The ICE servers of the deployment. The bootstrap route lists the STUN servers, and GET /v1/turn
// adds short-lived credentials for the operator's own TURN servers, or for Cloudflare's service.

import * as v from 'valibot'
import { concat, utf8 } from '../../protocol/core/base/formats/bytes.ts'
import { toBase64url, toHex } from '../../protocol/core/base/formats/encoding.ts'
import { parseJsonFields } from '../../protocol/core/base/formats/parsing.ts'
import { readStream } from '../../protocol/core/base/read-stream.ts'
import { rendezvousOrder } from '../../protocol/core/base/rendezvous-hash.ts'
import {
  type IceServer,
  parseIceServers,
  type TurnCredentials,
} from '../../protocol/core/edge/bootstrap.ts'
import { BucketTable } from '../../protocol/core/edge/rate-limit/bucket-table.ts'
import type { Region } from '../../protocol/core/edge/regions.ts'
import { relayScore } from '../../protocol/core/edge/relay-score.ts'
import { fixedLimits } from '../../protocol/core/edge/settings/fixed-limits.ts'
import {
  TURN_API_BASE,
  TURN_LIFETIME_MS,
  TURN_REQUESTS_BURST,
  TURN_REQUESTS_PER_SECOND,
  TURN_RETRY_MS,
  TURN_UPSTREAM_BYTES_MAX,
  TURN_UPSTREAM_MS,
  turnCredentialsUrl,
} from '../../protocol/core/edge/turn.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { TURN_SERVERS_NAMED } from '../../protocol/core/webrtc/paths/limits.ts'
import type { EdgeContext, Routes } from '../core/feature.ts'
import { refuse } from '../core/refusal.ts'
import { route } from '../core/route.ts'
import * as s from '../core/schema.ts'
import { isStunUrl, isTurnUrl, type Settings, settings } from '../core/settings.ts'
import { getRequestRegion } from '../routing/region.ts'

/** Maximum number of peers whose rate limits an isolate tracks. */
const TURN_BUCKETS_MAX = 10_000
/** Number of TURN servers that a connection starts with: the nearest one and a fallback. */
const TURN_SERVERS_MAX = 2

export const IceServerSchema = s.titled('IceServer', {
  urls: v.union([v.string(), v.array(v.string())]),
  username: v.optional(v.string()),
  credential: v.optional(v.string()),
})

const Credentials = s.titled('TurnCredentials', {
  iceServers: v.array(IceServerSchema),
  turnServers: s.described(
    'The servers in TURN_URLS, nearest first. Present only if there are several',
    v.optional(v.array(v.object({ host: v.string(), score: s.decimal, server: IceServerSchema }))),
  ),
  expiresAtMs: s.described(
    'When the credentials expire by the clock of the edge, or null if they do not',
    v.nullable(s.ms),
  ),
  lifetimeMs: s.described('How long the credentials remain valid', v.nullable(s.ms)),
})

/** Shared by all requests of this isolate. */
const buckets = new BucketTable(TURN_BUCKETS_MAX)
const RATE = { perSecond: TURN_REQUESTS_PER_SECOND, burst: TURN_REQUESTS_BURST }

export const turnRoutes: Routes = {
  'GET /v1/turn': route({
    summary: 'Get ICE servers, with credentials for TURN',
    // The priority is not high, because the edge can relay messages while a direct connection waits
    // for these credentials.
    priority: 'normal',
    // A peer that may join rooms may also connect to their members directly.
    access: { right: 'join' },
    query: { network: s.network },
    responses: {
      200: s.json('All ICE servers, including those from the bootstrap response', Credentials),
    },
    errors: { 502: ['turn-refused'], 503: ['turn-unavailable'] },
    async handler(c) {
      const settings = c.get('settings')
      const { subject } = c.get('pass')
      const configured = settings.ICE_SERVERS

      if (!hasTurnProvider(settings)) {
        return c.json({ iceServers: configured, expiresAtMs: null, lifetimeMs: null })
      }

      const nowMs = Date.now()
      const retryAfterMs = buckets.takeOrWaitMs(toBase64url(subject), RATE, nowMs)
      if (retryAfterMs > 0) {
        return refuse(c, 429, 'rate-limited', 'this peer has requested credentials too often', {
          retryAfterMs,
        })
      }

      const lifetimeMs = fixedLimits({ TURN_LIFETIME_MS }, c.env).TURN_LIFETIME_MS
      const issued = await issueCredentials(c, nowMs + lifetimeMs)
      if (issued === 'turn-refused') {
        const message =
          'the TURN service refused to issue credentials; check TURN_KEY_ID and its token'
        return refuse(c, 502, issued, message)
      }

      if (issued === 'turn-unavailable') {
        return refuse(c, 503, issued, 'the TURN service is not responding; try again later', {
          retryAfterMs: TURN_RETRY_MS,
        })
      }

      const body: TurnCredentials = {
        ...issued,
        iceServers: mergeServers(configured, issued.iceServers),
        expiresAtMs: nowMs + lifetimeMs,
        lifetimeMs,
      }

      return c.json(body)
    },
  }),
}

/** Uses the operator's own TURN servers if there are any, and otherwise Cloudflare's service. */
async function issueCredentials(
  c: EdgeContext,
  expiresAtMs: number,
): Promise<Pick<TurnCredentials, 'iceServers' | 'turnServers'> | UpstreamFailure> {
  const settings = c.get('settings')
  const { subject } = c.get('pass')

  if (settings.TURN_URLS.length === 0) {
    const iceServers = await fetchCloudflareServers(c, c.get('userId') ?? peerIdText(subject))
    return isUpstreamFailure(iceServers) ? iceServers : { iceServers }
  }

  const peer = { id: toBase64url(subject), region: getRequestRegion(c.req.raw) || undefined }
  const ranked = rankTurnServers(settings.TURN_URLS, settings.TURN_REGIONS, peer)

  // A browser reserves a port at each server in its list, so connections start with only the
  // nearest servers.
  const nearest = ranked.slice(0, TURN_SERVERS_MAX).flatMap(({ urls }) => urls)
  const server = await coturnServer(nearest, settings.TURN_SECRET, subject, expiresAtMs)
  const turnServers = ranked.map(({ host, score, urls }) => ({
    host,
    score,
    server: { ...server, urls },
  }))

  const iceServers = [server]
  return ranked.length > 1 ? { iceServers, turnServers } : { iceServers }
}

function listUrls({ urls }: IceServer): readonly string[] {
  return typeof urls === 'string' ? [urls] : urls
}

/**
 * Merges two lists of ICE servers. Duplicate STUN servers are removed, because browsers query every
 * server in the list.
 */
function mergeServers(
  configured: readonly IceServer[],
  issued: readonly IceServer[],
): readonly IceServer[] {
  const known = new Set(configured.flatMap(listUrls))
  const isDuplicateStun = (url: string) => url.startsWith('stun') && known.has(url)
  const isNew = (url: string) => !isDuplicateStun(url)

  const additional = issued
    .map((server) => ({ ...server, urls: listUrls(server).filter(isNew) }))
    .filter(({ urls }) => urls.length > 0)

  return [...configured, ...additional]
}

// ---- what the settings offer --------------------------------------------------------------------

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
const hasTurnProvider = ({ TURN_URLS, TURN_KEY_ID }: Settings) =>
  TURN_URLS.length > 0 || TURN_KEY_ID !== ''

// ---- Cloudflare's TURN service (TURN_KEY_ID) ----------------------------------------------------

/**
 * `turn-refused` means that the service rejected our request, and `turn-unavailable` that it is
 * unreachable or overloaded.
 */
type UpstreamFailure = 'turn-refused' | 'turn-unavailable'

function isUpstreamFailure(result: object | UpstreamFailure): result is UpstreamFailure {
  return typeof result === 'string'
}

const IDENTIFIER_LENGTH_MAX = 128

/**
 * Gets credentials from Cloudflare's TURN service with the deployment's key
 * (developers.cloudflare.com/realtime/turn/generate-credentials, 2026-11). The details of a failure
 * are not passed on to peers.
 *
 * Cloudflare's analytics attribute the traffic of these credentials to `holder`. That is a plain
 * id, so that the operator can ban it. Cloudflare runs the edge, and sees the id there anyway.
 */
async function fetchCloudflareServers(
  c: EdgeContext,
  holder: string,
): Promise<readonly IceServer[] | UpstreamFailure> {
  const { TURN_KEY_ID, TURN_KEY_API_TOKEN } = settings(c.env)
  const limits = fixedLimits({ TURN_API_BASE, TURN_LIFETIME_MS }, c.env)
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
  } catch (error) {
    // The request's line in the log will show this error.
    c.get('meter').recordFailure({ activity: "calling Cloudflare's TURN service", error })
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

// ---- the operator's own TURN servers (TURN_URLS) ------------------------------------------------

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
