// Finds out why a socket failed. The URL may not belong to a Waypost edge, or the network may block
// WebSockets.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { orAborted, withDeadline } from '../../../protocol/core/base/promises.ts'
import type { Edge } from './edge.ts'
import { untilClosed } from './edge-info.ts'

/**
 * Timeout for the first message on a probe socket. It allows for a slow handshake on a mobile
 * network.
 */
const SOCKET_PROBE_MS = 3_000

/**
 * Probes an edge after a socket has failed. If the server cannot serve this client at all, the
 * refusal is recorded. The probe also switches the HTTP tunnel on or off as needed. `isSilent`
 * means that the edge gave no reason for the failure.
 */
export async function diagnose(edge: Edge, wasAccepted: boolean, isSilent: boolean): Promise<void> {
  if (!wasAccepted && !edge.isKnown)
    await edge.fetchInfo().catch((problem: unknown) => noteRefusal(edge, problem))
  // When a tunnel breaks, the device may have moved to a network in which WebSockets work.
  const mayNeedSwitch = edge.tunnel === undefined ? isSilent && !wasAccepted : wasAccepted
  if (!mayNeedSwitch || !(await answersHttp(edge))) return
  if (await answersWebSocket(edge)) edge.tunnel = undefined
  // HTTP is tested both before and after the WebSocket, so that a restarting edge is not mistaken
  // for a blocking proxy.
  else if (edge.tunnel === undefined && (await answersHttp(edge))) {
    const { TunnelSocket } = await import('./tunnel-socket.ts')
    edge.tunnel = (url, subprotocols) => new TunnelSocket(edge, url, subprotocols)
  }
}

function noteRefusal(edge: Edge, problem: unknown): void {
  if (problem instanceof WaypostError && !['edge-unreachable', 'quota'].includes(problem.code))
    edge.refuse(problem)
}

function answersHttp(edge: Edge): Promise<boolean> {
  return edge.refreshInfo(AbortSignal.timeout(SOCKET_PROBE_MS)).then(
    () => true,
    () => false, // `edge.problem` has the cause.
  )
}

/**
 * Tests whether WebSockets get through, by opening one without a pass. The Worker refuses such a
 * socket without calling a Durable Object.
 */
async function answersWebSocket(edge: Edge): Promise<boolean> {
  const url = edge.address('v1/rooms/probe')
  url.protocol = url.protocol.replace('http', 'ws')
  const { promise, resolve } = Promise.withResolvers<boolean>()
  try {
    const socket = edge.openWebSocket(url)
    socket.onmessage = () => resolve(true)
    socket.onclose = () => resolve(false)
    return await withDeadline(orAborted(promise, untilClosed(edge)), SOCKET_PROBE_MS).finally(() =>
      edge.closeSocket(socket),
    )
  } catch {
    // The probe timed out, the client has closed, or the page's content security policy forbids
    // WebSockets.
    return false
  }
}
