// Reads what an edge says about itself, which is its response to GET /v1/bootstrap.

import { challengeFromText } from '../../../protocol/core/admission/challenge.ts'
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
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { parseAdvertisedEdges, storeAdvertisedEdges } from './discovered-edges.ts'
import { noAnswerError, type RequestTarget } from './plain-request.ts'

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
  /** The URLs of the other edges that this one advertises, in order of preference. */
  readonly advertised: readonly string[]
  /** The edge's time when it responded, accurate to one second. */
  readonly dateMs?: number | undefined
}

/**
 * Reads the edge's description, and stores the edges that it advertises. Rejects with
 * `edge-unreachable` or `quota` if the failure is temporary, and with `not-allowed` or
 * `version-mismatch` if a retry would not help.
 */
export async function readEdgeInfo(
  edge: RequestTarget,
  answer: Promise<Response>,
): Promise<EdgeInfo> {
  const { url } = edge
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
  if (info.advertised.length > 0) {
    await storeAdvertisedEdges(edge, info.advertised)
  }

  return info
}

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
    advertised: parseAdvertisedEdges(relays, url), // On the wire, they are called `relays`.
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
