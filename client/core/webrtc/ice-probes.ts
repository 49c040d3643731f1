// Queries STUN and TURN servers from a browser. A page cannot send UDP itself, so each probe
// creates an RTCPeerConnection without a peer, and watches the ICE candidates that it gathers.

import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import { PROBE_TIMEOUT_MS } from '../../../protocol/core/webrtc/paths/limits.ts'
import {
  type Candidate,
  type GatheringResult,
  stunUrls,
} from '../../../protocol/core/webrtc/paths/nat.ts'

/** Queries STUN servers for our addresses. Rejects if the browser cannot create a connection. */
export async function gather(servers: readonly IceServer[]): Promise<GatheringResult> {
  const urls = stunUrls(servers)
  const candidates: Candidate[] = []
  let errors = 0

  const collect = (connection: RTCPeerConnection, done: () => void) => {
    // On a network without IPv6, Chromium 156 reports an IPv6 lookup error for every server,
    // although they all answer over IPv4.
    connection.onicecandidateerror = ({ address }) => {
      if (!address?.includes(':')) {
        errors++
      }
    }

    connection.onicecandidate = ({ candidate }) => {
      if (candidate === null) {
        return done()
      }

      const { type, address, port, foundation } = candidate
      if (type && address && port) {
        candidates.push({ type, address, port, foundation: foundation ?? '' })
      }
    }
  }

  const durationMs = urls.length > 0 ? await probe({ iceServers: [{ urls }] }, collect) : undefined
  return { candidates, finished: durationMs !== undefined, errors, servers: urls.length }
}

/**
 * Measures how long a TURN server takes to allocate a port. Over UDP, an allocation takes two round
 * trips. Resolves to undefined if the allocation fails, and rejects if the browser refuses to try.
 */
export function timeTurnServer(server: IceServer): Promise<number | undefined> {
  const iceServers = [server as RTCIceServer]
  return probe({ iceServers, iceTransportPolicy: 'relay' }, (connection, done) => {
    connection.onicecandidate = ({ candidate }) => {
      if (candidate?.type === 'relay') {
        done()
      }
    }
  })
}

/**
 * Gathers ICE candidates on a connection without a peer. Resolves to the time until `listen` calls
 * `done`, or to undefined after the timeout.
 */
async function probe(
  configuration: RTCConfiguration,
  listen: (connection: RTCPeerConnection, done: () => void) => void,
): Promise<number | undefined> {
  const connection = new RTCPeerConnection(configuration)
  const { promise, resolve } = Promise.withResolvers<number | undefined>()
  let timer: ReturnType<typeof setTimeout> | undefined

  try {
    listen(connection, () => resolve(performance.now()))
    connection.createDataChannel('probe')
    await connection.setLocalDescription()

    const startedAtMs = performance.now()
    timer = setTimeout(resolve, PROBE_TIMEOUT_MS, undefined)

    const doneAtMs = await promise
    return doneAtMs && Math.round(doneAtMs - startedAtMs)
  } finally {
    clearTimeout(timer)
    connection.close()
  }
}
