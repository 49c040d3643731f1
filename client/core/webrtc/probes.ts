// Measures STUN and TURN servers. Each probe is a connection without a peer, which only gathers candidates.

import type { IceServer } from '../../../protocol/core/edge/bootstrap.ts'
import { PROBE_TIMEOUT_MS } from '../../../protocol/core/webrtc/paths/limits.ts'
import type { Candidate, Gathered } from '../../../protocol/core/webrtc/paths/nat.ts'

/** Returns the servers that answer STUN over UDP, including TURN servers. */
export function stunUrls(servers: readonly IceServer[]): string[] {
  const found = new Set<string>()
  for (const url of servers.flatMap(({ urls }) => urls)) {
    const [, scheme, place, transport] = /^(stun|turn):([^?]+)(?:\?transport=(\w+))?$/.exec(url) ?? []
    if (scheme !== undefined && place !== undefined && transport !== 'tcp')
      found.add(`stun:${/:\d+$/.test(place) ? place : `${place}:3478`}`)
  }
  return [...found]
}

/** Asks STUN servers for our addresses. Rejects if the browser cannot create a connection. */
export async function gather(servers: readonly IceServer[]): Promise<Gathered> {
  // Many servers slow the browser down, and two are enough.
  const urls = stunUrls(servers).slice(0, 3)
  const candidates: Candidate[] = []
  let errors = 0
  const finished =
    urls.length > 0 &&
    (await probe({ iceServers: [{ urls }] }, (pc, done) => {
      pc.onicecandidateerror = () => errors++
      pc.onicecandidate = ({ candidate }) => {
        if (candidate === null) return done()
        const { type, address, port, foundation } = candidate
        if (type && address && port) candidates.push({ type, address, port, foundation: foundation ?? '' })
      }
    })) !== undefined
  return { candidates, finished, errors, servers: urls.length }
}

/** Resolves to the time that the server needs to allocate a port: two round trips over UDP. Undefined if it does not. */
export function timeTurnServer(server: IceServer): Promise<number | undefined> {
  return probe({ iceServers: [server as RTCIceServer], iceTransportPolicy: 'relay' }, (pc, done) => {
    pc.onicecandidate = ({ candidate }) => candidate?.type === 'relay' && done()
  }).catch(() => undefined)
}

/** Resolves to the time until `watch` calls `done`, or to undefined after the timeout. */
async function probe(
  configuration: RTCConfiguration,
  watch: (pc: RTCPeerConnection, done: () => void) => void,
): Promise<number | undefined> {
  const pc = new RTCPeerConnection(configuration)
  const { promise, resolve } = Promise.withResolvers<number | undefined>()
  let timer: ReturnType<typeof setTimeout> | undefined
  try {
    watch(pc, () => resolve(performance.now()))
    pc.createDataChannel('probe')
    await pc.setLocalDescription()
    const startedAtMs = performance.now()
    timer = setTimeout(resolve, PROBE_TIMEOUT_MS, undefined)
    const doneAtMs = await promise
    return doneAtMs && Math.round(doneAtMs - startedAtMs)
  } finally {
    clearTimeout(timer)
    pc.close()
  }
}
