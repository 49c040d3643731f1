// The route that returns the deployment's ICE servers, with short-lived credentials for any TURN
// servers among them.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { IceServer, TurnCredentials } from '../../../protocol/core/edge/bootstrap.ts'
import { BucketTable } from '../../../protocol/core/edge/rate-limit/bucket-table.ts'
import { fixedLimits } from '../../../protocol/core/edge/settings/fixed-limits.ts'
import {
  TURN_LIFETIME_MS,
  TURN_REQUESTS_BURST,
  TURN_REQUESTS_PER_SECOND,
  TURN_RETRY_MS,
} from '../../../protocol/core/edge/turn/limits.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import type { EdgeContext, Routes } from '../feature.ts'
import { refuse } from '../refusal.ts'
import { getRequestRegion } from '../region.ts'
import * as s from '../schema.ts'
import {
  fetchCloudflareServers,
  isUpstreamFailure,
  type UpstreamFailure,
} from '../turn/cloudflare.ts'
import { coturnServer, rankTurnServers } from '../turn/coturn.ts'
import { hasTurnProvider } from '../turn/provider.ts'
import { IceServer as IceServerSchema } from './bootstrap.ts'

/** Maximum number of peers whose rate limits an isolate tracks. */
const TURN_BUCKETS_MAX = 10_000
/** Number of TURN servers that a connection starts with: the nearest one and a fallback. */
const TURN_SERVERS_MAX = 2

const Credentials = s.object(
  {
    iceServers: s.list(IceServerSchema),
    turnServers: s.optional(
      s.described(
        'The servers in TURN_URLS, nearest first. Present only if there are several',
        s.list(s.object({ host: s.text(), score: s.decimal, server: IceServerSchema })),
      ),
    ),
    expiresAtMs: s.nullable(
      s.described(
        'When the credentials expire by the clock of the edge, or null if they do not',
        s.ms,
      ),
    ),
    lifetimeMs: s.nullable(s.described('How long the credentials remain valid', s.ms)),
  },
  'TurnCredentials',
)

export const turnRoutes: Routes = {
  'GET /v1/turn': {
    summary: 'Get ICE servers, with credentials for TURN',
    // The priority is not high, because the edge can relay messages while a direct connection waits
    // for these credentials.
    priority: 'normal',
    // A peer that may join rooms may also connect to their members directly.
    access: { right: 'join' },
    query: { network: s.networkName },
    responses: {
      200: s.json('All ICE servers, including those from the bootstrap response', Credentials),
    },
    errors: { 502: ['turn-refused'], 503: ['turn-unavailable'] },
    handler: serveTurn,
  },
}

/** Shared by all requests of this isolate. */
const buckets = new BucketTable(TURN_BUCKETS_MAX)
const RATE = { perSecond: TURN_REQUESTS_PER_SECOND, burst: TURN_REQUESTS_BURST }

async function serveTurn(c: EdgeContext): Promise<Response> {
  const settings = c.get('settings')
  const { subject } = c.get('pass')
  const configured = settings.ICE_SERVERS

  if (!hasTurnProvider(settings)) {
    const body: TurnCredentials = { iceServers: configured, expiresAtMs: null, lifetimeMs: null }
    return c.json(body)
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
    const message = 'the TURN service refused to issue credentials; check TURN_KEY_ID and its token'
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
