// Protects the whole edge with address lists, attack detection and a cap on connections. Alerts are
// sent through the monitoring feature.

import { PROOF_OF_WORK_BITS_MAX } from '../../../../protocol/core/admission/limits.ts'
import { BoundedMap } from '../../../../protocol/core/base/containers/bounded-map.ts'
import { withDeadline } from '../../../../protocol/core/base/promises.ts'
import { BucketTable } from '../../../../protocol/core/edge/rate-limit/bucket-table.ts'
import { RATE_BUCKETS_MAX } from '../../../../protocol/core/edge/rate-limit/limits.ts'
import { isAddressAllowed } from '../../../../protocol/core/edge/settings/filter-lists.ts'
import {
  memoized,
  type RawValuesOf,
  readSettings,
} from '../../../../protocol/core/edge/settings/setting-types.ts'
import {
  ATTACK_BLOCK_MS,
  type Attack,
  AttackDetector,
  PATTERNS_MAX,
  type Pattern,
  PROTECTION_SETTINGS,
  RECOUNT_EVERY_MS,
} from '../../../../protocol/features/admin/protection/attack-detector.ts'
import { metricsService } from '../../../../protocol/features/monitoring/service.ts'
import { findPassHolder } from '../../../bootstrap/authentication.ts'
import { isAdminToken } from '../../../core/access/admin-token.ts'
import { readBearer } from '../../../core/access/credentials.ts'
import { addressToLimit, splitSubnet } from '../../../core/client-address.ts'
import type { EdgeContext, EdgeFeature, Env, Exchange } from '../../../core/feature.ts'
import { logFailure } from '../../../core/metrics/log.ts'
import {
  getRefusedUpgradeCode,
  Misconfigured,
  type RequestRefusal,
  refuse,
} from '../../../core/refusal.ts'
import { getCfProperties } from '../../../routing/region.ts'
import { raiseAlert, reportPeriodMs } from '../../monitoring/index.ts'

export const protection: EdgeFeature = {
  name: 'protection',
  settings: PROTECTION_SETTINGS,
  filter(c) {
    // The health route is exempt, because uptime monitors can be anywhere.
    if (c.req.path === '/health') {
      return undefined
    }

    return refuseAddress(c) ?? refuseAttack(c)
  },
  onResponse: countRequest,
  minProofOfWorkBits,
  admitNewPeer,
}

function refuseAddress(c: EdgeContext): Response | undefined {
  const { ADDRESSES } = protectionSettings(c.env)
  const address = c.req.header('CF-Connecting-IP')?.trim()
  if (isAddressAllowed(ADDRESSES, address)) {
    return undefined
  }

  return refuse(
    c,
    403,
    'address-denied',
    `this edge does not serve your address (${address ?? 'unknown'})`,
  )
}

type RawProtectionSettings = RawValuesOf<typeof PROTECTION_SETTINGS>

const read = memoized(
  ['CONNECTIONS_MAX', 'ADDRESSES', 'ATTACK_SENSITIVITY'],
  (raw: RawProtectionSettings) => readSettings(PROTECTION_SETTINGS, raw),
)

/** Throws RangeError if a setting is invalid. */
const protectionSettings = (env: Env) => read(env as RawProtectionSettings)

// ---- the cap on connections ---------------------------------------------------------------------

// A full network issues no new passes, but peers that already have one can still connect. Rooms
// report their connections to the metrics service, and each isolate caches the total.

/** An alert is raised when connections reach this share of the cap. */
const CAP_ALERT_SHARE = 0.8
/** How long the alert stays active after the connection count was last above its threshold. */
const CAP_ALERT_MS = 900_000
/**
 * While the metrics service is unreachable, an isolate relies on a cached count up to this age.
 * Once the count is older, the isolate stops issuing new passes.
 */
const COUNT_AGE_MS_MAX = 60_000
const COUNT_TIMEOUT_MS = 2_000
/**
 * Maximum number of networks whose connection counts an isolate caches. The oldest entry is evicted
 * first.
 */
const CACHED_COUNTS_MAX = 1_024

interface ConnectionCount {
  readonly connections: number
  readonly atMs: number
  /** When we last asked for a new count, whether or not it arrived. */
  requestedAtMs: number
}

/** Cached connection counts by network, oldest first. Shared by all requests of this isolate. */
const cachedCounts = new BoundedMap<string, ConnectionCount>(CACHED_COUNTS_MAX)
/**
 * The requests that we refused. They are not the fault of their senders, so attack detection
 * ignores them.
 */
const requestsOverCap = new WeakSet<Request>()

const wasOverCap = (request: Request) => requestsOverCap.has(request)

/** Resolves to a refusal if the network is full, or if its connections cannot be counted. */
async function admitNewPeer(c: EdgeContext): Promise<RequestRefusal | undefined> {
  const cap = protectionSettings(c.env).CONNECTIONS_MAX
  const isUnlimited = cap === 0
  if (isUnlimited) {
    return undefined
  }

  if (reportPeriodMs(c.env) === 0) {
    throw new Misconfigured(
      'CONNECTIONS_MAX counts the reports of rooms, so REPORT_EVERY_MS must not be 0',
    )
  }

  const connections = await countConnections(c, cap)
  if (connections !== undefined && connections < cap) {
    return undefined
  }

  requestsOverCap.add(c.req.raw)
  const problem = connections === undefined ? 'cannot count its connections' : 'is full'
  return {
    status: 429,
    code: 'edge-busy',
    message: `this network ${problem}; try again later`,
    retryAfterMs: RECOUNT_EVERY_MS,
  }
}

/** Returns undefined if the metrics service has not answered recently. */
async function countConnections(c: EdgeContext, cap: number): Promise<number | undefined> {
  const network = c.get('network')
  const cached = cachedCounts.get(network)
  const isUsable = cached !== undefined && Date.now() - cached.atMs < COUNT_AGE_MS_MAX

  if (isUsable) {
    if (Date.now() - cached.requestedAtMs < RECOUNT_EVERY_MS) {
      return cached.connections
    }

    // Other requests keep using the cached count while this one refreshes it.
    cached.requestedAtMs = Date.now()
  }

  const fetchCount = async () => metricsService(c.env).countRoomMembers(network)
  const connections = await withDeadline(fetchCount(), COUNT_TIMEOUT_MS).catch(
    logFailure('counting connections'),
  )
  if (connections === undefined) {
    return isUsable ? cached.connections : undefined
  }

  cachedCounts.set(network, { connections, atMs: Date.now(), requestedAtMs: Date.now() })

  alertIfNearlyFull(c, connections, cap)
  return connections
}

function alertIfNearlyFull(c: EdgeContext, connections: number, cap: number): void {
  if (connections < cap * CAP_ALERT_SHARE) {
    return
  }

  const network = c.get('network')
  const text = `The network \`${network}\` has ${connections} of ${cap} connections. At the cap, new users are refused. Raise CONNECTIONS_MAX.`
  raiseAlert(
    { env: c.env, context: c.executionCtx },
    { name: 'cap', subject: network, text, forMs: CAP_ALERT_MS },
  )
}

// ---- detection ----------------------------------------------------------------------------------

// `countRequest` shows every response to the attack detector. `minProofOfWorkBits` and
// `refuseAttack` apply what it has found to later requests.

/**
 * The attack threshold for each sensitivity, as a number of requests with the same pattern within
 * one window.
 */
const ATTACK_REQUESTS = {
  high: 100,
  medium: 500,
  low: 2_000,
} as const
/**
 * When refused requests reach this multiple of the attack threshold, an alert is raised even if
 * they have no common pattern.
 */
const FLOOD_FACTOR = 4

const USER_AGENT_LENGTH_MAX = 160
/**
 * Captures the fixed prefix of a URL's path, without any names or ids, such as `/v1/rooms` in
 * `https://edge.example/v1/rooms/lobby`. The digit 1 is allowed for `/routing/v1`.
 */
const ROUTE_PREFIX = /^\w+:\/\/[^/]+(\/(?:v1|network|routing|compat)\/[a-z][a-z1-]{0,15}|\/parties)/
/** Socket refusal codes that indicate a fault of the edge rather than of the client. */
const EDGE_FAULTS = ['internal', 'misconfigured', 'edge-busy']

/** Shared by all requests of this isolate. */
const detector = new AttackDetector()
/** A second detector that counts all requests together, under `ANY_PATTERN`. */
const floodDetector = new AttackDetector()
const ANY_PATTERN = { client: '', route: '' }

/** Counts a finished request, and raises an alert if it is part of an attack or a flood. */
function countRequest(exchange: Exchange): void {
  const { request, response, env } = exchange
  const threshold = attackThreshold(request, env)
  if (threshold === undefined) {
    return
  }

  // A 404 is the normal response for a missing record, so it counts neither for nor against an
  // attack.
  if (response.status === 404) {
    return
  }

  // Only refusals that are the caller's fault count. Reaching the network's cap on connections
  // also gets a 429, but is not the caller's fault.
  const isRefused = isCallersFault(response) && !wasOverCap(request)
  const nowMs = Date.now()

  // A single customer may control a whole IPv6 /48, so such a range counts as one source.
  const { range: source } = splitSubnet(addressToLimit(request, env) ?? '')

  const counted = { pattern: requestPattern(request), isRefused, source }
  const attack = detector.count(counted, threshold, nowMs)

  const floodThreshold = FLOOD_FACTOR * threshold
  const flood = floodDetector.count({ ...counted, pattern: ANY_PATTERN }, floodThreshold, nowMs)

  // The requests of an attack also count towards a flood. To avoid two alerts for one cause, we
  // report a flood only if no attack has been seen recently.
  if (attack !== undefined) {
    attackSeenAtMs = nowMs
    alertUnlessRecent(exchange, `${attack.route} ${attack.client}`, describeAttack(attack))
  } else if (flood !== undefined && nowMs - attackSeenAtMs >= ALERT_REPEAT_MS) {
    alertUnlessRecent(exchange, FLOOD_SUBJECT, FLOOD_TEXT)
  }
}

/**
 * Returns the attack threshold for a request, or undefined if detection is off. Local requests,
 * which are not rate limited, never count as an attack.
 */
function attackThreshold(request: Request, env: Env): number | undefined {
  try {
    const isLimited = addressToLimit(request, env) !== undefined
    const sensitivity = isLimited ? protectionSettings(env).ATTACK_SENSITIVITY : 'off'
    return sensitivity === 'off' ? undefined : ATTACK_REQUESTS[sensitivity]
  } catch (error) {
    if (error instanceof RangeError) {
      return undefined // A setting is invalid, and the error response names it.
    }

    throw error
  }
}

function isCallersFault(response: Response): boolean {
  const code = getRefusedUpgradeCode(response)
  if (code !== undefined) {
    return !EDGE_FAULTS.includes(code)
  }

  return response.status >= 400 && response.status < 500
}

function requestPattern(request: Request): Pattern {
  return {
    client: clientFingerprint(request),
    route: ROUTE_PREFIX.exec(request.url)?.[1] ?? 'other paths',
  }
}

function clientFingerprint(request: Request): string {
  const { country = '?', asn = '?', tlsCipher = '?', httpProtocol = '?' } = getCfProperties(request)
  const agent = request.headers.get('User-Agent')?.slice(0, USER_AGENT_LENGTH_MAX) ?? '?'
  return `country ${country}, ASN ${asn}, cipher ${tlsCipher}, ${httpProtocol}, agent ${agent}`
}

// ---- penalties ----------------------------------------------------------------------------------

/** A rate limit that allows `count` requests in each period. */
const ratePer = (count: number, periodMs: number) => ({
  perSecond: (count * 1_000) / periodMs,
  burst: count,
})

/**
 * Honest users may share an attack's pattern, so during a block each address can still make eight
 * requests, which is enough for two page loads.
 */
const BLOCKED_ADDRESS_RATE = ratePer(8, ATTACK_BLOCK_MS)
/** Maximum retry delay that is sent to a blocked caller. */
const BLOCKED_RETRY_MS = 30_000

/** The requests that each address may still make while its pattern is blocked. */
const blockedAddressLimits = new BucketTable(RATE_BUCKETS_MAX)

/**
 * Returns the minimum difficulty of the caller's proof of work. It is the maximum if the caller's
 * fingerprint matches an ongoing attack, and 0 otherwise.
 */
function minProofOfWorkBits(c: EdgeContext): number {
  const isAttacker =
    detector.hasPenalties && detector.isAttacker(clientFingerprint(c.req.raw), Date.now())
  return isAttacker ? PROOF_OF_WORK_BITS_MAX : 0
}

/**
 * Refuses a request whose pattern is blocked. For other requests, it returns synchronously.
 */
function refuseAttack(c: EdgeContext): undefined | Promise<Response | undefined> {
  if (!detector.hasPenalties) {
    return undefined
  }

  const blockedMs = detector.blockedForMs(requestPattern(c.req.raw), Date.now())
  const isBlocked = blockedMs !== 0

  return isBlocked ? refuseUnlessExempt(c, Math.min(blockedMs, BLOCKED_RETRY_MS)) : undefined
}

/** Exempts peers with a pass, administrators, and a few requests from each address. */
async function refuseUnlessExempt(
  c: EdgeContext,
  retryAfterMs: number,
): Promise<Response | undefined> {
  const { raw, method, path } = c.req

  // CORS preflights carry no pass, and neither do the requests of a tunnel. We let both through. A
  // socket inside a tunnel is checked as a separate request.
  if (method === 'OPTIONS' || path.startsWith('/v1/tunnels')) {
    return undefined
  }

  if ((await findPassHolder(raw, c.env)) !== undefined) {
    return undefined
  }

  const token = readBearer(raw)
  if (token !== undefined && (await isAdminToken(c, token))) {
    return undefined
  }

  const address = addressToLimit(raw, c.env) ?? ''
  if (blockedAddressLimits.take(address, BLOCKED_ADDRESS_RATE, Date.now()).ok) {
    return undefined
  }

  const message = 'requests like this one are part of an attack; send a pass, or try again later'
  return refuse(c, 429, 'rate-limited', message, { retryAfterMs })
}

// ---- alerts -------------------------------------------------------------------------------------

/** How often an isolate repeats the alert for an ongoing attack. */
const ALERT_REPEAT_MS = 30_000
/** How long an alert stays active after it was last raised. */
const ALERT_ACTIVE_MS = 120_000
const ALERT_RATE = ratePer(1, ALERT_REPEAT_MS)
/** A flood has no pattern that could serve as its alert's subject. */
const FLOOD_SUBJECT = ''
const FLOOD_TEXT =
  'A flood with no common pattern is under way, so only the rate limits can stop it. The Operations page shows the refusals and their regions.'
const PENALTY_TEXTS = {
  none: 'So far it comes from few addresses, and their rate limits stop it.',
  'proof-of-work': 'It must solve the hardest proofs of work. Peers with a pass are exempt.',
  block: 'It is blocked for 10 minutes. Peers with a pass are exempt.',
}

/** Limits how often each alert is repeated. */
const alertLimits = new BucketTable(PATTERNS_MAX)
/** When this isolate last counted a request that was part of an attack. */
let attackSeenAtMs = Number.NEGATIVE_INFINITY

function alertUnlessRecent(exchange: Exchange, subject: string, text: string): void {
  if (alertLimits.take(subject, ALERT_RATE, Date.now()).ok) {
    raiseAlert(exchange, { name: 'attack', subject, text, forMs: ALERT_ACTIVE_MS })
  }
}

/**
 * The attacker controls the user agent, so we strip markup and mentions from it and format it as
 * code for chat webhooks.
 */
function describeAttack({ route, client, penalty }: Attack): string {
  const safeFingerprint = client.replace(/[^\w .,;()/?-]/g, '?')
  return `An attack on ${route} comes from \`${safeFingerprint}\`. ${PENALTY_TEXTS[penalty]}`
}
