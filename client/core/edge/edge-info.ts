// Reads what an edge says about itself: its description from GET /v1/bootstrap, and the other
// edges that it lists.

import { challengeFromText } from '../../../protocol/core/admission/challenge.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import {
  type AttemptInfo,
  type IceServer,
  type PathInfo,
  parseAttemptInfo,
  parseIceServers,
  parsePathInfo,
} from '../../../protocol/core/edge/bootstrap.ts'
import {
  foreignAnswerError,
  isTemporaryStatus,
  parseEdgeError,
  parseJsonBody,
  responseError,
} from '../../../protocol/core/edge/error-response.ts'
import { REGION_LENGTH_MAX } from '../../../protocol/core/edge/regions.ts'
import {
  DISCOVERED_EDGES_MAX,
  EDGE_URL_LENGTH_MAX,
} from '../../../protocol/core/failover/limits.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { memoryStorage } from '../identity/memory-storage.ts'
import { type EdgeAddress, noAnswerError } from './edge-address.ts'

export interface EdgeInfo {
  /** True if the application decides whom the edge admits. Such an edge is also called *closed*. */
  readonly checksAccess: boolean
  readonly iceServers: readonly IceServer[]
  /** True if GET /v1/turn provides additional ICE servers with credentials. */
  readonly turn: boolean
  /** The price of TURN, the most that we should pay for a path, and a hash of our IP address. */
  readonly paths: PathInfo
  /** What the client needs to report direct connection attempts, and to skip hopeless ones. */
  readonly attempts: AttemptInfo | undefined
  /** The interval at which the edge expects link reports, or 0 if reporting is disabled. */
  readonly reportEveryMs: number
  /** The fraction of messages in rooms for which the edge wants trace spans. */
  readonly traceSample?: number
  /** This client's region, as detected by the edge. Empty if unknown. */
  readonly region: string
  /** The URLs of other edges, in order of preference. */
  readonly others: readonly string[]
  /** The edge's time when it responded, accurate to one second. */
  readonly dateMs?: number | undefined
}

/**
 * Reads the edge's description, and stores the fallback edges listed in it. Rejects with
 * `edge-unreachable` or `quota` if the failure is temporary, and with `not-allowed` or
 * `version-mismatch` if a retry would not help.
 */
export async function readEdgeInfo(
  edge: EdgeAddress,
  answer: Promise<Response>,
): Promise<EdgeInfo> {
  const { url } = edge
  const { network, failures } = edge.client
  let response: Response
  let text: string

  try {
    response = await answer
    text = await response.text()
  } catch (cause) {
    throw noAnswerError(url, cause)
  }

  // We report a failed response as the edge's error only if it has Waypost's error body or is
  // temporary. Any other one comes from a different server, which `parseInfo` reports below.
  const body = parseJsonBody(text)
  const isEdgeError = parseEdgeError(body).message !== undefined
  if (!response.ok && (isEdgeError || isTemporaryStatus(response.status))) {
    throw responseError(url, response.status, text)
  }

  const info = parseInfo(body, url)

  // A client without a persistent identity has no storage yet.
  edge.client.storage ??= memoryStorage()

  // If this edge goes down, failover needs its list of other edges and can no longer ask for it. So
  // we store the list now.
  if (info.others.length > 0) {
    const list = utf8(JSON.stringify(info.others))
    const changes = new Map([[otherEdgesKey(url, network), list]])
    await edge.client.storage.commit(changes).catch(failures.reporter('storing the list of edges'))
  }

  return info
}

/** Returns the other edges that this edge listed in its last response. */
export async function readOtherEdges(
  url: URL,
  { network, storage, failures }: EdgeAddress['client'],
): Promise<readonly string[]> {
  const bytes = await storage
    ?.get(otherEdgesKey(url, network))
    .catch(failures.reporter('reading the list of edges'))
  return parseOtherEdges(parseJsonBody(new TextDecoder().decode(bytes)), url)
}

/**
 * Normalizes an edge's URL to its origin and a slash. Returns undefined if the text is not an HTTP
 * or HTTPS URL, or if it uses plain HTTP and `isSecure` is true.
 */
export function edgeUrl(text: unknown, isSecure: boolean): string | undefined {
  if (typeof text !== 'string' || text.length > EDGE_URL_LENGTH_MAX || !URL.canParse(text)) {
    return undefined
  }

  const { protocol, origin } = new URL(text)
  const isAllowed = protocol === 'https:' || (protocol === 'http:' && !isSecure)
  return isAllowed ? `${origin}/` : undefined
}

const otherEdgesKey = (url: URL, network: string) => `other edges ${url.href} ${network}`

/** Throws if the body is not the description of an edge that speaks our protocol version. */
function parseInfo(body: unknown, url: URL): EdgeInfo {
  const {
    version,
    iceServers,
    turn,
    reportEveryMs,
    traceSample,
    region,
    relays,
    access,
    paths,
    attempts,
  } = (body ?? {}) as Record<string, unknown>

  const { wire } = (version ?? {}) as { wire?: unknown }
  const servers = parseIceServers(iceServers)
  if (typeof wire !== 'number' || servers === undefined) {
    throw foreignAnswerError(url)
  }

  if (wire !== WIRE_VERSION) {
    throw new WaypostError(
      'version-mismatch',
      `${url.origin} speaks version ${wire} of the protocol, and this client version ${WIRE_VERSION}`,
    )
  }

  return {
    checksAccess: access === 'token' || access === 'hook',
    iceServers: servers,
    turn: turn === true,
    paths: parsePathInfo(paths),
    attempts: parseAttemptInfo(attempts),
    reportEveryMs: Number(reportEveryMs) || 0,
    traceSample: Number(traceSample) || 0,
    region: isRegion(region) ? region : '',
    others: parseOtherEdges(relays, url), // The response calls other edges `relays`.
    dateMs: parseEdgeTime(body as { challenge?: unknown }),
  }
}

/**
 * Reads the edge's time from the challenge in its description. A challenge is what a client signs
 * to be admitted, and the edge timestamps a new one for every response.
 */
function parseEdgeTime({ challenge }: { challenge?: unknown }): number | undefined {
  return typeof challenge === 'string' ? challengeFromText(challenge)?.timeMs : undefined
}

function isRegion(region: unknown): region is string {
  return (
    typeof region === 'string' && region.length <= REGION_LENGTH_MAX && /^[A-Za-z]*$/.test(region)
  )
}

/** Skips entries that are not the URL of another edge. */
function parseOtherEdges(list: unknown, ownUrl: URL): string[] {
  const entries: unknown[] = Array.isArray(list) ? list : []
  const isSecure = ownUrl.protocol === 'https:'
  const others = new Set<string>()

  for (const entry of entries) {
    const text = typeof entry === 'string' ? entry : (entry as { url?: unknown } | null)?.url
    const url = edgeUrl(text, isSecure)
    if (url !== undefined && url !== `${ownUrl.origin}/`) {
      others.add(url)
    }
  }

  return [...others].slice(0, DISCOVERED_EDGES_MAX)
}

/**
 * Returns false if the client may contact only edges that the application configured. This matters
 * because an edge sees the client's IP address and its token.
 *
 * `directDisabledReason` is the reason why the client makes no direct connections, if it has one. `tokens` is
 * set if the client sends access tokens.
 */
export function mayUseDiscoveredEdges(client: {
  readonly directDisabledReason?: string | undefined
  readonly tokens?: unknown
}): boolean {
  const hidesAddress = client.directDisabledReason === 'relay-only'
  return !hidesAddress && client.tokens === undefined
}
