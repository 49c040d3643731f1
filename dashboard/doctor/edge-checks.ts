// The doctor's checks of the edge: its answer, its clock, a WebSocket with a message, and a pass.

import type { Edge } from '../../client/core/edge/edge.ts'
import type { Identity } from '../../client/core/identity/identity.ts'
import { readChallenge } from '../../protocol/core/admission/challenge.ts'
import { PROOF_OF_WORK_PUZZLES } from '../../protocol/core/admission/limits.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { type IceServer, parseIceServers } from '../../protocol/core/edge/bootstrap.ts'
import { joinSubprotocols } from '../../protocol/core/room/upgrade-headers.ts'
import {
  CLOSE_CODE_BASE,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  SUBPROTOCOL,
  WIRE_VERSION,
} from '../../protocol/core/wire/frame-registry.ts'
import { isRecord, textOr } from '../edge/json.ts'
import { type Answer, requestJson } from '../edge/request.ts'
import { duration, milliseconds } from '../format.ts'
import type { Finding } from './finding.ts'

const SOCKET_MS = 8_000
/** A small clock error shows in displayed times. A large one makes peers refuse our records. */
const CLOCK_WARN_MS = 60_000
const CLOCK_BAD_MS = 600_000
const PROOF_OF_WORK_WARN_MS = 8_000

export interface EdgeAnswer {
  readonly version: string
  readonly challenge: string
  readonly iceServers: readonly IceServer[]
  readonly turn: boolean
  readonly roundTripMs: number
  /** How far our clock is ahead of the edge's. Undefined if the edge sent no time. */
  readonly aheadMs: number | undefined
}

export async function askEdge(network: string): Promise<Answer<EdgeAnswer>> {
  const startedAtMs = performance.now()
  return requestJson(`v1/bootstrap?network=${encodeURIComponent(network)}`, (body) => {
    const roundTripMs = performance.now() - startedAtMs
    if (!isRecord(body.version)) return undefined
    const challenge = textOr(body.challenge, '')
    const read = readChallenge(fromBase64url(challenge) ?? new Uint8Array())
    return {
      version: textOr(body.version.software, 'unknown'),
      challenge,
      iceServers: parseIceServers(body.iceServers) ?? [],
      turn: body.turn === true,
      roundTripMs,
      aheadMs: read && Date.now() - roundTripMs / 2 - read.timeMs,
    }
  })
}

export function edgeFinding(answer: Answer<EdgeAnswer>): Finding {
  const [id, title] = ['edge', 'Edge'] as const
  if ('value' in answer)
    return { id, title, state: 'ok', what: `Answers in ${milliseconds(answer.value.roundTripMs)} ms.` }
  const { code, words } = answer.failure
  if (code !== 'no-answer') {
    const advice = 'The problem is not in this browser. If it lasts, tell the operator of the edge.'
    return { id, title, state: 'bad', what: words, advice }
  }
  const what = navigator.onLine ? 'Does not answer.' : 'Does not answer. The browser is offline.'
  return { id, title, state: 'bad', what, advice: 'Check whether other pages load, and try again.' }
}

export function clockFinding(aheadMs: number | undefined): Finding {
  const [id, title] = ['clock', 'Clock'] as const
  if (aheadMs === undefined)
    return { id, title, state: 'warn', what: 'Cannot be checked, because the edge did not send its time.' }
  const off = Math.abs(aheadMs)
  if (off < CLOCK_WARN_MS) return { id, title, state: 'ok', what: 'Agrees with the edge’s.' }
  const what = `Is ${duration(off)} ${aheadMs > 0 ? 'ahead of' : 'behind'} the edge’s.`
  const advice = 'Let the device set its clock by itself.'
  if (off < CLOCK_BAD_MS) return { id, title, state: 'warn', what, advice }
  const meaning = 'Links work, but the DHT refuses records from this browser.'
  return { id, title, state: 'bad', what: `${what} ${meaning}`, advice }
}

interface SocketTimes {
  readonly openMs: number
  /** Undefined if the edge refused the socket. */
  readonly roundTripMs?: number
}

/** Opens a socket to a room of our own. A closed edge refuses it, but a refusal on the socket also shows that WebSockets work. */
export async function socketFinding(network: string, identity: Identity, pass = ''): Promise<Finding> {
  const path = `v1/rooms/doctor-${identity.id}?network=${encodeURIComponent(network)}`
  const empty = new Uint8Array()
  const { bytes: peer, sessionSecret: session } = identity
  const join = { kind: 'join', version: WIRE_VERSION, peer, session, hello: empty, metadata: empty } as const
  const subprotocols = pass === '' ? [SUBPROTOCOL] : joinSubprotocols(join, pass)
  const carried = await pingThrough(path, subprotocols)
  const title = 'WebSocket'
  if (carried === undefined && (await hasTunnel(path, subprotocols)))
    return {
      id: 'socket',
      title,
      state: 'warn',
      what: 'Does not open. Rooms, mail and the relay use HTTP instead, which is slower.',
      advice: 'A proxy or firewall blocks WebSockets. Its administrator can allow them for this address.',
    }
  if (carried === undefined)
    return {
      id: 'socket',
      title,
      state: 'bad',
      what: 'Does not open, or transfers no data. Sockets over HTTP fail too, so rooms and mail do not work.',
      advice: 'A proxy or firewall may block WebSockets. Try without VPN, or in another network.',
    }
  const { openMs, roundTripMs } = carried
  const roundTrip = roundTripMs === undefined ? '' : `; a round trip takes ${milliseconds(roundTripMs)} ms`
  const what = `Opens in ${milliseconds(openMs)} ms${roundTrip}.`
  return { id: 'socket', title, state: 'ok', what }
}

/** Resolves to true if the first event arrives while the tunnel is open. Some proxies wait for the end of an answer. */
async function hasTunnel(path: string, subprotocols: string[]): Promise<boolean> {
  const body = JSON.stringify({ path, subprotocols })
  try {
    const response = await fetch('v1/tunnels', {
      method: 'POST',
      body,
      signal: AbortSignal.timeout(SOCKET_MS),
    })
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader()
    const first = await reader?.read()
    await reader?.cancel()
    return first?.value?.startsWith('data: ') === true
  } catch {
    return false
  }
}

function pingThrough(path: string, subprotocols: string[]): Promise<SocketTimes | undefined> {
  const url = new URL(path, location.href)
  url.protocol = url.protocol === 'https:' ? 'wss:' : 'ws:'
  return new Promise((resolve) => {
    let socket: WebSocket
    try {
      socket = new WebSocket(url, subprotocols)
    } catch {
      return resolve(undefined)
    }
    const startedAtMs = performance.now()
    let openMs = 0
    let pingedAtMs = 0
    let pongs = 0
    const end = (carried?: SocketTimes) => {
      clearTimeout(timer)
      resolve(carried)
      socket.close()
    }
    const timer = setTimeout(end, SOCKET_MS)
    const ping = () => {
      pingedAtMs = performance.now()
      socket.send(KEEP_ALIVE_PING)
    }
    socket.onopen = () => {
      openMs = performance.now() - startedAtMs
      ping()
    }
    socket.onmessage = ({ data }) => {
      if (data !== KEEP_ALIVE_PONG) return
      // The first ping may wait for the object to start.
      if (++pongs < 2) ping()
      else end({ openMs, roundTripMs: performance.now() - pingedAtMs })
    }
    socket.onclose = ({ code }) => end(code >= CLOSE_CODE_BASE ? { openMs } : undefined)
  })
}

/** Resolves to the finding, and to the pass if the edge gave one. */
export async function passFinding(
  edge: Edge,
  challenge: string,
): Promise<{ readonly finding: Finding; readonly pass: string | undefined }> {
  const [id, title] = ['pass', 'Access'] as const
  edge.answer(challenge)
  const startedAtMs = performance.now()
  try {
    const pass = await edge.pass()
    const ms = performance.now() - startedAtMs
    const bits = readChallenge(fromBase64url(challenge) ?? new Uint8Array())?.bits ?? 0
    const perSecond = (PROOF_OF_WORK_PUZZLES * 2 ** bits) / (ms / 1_000)
    const speed = bits < 10 ? '' : `, about ${Math.round(perSecond / 1_000)} thousand hashes a second`
    const what = `The edge gave access after ${milliseconds(ms)} ms${speed}.`
    if (ms < PROOF_OF_WORK_WARN_MS) return { finding: { id, title, state: 'ok', what }, pass }
    const advice =
      'Slow devices need longer, and so do all devices while the edge is busy. It happens at most once an hour.'
    return { finding: { id, title, state: 'warn', what, advice }, pass }
  } catch (problem) {
    const why = problem instanceof Error ? problem.message : String(problem)
    const what = `The edge refuses access, so this browser cannot join rooms: ${why}.`
    const advice = 'Try again. If the problem lasts, tell the operator of the edge.'
    return { finding: { id, title, state: 'bad', what, advice }, pass: undefined }
  }
}
