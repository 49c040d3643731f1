// The doctor's checks of the edge: whether it responds, whether our clocks agree, whether
// WebSockets work, and whether it grants access.

import type { Edge } from '../../client/core/edge/edge.ts'
import type { Identity } from '../../client/core/identity/identity.ts'
import { readChallenge } from '../../protocol/core/admission/challenge.ts'
import { PROOF_OF_WORK_PUZZLES } from '../../protocol/core/admission/limits.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { unlessThrown } from '../../protocol/core/base/unless-thrown.ts'
import type { IceServer } from '../../protocol/core/edge/bootstrap.ts'
import { joinSubprotocols } from '../../protocol/core/room/upgrade-headers.ts'
import {
  CLOSE_CODE_BASE,
  CLOSE_NORMAL,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  SUBPROTOCOL,
  WIRE_VERSION,
} from '../../protocol/core/wire/frame-registry.ts'
import { type Result, requestJson } from '../edge/request.ts'
import { count, duration, latency } from '../format.ts'
import { check, type Finding } from './finding.ts'

const SOCKET_MS = 8_000
/**
 * The doctor warns about a small clock error, which only affects displayed times. A large error
 * counts as a failure, because the DHT would refuse our records.
 */
const CLOCK_WARN_MS = 60_000
const CLOCK_BAD_MS = 600_000
const PROOF_OF_WORK_WARN_MS = 8_000

interface Bootstrap {
  readonly version: { readonly software: string }
  readonly challenge: string
  readonly iceServers: readonly IceServer[]
  readonly turn?: boolean
  readonly access: string
}

export interface EdgeInfo extends Bootstrap {
  readonly roundTripMs: number
  /** How far our clock is ahead of the edge's. Undefined if the edge sent no time. */
  readonly aheadMs: number | undefined
}

const decodeChallenge = (challenge: string) =>
  readChallenge(fromBase64url(challenge) ?? new Uint8Array())

export async function fetchEdgeInfo(network: string): Promise<Result<EdgeInfo>> {
  const startedAtMs = performance.now()
  const result = await requestJson<Bootstrap>('v1/bootstrap', { network })
  if ('failure' in result) {
    return result
  }

  const roundTripMs = performance.now() - startedAtMs
  const challenge = decodeChallenge(result.value.challenge)
  const aheadMs = challenge && Date.now() - roundTripMs / 2 - challenge.timeMs

  return { value: { ...result.value, roundTripMs, aheadMs } }
}

export function edgeFinding(result: Result<EdgeInfo>): Finding {
  const { ok, bad } = check('edge', 'Edge')
  if ('value' in result) {
    return ok(`Responded in ${latency(result.value.roundTripMs)}.`)
  }

  const { code, message } = result.failure
  if (code !== 'no-answer') {
    return bad(
      message,
      'The problem is not in this browser. If it persists, tell the operator of the edge.',
    )
  }

  return bad(
    navigator.onLine ? message : `${message} The browser is offline.`,
    'Check whether other sites load, and try again.',
  )
}

export function clockFinding(aheadMs: number | undefined): Finding {
  const { ok, warn, bad } = check('clock', 'Clock')
  if (aheadMs === undefined) {
    return warn('Cannot be checked, because the edge did not send its time.')
  }

  const skewMs = Math.abs(aheadMs)
  if (skewMs < CLOCK_WARN_MS) {
    return ok('In sync with the edge.')
  }

  const skew = `This device is ${duration(skewMs)} ${aheadMs > 0 ? 'ahead of' : 'behind'} the edge.`
  const advice = 'Turn on automatic date and time in the device’s settings.'
  return skewMs < CLOCK_BAD_MS
    ? warn(skew, advice)
    : bad(`${skew} Links work, but the DHT rejects records from this browser.`, advice)
}

interface SocketTimes {
  readonly openMs: number
  /** Undefined if the edge refused the socket. */
  readonly roundTripMs?: number
}

/**
 * Opens a socket to a room that only we use. An edge that requires tokens will refuse the socket,
 * but even that refusal shows that WebSockets work.
 */
export async function socketFinding(
  network: string,
  identity: Identity,
  pass = '',
): Promise<Finding> {
  const path = `v1/rooms/doctor-${identity.id}?network=${encodeURIComponent(network)}`
  const empty = new Uint8Array()
  const { bytes: peer, sessionSecret: session } = identity
  const join = {
    kind: 'join',
    version: WIRE_VERSION,
    peer,
    session,
    hello: empty,
    metadata: empty,
  } as const

  const subprotocols = pass === '' ? [SUBPROTOCOL] : joinSubprotocols(join, pass)
  const { ok, warn, bad } = check('socket', 'WebSocket')
  const times = await pingThrough(path, subprotocols)
  if (times !== undefined) {
    const roundTrip =
      times.roundTripMs === undefined ? '' : `, with a round trip of ${latency(times.roundTripMs)}`
    return ok(`Opened in ${latency(times.openMs)}${roundTrip}.`)
  }

  if (await hasTunnel(path, subprotocols)) {
    return warn(
      'Blocked. Rooms, mail and the relay use HTTP instead, which is slower.',
      'A proxy or firewall blocks WebSockets. Its administrator can allow them for this address.',
    )
  }

  return bad(
    'Blocked, and the HTTP fallback fails too, so rooms and mail do not work.',
    'A proxy or firewall may be the cause. Try without a VPN, or on another network.',
  )
}

/**
 * Tests the HTTP fallback. The test passes if the first event arrives while the tunnel is still
 * open. That does not happen behind a proxy that buffers responses.
 */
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
    const socket = unlessThrown(() => new WebSocket(url, subprotocols))
    if (socket === undefined) {
      return resolve(undefined)
    }

    const startedAtMs = performance.now()
    let openMs = 0
    let pingedAtMs = 0
    let pongs = 0
    const end = (times?: SocketTimes) => {
      clearTimeout(timer)
      resolve(times)
      socket.close(CLOSE_NORMAL)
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
      if (data !== KEEP_ALIVE_PONG) {
        return
      }

      // Time the second ping, because the first may have waited for the room's object to start.
      if (++pongs < 2) {
        ping()
      } else {
        end({ openMs, roundTripMs: performance.now() - pingedAtMs })
      }
    }

    socket.onclose = ({ code }) => end(code >= CLOSE_CODE_BASE ? { openMs } : undefined)
  })
}

/** Solves the edge's challenge. Resolves to the finding, and to the pass if the edge issued one. */
export async function passFinding(
  edge: Edge,
  challenge: string,
): Promise<{ finding: Finding; pass?: string }> {
  const { ok, warn, bad } = check('pass', 'Admission')
  edge.setChallenge(challenge)

  const startedAtMs = performance.now()
  try {
    const pass = await edge.pass()
    const ms = performance.now() - startedAtMs
    const bits = decodeChallenge(challenge)?.bits ?? 0
    const speed =
      bits < 10
        ? ''
        : `, at about ${count(Math.round((PROOF_OF_WORK_PUZZLES * 2 ** bits) / ms) * 1_000)} hashes per second`
    const what = `Granted after ${latency(ms)}${speed}.`
    const advice =
      'The proof of work takes longer on slow devices, and while the edge is busy. It is needed at most once an hour.'

    return { finding: ms < PROOF_OF_WORK_WARN_MS ? ok(what) : warn(what, advice), pass }
  } catch (error) {
    const what = `Could not get a pass, so this browser cannot join rooms: ${(error as Error).message}.`
    return {
      finding: bad(what, 'Try again. If the problem persists, tell the operator of the edge.'),
    }
  }
}

/**
 * Checks whether a closed edge lets this browser in, with a request that needs the same right as
 * joining a room. Resolves to the finding, and to the credentials if the edge accepted them. An
 * `authorize` hook may accept a cookie, so we also try without a token.
 */
export async function tokenFinding(
  network: string,
  pass: string,
  token: string,
): Promise<{ finding: Finding; credentials?: string }> {
  const { ok, warn, bad } = check('token', 'Token')
  const credentials = token === '' ? pass : `${pass}.${toBase64url(utf8(token))}`
  const result = await requestJson('v1/turn', { network, token: credentials })

  // A failure of the TURN service comes after the access check, and has its own finding.
  if ('value' in result || result.failure.code.startsWith('turn-')) {
    return { finding: ok('The edge is closed, and lets this user in.'), credentials }
  }

  if (token !== '' || result.failure.code !== 'not-allowed') {
    return {
      finding: bad(result.failure.message, 'Get a new token from your application, and try again.'),
    }
  }

  const advice = 'To check a user’s access and TURN as well, enter a token above.'
  return {
    finding: warn(
      'Not checked. The edge is closed, so it lets in only users with a token.',
      advice,
    ),
  }
}
