// Finds out why a socket to the edge has failed, because a browser reports no cause. The URL may
// not belong to a Waypost edge, or the network may block WebSockets. `Edges` calls `diagnose` after
// a failure, and the next connection attempt waits for the result.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted, withDeadline } from '../../../protocol/core/base/promises.ts'
import { JOIN_TIMEOUT_MS } from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import { loadCode } from '../base/lazy-code.ts'
import { type EdgeAddress, untilClosed } from './edge-address.ts'
import type { TunnelTransport } from './tunnel-transport.ts'

/** The part of the class `Edge` that a diagnosis uses. */
interface Edge extends EdgeAddress {
  readonly isKnown: boolean
  /** Carries the sockets' traffic over HTTP. `diagnose` sets it while WebSockets are blocked. */
  tunnel: TunnelTransport | undefined
  fetchInfo(): Promise<unknown>
  refreshInfo(signal: AbortSignal): Promise<unknown>
  setRefusal(error: WaypostError): void
  openWebSocket(url: URL): WebSocket
  closeSocket(socket: WebSocket): void
}

/** How long the diagnosis waits for each probe. Sockets do not reconnect in the meantime. */
const PROBE_TIMEOUT_MS = 3_000
/**
 * How many test WebSockets must fail before we switch to HTTP, because a single one may fail by
 * chance.
 */
const SOCKET_PROBE_COUNT = 2

const loadTunnel = () => loadCode(() => import('./tunnel-transport.ts'))

/**
 * Probes an edge that has not accepted a socket. If the edge refuses this client, the refusal is
 * recorded, and if only WebSockets fail, the client switches to HTTP.
 */
export async function diagnose(edge: Edge, outcome: 'refused' | 'unanswered'): Promise<void> {
  // This server has never answered like an edge, so we request its description (GET /v1/bootstrap)
  // to find out whether it is one.
  if (!edge.isKnown) {
    await edge.fetchInfo().catch((problem: unknown) => recordRefusal(edge, problem))
  }

  // If WebSockets are blocked, they fail without a reason while HTTP keeps working. We test HTTP
  // even if we have already switched to it. If that request fails too, `edge` records its error,
  // which tells the application more than the socket's failure does.
  const hasOnlySocketFailed = outcome === 'unanswered' && (await answersHttp(edge))
  if (!hasOnlySocketFailed) {
    return
  }

  // Only a client that runs in one of the edge's Durable Objects has its own `fetch`, and no proxy
  // can be in its way.
  const mayBeBlocked = edge.tunnel === undefined && edge.client.fetch === undefined
  if (mayBeBlocked && (await blocksWebSockets(edge))) {
    const { TunnelTransport } = await loadTunnel()
    edge.tunnel = new TunnelTransport(edge, {
      probe: () => answersWebSocket(edge),
      onRestored: () => {
        edge.tunnel = undefined
      },
    })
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
async function blocksWebSockets(edge: Edge): Promise<boolean> {
  let hasAnswered = false
  const probe = async () => {
    if (await answersWebSocket(edge)) {
      hasAnswered = true
    }
  }

  for (let count = 0; count < SOCKET_PROBE_COUNT; count++) {
    await withDeadline(probe(), PROBE_TIMEOUT_MS, () => {})
    if (hasAnswered || !(await answersHttp(edge))) {
      return false
    }
  }

  return !hasAnswered
}

/** Stops further sockets to this edge, unless the problem is temporary. */
function recordRefusal(edge: Edge, problem: unknown): void {
  if (problem instanceof WaypostError && !['edge-unreachable', 'quota'].includes(problem.code)) {
    edge.setRefusal(problem)
  }
}

function answersHttp(edge: Edge): Promise<boolean> {
  return edge.refreshInfo(AbortSignal.timeout(PROBE_TIMEOUT_MS)).then(
    () => true,
    () => false, // `refreshInfo` has recorded the cause.
  )
}

/**
 * Tests whether WebSockets get through, by opening one without credentials. That is cheap, because
 * the Worker refuses such a socket without calling a Durable Object.
 */
async function answersWebSocket(edge: Edge): Promise<boolean> {
  const url = edge.address('v1/rooms/probe')
  url.protocol = url.protocol.replace('http', 'ws')

  const { promise, resolve } = Promise.withResolvers<boolean>()
  try {
    const socket = edge.openWebSocket(url)
    // The edge sends its refusal as a message, so any message shows that the socket got through.
    socket.onmessage = () => resolve(true)
    socket.onclose = () => resolve(false)

    return await withDeadline(orAborted(promise, untilClosed(edge)), JOIN_TIMEOUT_MS).finally(() =>
      edge.closeSocket(socket),
    )
  } catch {
    // The probe timed out, the client has closed, or the page's content security policy forbids
    // WebSockets.
    return false
  }
}
