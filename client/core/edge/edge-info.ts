// Finds out about an edge over HTTP: what it says about itself, and why a socket to it has failed.

import { challengeFromText } from '../../../protocol/core/admission/challenge.ts'
import { isTemporaryError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted, withDeadline } from '../../../protocol/core/base/promises.ts'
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
import { JOIN_TIMEOUT_MS } from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { loadCode } from '../base/lazy-code.ts'
import { parseAdvertisedEdges, storeAdvertisedEdges } from './discovered-edges.ts'
import {
  isInsideEdge,
  noAnswerError,
  type RequestTarget,
  signalUntilClosed,
} from './edge-client.ts'
import type { TunnelTransport } from './tunnel.ts'

// ---- the response to GET /v1/bootstrap ----------------------------------------------------------

export interface EdgeInfo {
  /** True for a closed edge. */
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
 * Reads the edge's time from the challenge in its description, which it timestamps anew for every
 * response.
 */
function parseEdgeTime({ challenge }: { challenge?: unknown }): number | undefined {
  return typeof challenge === 'string' ? challengeFromText(challenge)?.timeMs : undefined
}

function isRegion(region: unknown): region is string {
  return (
    typeof region === 'string' && region.length <= REGION_LENGTH_MAX && /^[A-Za-z]*$/.test(region)
  )
}

// ---- diagnosing a socket ------------------------------------------------------------------------
//
// A browser reports no cause for a failed socket. The URL may not belong to a Waypost edge, or the
// network may block WebSockets. `Edges` calls `diagnose` after a failure, and the next connection
// attempt waits for the result.

/** The part of the class `Edge` that a diagnosis uses. */
interface DiagnosedEdge extends RequestTarget {
  /** True if this URL has behaved like a Waypost edge before. */
  readonly isKnown: boolean
  /** Carries the sockets' traffic over HTTP. `diagnose` sets it while WebSockets are blocked. */
  tunnel: TunnelTransport | undefined
  /** Explains the failure of the next socket. */
  infoError: WaypostError | undefined
  /** Requests the edge's description, and keeps any error to explain the socket's failure. */
  refreshInfo(signal: AbortSignal): Promise<unknown>
  /** Like `refreshInfo`, but shares one request among all callers. */
  fetchInfo(): Promise<unknown>
  /** Makes further connection attempts fail with this error. */
  setFatalError(error: WaypostError): void
  socketUrlOf(path: string): URL
  openWebSocket(url: URL): WebSocket
  closeSocket(socket: WebSocket): void
}

type SocketFailure =
  /** The edge has responded without accepting the socket, or we could not get credentials. */
  | 'refused'
  /** Nothing has come from the edge. */
  | 'unanswered'

/** How long the diagnosis waits for each probe. Sockets do not reconnect in the meantime. */
const PROBE_WAIT_MS = 3_000
/** A test WebSocket stays open for longer than we wait for it, because a late answer counts too. */
const SOCKET_PROBE_LIFETIME_MS = JOIN_TIMEOUT_MS
/**
 * How many test WebSockets must fail before we switch to HTTP, because a single one may fail by
 * chance.
 */
const SOCKET_PROBE_COUNT = 2

const loadTunnel = () => loadCode(() => import('./tunnel.ts'))

/**
 * Probes an edge that has not accepted a socket. If the server cannot serve this client, further
 * attempts are stopped. If only WebSockets fail, the client switches to HTTP.
 */
export async function diagnose(edge: DiagnosedEdge, failure: SocketFailure): Promise<void> {
  if (!edge.isKnown) {
    await checkIsCompatibleEdge(edge)
  }

  // A network that blocks WebSockets causes silence, and not a refusal.
  if (failure === 'refused') {
    return
  }

  // We test HTTP even if we use a tunnel already, because a failed request has a better error to
  // show than a failed socket.
  const doesHttpWork = await answersHttp(edge)

  // No proxy can be in the way of a client inside the edge.
  const mayNeedTunnel = doesHttpWork && edge.tunnel === undefined && !isInsideEdge(edge)
  if (mayNeedTunnel && (await blocksWebSockets(edge))) {
    const { TunnelTransport } = await loadTunnel().catch((error) => {
      edge.infoError = error
      throw error
    })

    edge.tunnel = new TunnelTransport(edge, {
      probe: () => answersWebSocket(edge),
      onRestored: () => {
        edge.tunnel = undefined
      },
    })
  }
}

/** Requests the server's description, and stops further attempts if a retry would not help. */
async function checkIsCompatibleEdge(edge: DiagnosedEdge): Promise<void> {
  try {
    await edge.fetchInfo()
  } catch (error) {
    if (!(error instanceof WaypostError)) {
      throw error
    }

    if (!isTemporaryError(error)) {
      edge.setFatalError(error)
    }
  }
}

/**
 * Resolves to true if every test WebSocket fails while HTTP works. We check HTTP after each failed
 * test, so that a restarting edge is not mistaken for a blocking proxy.
 *
 * A test that succeeds after we have stopped waiting for it still counts. Browsers delay new
 * WebSockets after failed ones (RFC 6455, section 7.2.3), and run only one handshake with a host at
 * a time (section 4.1).
 */
async function blocksWebSockets(edge: DiagnosedEdge): Promise<boolean> {
  // Any probe may set this at any time, even while we are waiting for a later one.
  let hasAnswered = false
  const probe = async () => {
    if (await answersWebSocket(edge)) {
      hasAnswered = true
    }
  }

  for (let count = 0; count < SOCKET_PROBE_COUNT; count++) {
    // A timeout is no error here. We move on, and the probe keeps running.
    await withDeadline(probe(), PROBE_WAIT_MS, () => {})

    if (hasAnswered || !(await answersHttp(edge))) {
      return false
    }
  }

  return !hasAnswered
}

function answersHttp(edge: DiagnosedEdge): Promise<boolean> {
  return edge.refreshInfo(AbortSignal.timeout(PROBE_WAIT_MS)).then(
    () => true,
    () => false, // `refreshInfo` has recorded the cause.
  )
}

/**
 * Tests whether WebSockets get through, by opening one without credentials. That is cheap, because
 * the Worker refuses such a socket without calling a Durable Object.
 */
async function answersWebSocket(edge: DiagnosedEdge): Promise<boolean> {
  const { promise: answer, resolve } = Promise.withResolvers<boolean>()
  let socket: WebSocket | undefined

  try {
    socket = edge.openWebSocket(edge.socketUrlOf('v1/rooms/probe'))

    // The edge complains about the missing credentials in a message, so the socket got through.
    socket.onmessage = () => resolve(true)
    socket.onclose = () => resolve(false)

    const answerUnlessClosed = orAborted(answer, signalUntilClosed(edge))
    return await withDeadline(answerUnlessClosed, SOCKET_PROBE_LIFETIME_MS)
  } catch {
    // The probe timed out, the client has closed, or the page's content security policy forbids
    // WebSockets.
    return false
  } finally {
    if (socket !== undefined) {
      edge.closeSocket(socket)
    }
  }
}
