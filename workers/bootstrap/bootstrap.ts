// The bootstrap route, which tells a client the edge's versions, limits, ICE servers and fallback
// edges, and gives it a challenge for its first pass. Features can add parameters and fields of
// their own through `EdgeFeature.bootstrap`.

import * as v from 'valibot'
import { toBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { VERSION } from '../../protocol/core/base/version.ts'
import type {
  AdvertisedEdge,
  AnnouncedLimits,
  BootstrapResponse,
  PathInfo,
} from '../../protocol/core/edge/bootstrap.ts'
import { REGIONS, type Region } from '../../protocol/core/edge/regions.ts'
import { relayScore } from '../../protocol/core/edge/relay-score.ts'
import type { NamedEdge } from '../../protocol/core/edge/settings/edge-list.ts'
import { CLOUDFLARE_TURN_CENTS } from '../../protocol/core/webrtc/paths/limits.ts'
import { MESSAGE_BYTES_MAX } from '../../protocol/core/wire/batch.ts'
import { WIRE_VERSION } from '../../protocol/core/wire/frame-registry.ts'
import { type RoomConfig, roomConfig } from '../../protocol/rooms/server/config.ts'
import { METADATA_BYTES_MAX } from '../../protocol/rooms/server/limits.ts'
import { ACCESS_MODES, accessMode } from '../core/access/authorization.ts'
import { getAddressOrPrefix, hashAddress } from '../core/client-address.ts'
import type { EdgeContext, EdgeFeature, Route } from '../core/feature.ts'
import { route } from '../core/route.ts'
import * as s from '../core/schema.ts'
import { getRequestRegion } from '../routing/region.ts'
import { passChallenge } from './passes.ts'
import { hasTurn, IceServerSchema, stunOnly } from './turn.ts'

const REGION_SCHEMA = v.picklist(REGIONS)
/** The weight of this edge, and of any other for which the setting EDGES gives none. */
const DEFAULT_WEIGHT = 1
/**
 * Length of the site id, a keyed hash of the caller's address that lets peers notice that they
 * share an address. The id is too short to reveal the address, and a collision wastes only one
 * connection attempt.
 */
const SITE_BYTES = 2

const CORE_FIELD_SCHEMAS = {
  version: v.object({ software: v.string(), wire: s.count }),
  network: s.networkName,
  access: s.described(
    'Who may connect: everyone, users with a token, or users that the `authorize` hook allows',
    v.picklist(ACCESS_MODES),
  ),
  region: s.described('The region of the caller, if it is known', v.optional(REGION_SCHEMA)),
  iceServers: s.described(
    'The STUN servers. TURN servers are available from GET /v1/turn, which needs a pass',
    v.array(IceServerSchema),
  ),
  turn: s.described(
    'Present if GET /v1/turn returns additional ICE servers',
    v.optional(v.literal(true)),
  ),
  admin: s.described('Present if the edge has an ADMIN_TOKEN', v.optional(v.literal(true))),
  paths: v.object({
    centsMax: s.described(
      'The highest cost of a path that links will choose, in cents per GB',
      s.decimal,
    ),
    turnCents: s.described('The cost of TURN traffic, in cents per GB', s.decimal),
    site: s.described(
      'An id that is equal for callers at the same IP address',
      v.optional(s.base64url),
    ),
  }),
  // Despite its name, this field lists edges, and has nothing to do with TURN.
  relays: s.described(
    'The edges that the caller may use, including this one, best first',
    v.array(v.object({ url: v.string(), region: v.optional(REGION_SCHEMA) })),
  ),
  challenge: s.described('The challenge to sign when requesting a pass', s.base64url),
  difficulty: s.described(
    'The required proof of work, as the number of zero bits per puzzle',
    s.count,
  ),
  limits: v.object({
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
  const extensions = features.flatMap(({ bootstrap }) => bootstrap ?? [])
  const fields: typeof CORE_FIELD_SCHEMAS = Object.assign(
    {},
    CORE_FIELD_SCHEMAS,
    ...extensions.map((extension) => extension.fields),
  )
  const query: s.Schemas = Object.assign(
    { network: s.network },
    ...extensions.map((extension) => extension.query),
  )

  return route({
    summary: 'Get the information that a client needs to connect',
    access: 'public',
    query,
    responses: {
      200: s.json(
        'Versions, limits, ICE servers, and a challenge for a pass',
        s.titled('Bootstrap', fields),
      ),
    },
    async handler(c) {
      const { ICE_SERVERS, EDGES, ADMIN_TOKEN } = c.get('settings')
      const region = getRequestRegion(c.req.raw) || undefined

      const [paths, challenge, featureFields] = await Promise.all([
        pathInfo(c),
        passChallenge(c),
        Promise.all(c.get('features').map((feature) => feature.bootstrap?.answer(c))),
      ])

      // JSON leaves out the fields that are undefined.
      const body = {
        version: { software: VERSION, wire: WIRE_VERSION },
        network: c.get('network'),
        access: accessMode(c),
        region,
        iceServers: stunOnly(ICE_SERVERS),
        relays: rankEdges(new URL(c.req.url).origin, EDGES, region),
        turn: hasTurn(c.get('settings')) ? true : undefined,
        admin: ADMIN_TOKEN === undefined ? undefined : true,
        paths,
        ...challenge,
        limits: announcedLimits(roomConfig(c.env)),
      } satisfies BootstrapResponse

      Object.assign(body, ...featureFields)
      return c.json(body)
    },
  })
}

function announcedLimits(config: RoomConfig): AnnouncedLimits {
  return {
    messageBytesMax: MESSAGE_BYTES_MAX,
    metadataBytesMax: METADATA_BYTES_MAX,
    roomPeersMax: config.peersMax,
    presenceTimeoutMs: config.presenceTimeoutMs,
    tokensPerSecond: config.tokens.perSecond,
    tokensBurst: config.tokens.burst,
    bytesPerSecond: config.bytes.perSecond,
    bytesBurst: config.bytes.burst,
  }
}

/** Returns what a client needs to choose paths for its links: their costs, and its site id. */
async function pathInfo(c: EdgeContext): Promise<PathInfo> {
  const { PATH_CENTS_MAX: centsMax, TURN_KEY_ID } = c.get('settings')
  // Only Cloudflare's TURN service has a known price.
  const turnCents = TURN_KEY_ID === '' ? 0 : CLOUDFLARE_TURN_CENTS
  const site = await findSiteId(c)

  return site === undefined ? { centsMax, turnCents } : { centsMax, turnCents, site }
}

/** Callers on the edge's own machine have no site id, and nor has the application's server. */
async function findSiteId(c: EdgeContext): Promise<string | undefined> {
  if (getAddressOrPrefix(c.req.raw) === undefined) {
    return undefined
  }

  // The purpose is part of the hashed text, so an address has a different id in each network.
  const purpose = `a site of ${c.get('network')}`
  const addressHash = await hashAddress(c.req.raw, c.env, purpose)
  return addressHash && toBase64url(addressHash.subarray(0, SITE_BYTES))
}

/**
 * Lists the edges that a client may use, best first. `ownUrl` is the edge that received this
 * request, so it is assumed to be near the client.
 */
function rankEdges(
  ownUrl: string,
  configured: readonly NamedEdge[],
  clientRegion: Region | undefined,
): AdvertisedEdge[] {
  const own = { url: ownUrl, region: clientRegion, weight: DEFAULT_WEIGHT }
  const others = configured
    .filter(({ url }) => url !== ownUrl)
    .map(({ url, region, weight = DEFAULT_WEIGHT }) => ({ url, region, weight }))

  const edges = [own, ...others]
  const meanWeight = edges.reduce((sum, { weight }) => sum + weight, 0) / edges.length

  const scored = edges.map(({ url, region, weight }) => {
    // We cannot measure an edge's load, so we estimate it from its weight, which stands for its
    // capacity. The load is between 0 and 1, and 0.5 for an edge of average weight.
    const load = meanWeight / (meanWeight + weight)

    // Our own region is only an assumption, so the client is not told it.
    const entry = url === ownUrl || region === undefined ? { url } : { url, region }
    return { entry, score: relayScore({ region, load }, clientRegion) }
  })

  return scored.sort((one, other) => other.score - one.score).map(({ entry }) => entry)
}
