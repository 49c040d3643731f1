// The bootstrap route, which tells a client the edge's versions, limits, ICE servers and fallback
// edges, and gives it a challenge for its first pass. A *pass* is the credential that proves a
// peer's id on other routes. Features can add parameters and fields of their own through
// `EdgeFeature.bootstrap`.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { VERSION } from '../../../protocol/core/base/version.ts'
import {
  bootstrapLimits,
  type PathInfo,
  type Relay,
} from '../../../protocol/core/edge/bootstrap.ts'
import { REGIONS, type Region } from '../../../protocol/core/edge/regions.ts'
import { relayScore } from '../../../protocol/core/edge/relay-score.ts'
import type { NamedEdge } from '../../../protocol/core/edge/settings/filter-lists.ts'
import { roomConfig } from '../../../protocol/core/room/server/config.ts'
import { METADATA_BYTES_MAX } from '../../../protocol/core/room/server/limits.ts'
import { CLOUDFLARE_TURN_CENTS } from '../../../protocol/core/webrtc/paths/limits.ts'
import { MESSAGE_BYTES_MAX } from '../../../protocol/core/wire/batch.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { ACCESS_MODES, accessMode } from '../access/authorization.ts'
import { passChallenge } from '../admission.ts'
import type { EdgeContext, EdgeFeature, Route } from '../feature.ts'
import { getClientAddress, hashAddress } from '../middleware/client-address.ts'
import { getRequestRegion } from '../region.ts'
import * as s from '../schema.ts'
import { hasTurn, stunOnly } from '../turn/provider.ts'

const region = s.oneOf(REGIONS)
/**
 * Length of the *site id*, a keyed hash of the caller's address that lets peers notice that they
 * share an address. The id is too short to reveal the address, and a collision wastes only one
 * connection attempt.
 */
const SITE_BYTES = 2

export const IceServer = s.object(
  {
    urls: s.anyOf(s.text(), s.list(s.text())),
    username: s.optional(s.text()),
    credential: s.optional(s.text()),
  },
  'IceServer',
)

const FIELDS = {
  version: s.object({ software: s.text(), wire: s.count }),
  network: s.networkName,
  access: s.described(
    'Who may connect: everyone, users with a token, or users that the `authorize` hook allows',
    s.oneOf(ACCESS_MODES),
  ),
  region: s.optional(s.described('The region of the caller, if it is known', region)),
  iceServers: s.described(
    'The STUN servers. TURN servers are available from GET /v1/turn, which needs a pass',
    s.list(IceServer),
  ),
  turn: s.optional(
    s.described('Present if GET /v1/turn returns additional ICE servers', s.only(true)),
  ),
  admin: s.optional(s.described('Present if the edge has an ADMIN_TOKEN', s.only(true))),
  paths: s.object({
    centsMax: s.described(
      'The highest cost of a path that links will choose, in cents per GB',
      s.decimal,
    ),
    turnCents: s.described('The cost of TURN traffic, in cents per GB', s.decimal),
    site: s.optional(
      s.described('An id that is equal for callers at the same IP address', s.base64url),
    ),
  }),
  relays: s.described(
    'The edges that the caller may use, including this one, best first',
    s.list(s.object({ url: s.text(), region: s.optional(region) })),
  ),
  challenge: s.described('The challenge to sign when requesting a pass', s.base64url),
  difficulty: s.described(
    'The required proof of work, as the number of zero bits per puzzle',
    s.count,
  ),
  limits: s.object({
    messageBytesMax: s.count,
    metadataBytesMax: s.count,
    roomPeersMax: s.count,
    presenceTimeoutMs: s.count,
    tokensPerSecond: s.count,
    tokensBurst: s.count,
    bytesPerSecond: s.count,
    bytesBurst: s.count,
  }),
}

export function bootstrapRoute(features: readonly EdgeFeature[]): Route {
  const parts = features.flatMap(({ bootstrap }) => bootstrap ?? [])
  const fields = Object.assign({}, FIELDS, ...parts.map((part) => part.fields))

  return {
    summary: 'Get the information that a client needs to connect',
    access: 'public',
    query: Object.assign({ network: s.networkName }, ...parts.map((part) => part.query)),
    responses: {
      200: s.json(
        'Versions, limits, ICE servers, and a challenge for a pass',
        s.object(fields, 'Bootstrap'),
      ),
    },
    handler: serveBootstrap,
  }
}

async function serveBootstrap(c: EdgeContext): Promise<Response> {
  const { ICE_SERVERS, EDGES, ADMIN_TOKEN } = c.get('settings')
  const region = getRequestRegion(c.req.raw) || undefined
  const featureAnswers = c.get('features').map((feature) => feature.bootstrap?.answer(c))
  const wire = { messageBytesMax: MESSAGE_BYTES_MAX, metadataBytesMax: METADATA_BYTES_MAX }

  // JSON leaves out the fields that are undefined.
  const body = {
    version: { software: VERSION, wire: WIRE_VERSION },
    network: c.get('network'),
    access: accessMode(c),
    region,
    iceServers: stunOnly(ICE_SERVERS),
    relays: rankRelays(new URL(c.req.url).origin, EDGES, region),
    turn: hasTurn(c.get('settings')) ? true : undefined,
    admin: ADMIN_TOKEN === undefined ? undefined : true,
    paths: await pathInfo(c),
    ...(await passChallenge(c)),
    limits: bootstrapLimits(roomConfig(c.env), wire),
  }

  const featureFields = await Promise.all(featureAnswers)
  return c.json(Object.assign(body, ...featureFields))
}

/** Returns what a client needs to choose paths for its links: their costs, and its site id. */
async function pathInfo(c: EdgeContext): Promise<PathInfo> {
  const { PATH_CENTS_MAX: centsMax, TURN_KEY_ID } = c.get('settings')
  // Only Cloudflare's TURN service has a known price.
  const turnCents = TURN_KEY_ID === '' ? 0 : CLOUDFLARE_TURN_CENTS
  if (getClientAddress(c.req.raw) === undefined) {
    return { centsMax, turnCents }
  }

  const addressHash = await hashAddress(c.req.raw, c.env, `a site of ${c.get('network')}`)
  if (addressHash === undefined) {
    return { centsMax, turnCents }
  }

  return { centsMax, turnCents, site: toBase64url(addressHash.subarray(0, SITE_BYTES)) }
}

/**
 * Lists the edges that a client may use, best first. `ownUrl` is the edge that received this
 * request, so it is assumed to be near the client.
 */
function rankRelays(
  ownUrl: string,
  configured: readonly NamedEdge[],
  clientRegion: Region | undefined,
): Relay[] {
  const others = configured.filter(({ url }) => url !== ownUrl)
  const totalWeight = 1 + others.reduce((sum, { weight = 1 }) => sum + weight, 0)
  const meanWeight = totalWeight / (1 + others.length)

  // An edge with more weight has more capacity, so its relative load is lower.
  const relativeLoad = (weight = 1) => meanWeight / (meanWeight + weight)
  const edges = [
    {
      relay: { url: ownUrl },
      score: relayScore({ region: clientRegion, load: relativeLoad() }, clientRegion),
    },
    ...others.map(({ url, region, weight }) => ({
      relay: region === undefined ? { url } : { url, region },
      score: relayScore({ region, load: relativeLoad(weight) }, clientRegion),
    })),
  ]

  return edges.sort((one, other) => other.score - one.score).map(({ relay }) => relay)
}
