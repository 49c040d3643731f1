// The doctor finds out why peers cannot connect. These are its checks, which both
// `npx waypost doctor` (cli/features/doctor/index.ts) and the dashboard (dashboard/doctor) run and
// then render. They are in the core so that they work without any feature. Applications never load
// them.

import { challengeFromText } from '../../../protocol/core/admission/challenge.ts'
import { PROOF_OF_WORK_PUZZLES } from '../../../protocol/core/admission/limits.ts'
import { count, duration, milliseconds } from '../../../protocol/core/base/format.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { unlessThrown } from '../../../protocol/core/base/formats/parsing.ts'
import type { BootstrapResponse } from '../../../protocol/core/edge/bootstrap.ts'
import type { Verdict } from '../../../protocol/core/edge/verdict.ts'
import {
  CLOSE_CODE_BASE,
  CLOSE_NORMAL,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  SUBPROTOCOL,
  WIRE_VERSION,
} from '../../../protocol/core/wire/frame-registry.ts'
import { joinSubprotocols } from '../../../protocol/rooms/upgrade-headers.ts'
import { openParts } from '../client-parts.ts'
import { Edges } from '../edge/edges.ts'
import { obtainPass } from '../edge/pass-request.ts'
import type { Identity } from '../identity/identity.ts'
import type { Check, Examination, Findings, Platform } from './examination.ts'
import { type Finding, outcomes } from './finding.ts'
import { notAnEdge, outOfQuota, request } from './request.ts'
import { checkTurn, checkUdpAndNat } from './udp-checks.ts'

/** The order matters, because a check can use what those before it have found out. */
const CHECKS: readonly Check[] = [
  checkEdge,
  checkHealth,
  checkClock,
  checkPass,
  checkSocket,
  checkToken,
  checkUdpAndNat,
  checkTurn,
]

/** Yields each finding as soon as it is known. The caller may stop at any point. */
export async function* runChecks(platform: Platform): AsyncGenerator<Finding> {
  const parts = await openParts(undefined, {
    network: platform.network,
    directDisabledReason: 'relay-only',
  })
  const edges = new Edges([platform.url], parts)

  try {
    const { identity, suite } = parts
    const examination: Examination = { platform, edge: edges.current, identity, suite }

    for (const check of [...CHECKS, ...platform.checks]) {
      const findings = await check(examination)
      yield* 'state' in findings ? [findings] : findings
    }
  } finally {
    edges.close()
    await parts.release()
  }
}

// ---- whether the edge responds, is healthy and lets us in ---------------------------------------

/**
 * The doctor warns about a small clock error, which only affects displayed times. A large error
 * counts as a failure, because the DHT would refuse our records.
 */
const CLOCK_WARN_MS = 60_000
const CLOCK_BAD_MS = 600_000

const PROOF_OF_WORK_WARN_MS = 8_000
/** An easier proof of work ends too quickly to tell how fast the device is. */
const MEASURABLE_BITS_MIN = 10

/** The fields of GET /health that the doctor reads. */
export interface Health {
  readonly status?: string
  readonly reason?: string
  readonly parts?: Verdict['parts']
}

async function checkEdge(examination: Examination): Promise<Finding> {
  const { ok, bad } = outcomes('edge', 'Edge')
  const { platform } = examination

  const startedAtMs = performance.now()
  const reply = await request<BootstrapResponse>(platform, 'v1/bootstrap')
  const roundTripMs = performance.now() - startedAtMs

  if ('failure' in reply) {
    return bad(reply.failure.what, reply.failure.advice)
  }

  const bootstrap = reply.body
  if (bootstrap.version?.software === undefined) {
    const { what, advice } = notAnEdge(platform.url)
    return bad(what, advice)
  }

  examination.bootstrap = bootstrap

  const challenge = challengeFromText(bootstrap.challenge)
  if (challenge !== undefined) {
    // The challenge contains the edge's time, which we assume was read halfway through the request.
    examination.clockAheadMs = Date.now() - roundTripMs / 2 - challenge.timeMs
  }

  return ok(`Responded in ${milliseconds(roundTripMs)} ms. Version ${bootstrap.version.software}.`)
}

async function checkHealth({ platform }: Examination): Promise<Finding> {
  const { ok, warn, bad } = outcomes('health', 'Health')
  const reply = await request<Health>(platform, 'health')
  if ('failure' in reply) {
    return bad(reply.failure.what, reply.failure.advice)
  }

  const { status, reason, parts } = reply.body
  if (status === 'quota' && reason?.includes('disk')) {
    return bad(outOfQuota(reason).what, 'Free some space on its server. It needs no restart.')
  }

  if (status === 'quota') {
    const { what, advice } = outOfQuota(reason)
    return bad(what, advice)
  }

  if (status !== 'ok') {
    return bad(
      `The edge’s status is "${status}": ${reason}.`,
      'Its operator should read its log, and see cloudflarestatus.com. After a repair, the status takes up to two minutes to recover.',
    )
  }

  const degraded = Object.values(parts ?? {}).filter((part) => part.status === 'degraded')
  if (degraded.length > 0) {
    return warn(degraded.map((part) => `Some ${part.reason}.`).join(' '))
  }

  return ok('The edge’s objects answer, and it has quota left.')
}

function checkClock({ clockAheadMs }: Examination): Finding {
  const { ok, warn, bad } = outcomes('clock', 'Clock')
  if (clockAheadMs === undefined) {
    return warn('Cannot be checked, because the edge did not send its time.')
  }

  const skewMs = Math.abs(clockAheadMs)
  if (skewMs < CLOCK_WARN_MS) {
    return ok('In sync with the edge.')
  }

  const direction = clockAheadMs > 0 ? 'ahead of' : 'behind'
  const skew = `This device is ${duration(skewMs)} ${direction} the edge.`
  const advice = 'Turn on automatic date and time in the device’s settings.'
  if (skewMs < CLOCK_BAD_MS) {
    return warn(skew, advice)
  }

  return bad(`${skew} Links work, but the DHT rejects records from this device.`, advice)
}

/** Solves the edge's proof-of-work challenge to get a pass, which admits a device to the edge. */
async function checkPass(examination: Examination): Promise<Finding> {
  const { ok, warn, bad } = outcomes('pass', 'Admission')
  const challenge = examination.bootstrap?.challenge ?? ''
  examination.edge.setChallenge(challenge)

  const startedAtMs = performance.now()
  try {
    examination.pass = await obtainPass(examination.edge)
  } catch (error) {
    const { code, message } = error as Error & { readonly code?: string }
    if (code === 'quota') {
      const { what, advice } = outOfQuota(message)
      return bad(what, advice)
    }

    return bad(
      `Could not get a pass, so this device cannot join rooms: ${message}.`,
      'Try again. If the problem persists, tell the operator of the edge.',
    )
  }

  const elapsedMs = performance.now() - startedAtMs
  const what = `Granted after ${milliseconds(elapsedMs)} ms${describeSpeed(challenge, elapsedMs)}.`
  if (elapsedMs < PROOF_OF_WORK_WARN_MS) {
    return ok(what)
  }

  return warn(
    what,
    'The proof of work takes longer on slow devices, and while the edge is busy. It is needed at most once an hour.',
  )
}

function describeSpeed(challenge: string, elapsedMs: number): string {
  const bits = challengeFromText(challenge)?.bits ?? 0
  if (bits < MEASURABLE_BITS_MIN) {
    return ''
  }

  // Each puzzle takes 2 ** bits hashes on average.
  const hashesPerMs = Math.round((PROOF_OF_WORK_PUZZLES * 2 ** bits) / elapsedMs)
  return `, at about ${count(hashesPerMs * 1_000)} hashes per second`
}

/**
 * Checks whether an edge that requires tokens lets us in, with a request that needs the same right
 * as joining a room. An `authorize` hook may accept a cookie, so we also try without a token.
 */
async function checkToken(examination: Examination): Promise<Findings> {
  const { ok, warn, bad } = outcomes('token', 'Token')
  const { platform, bootstrap, pass } = examination
  if (bootstrap === undefined || pass === undefined) {
    return []
  }

  if (bootstrap.access === 'open') {
    examination.credentials = pass
    return []
  }

  const hasToken = platform.token !== ''
  const credentials = hasToken ? `${pass}.${toBase64url(utf8(platform.token))}` : pass
  const reply = await request(platform, 'v1/turn', credentials)

  // The edge checks access before it contacts the TURN service. So an error from that service still
  // shows that we were let in, and `checkTurn` reports it later.
  if ('body' in reply || reply.failure.code.startsWith('turn-')) {
    examination.credentials = credentials
    return ok('The edge is closed, and lets this user in.')
  }

  const { code, what } = reply.failure
  if (!hasToken && code === 'not-allowed') {
    return warn(
      'Not checked. The edge is closed, so it lets in only users with a token.',
      platform.tokenAdvice,
    )
  }

  return bad(what, 'Get a new token for this network from your application, and try again.')
}

// ---- whether WebSockets, or else the HTTP fallback, reach the edge ------------------------------

const SOCKET_TIMEOUT_MS = 8_000

interface SocketTimes {
  readonly openMs: number
  /** Undefined if the edge refused the socket. */
  readonly roundTripMs?: number
}

/**
 * Opens a socket to a room that only we use. An edge that requires tokens will refuse the socket,
 * but even that refusal shows that WebSockets work.
 */
async function checkSocket({ platform, identity, pass }: Examination): Promise<Finding> {
  const { ok, warn, bad } = outcomes('socket', 'WebSocket')
  const path = `v1/rooms/doctor-${identity.id}?network=${encodeURIComponent(platform.network)}`
  const subprotocols = pass === undefined ? [SUBPROTOCOL] : subprotocolsToJoin(identity, pass)

  const times = await timeSocket(new URL(path, platform.url), subprotocols)
  if (times !== undefined) {
    return ok(describeTimes(times))
  }

  if (await canUseHttpFallback(platform.url, path, subprotocols)) {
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

function subprotocolsToJoin(identity: Identity, pass: string): string[] {
  const join = {
    kind: 'join',
    version: WIRE_VERSION,
    peer: identity.bytes,
    session: identity.sessionSecret,
    hello: new Uint8Array(),
    metadata: new Uint8Array(),
  } as const

  return joinSubprotocols(join, pass)
}

function describeTimes({ openMs, roundTripMs }: SocketTimes): string {
  const opened = `Opened in ${milliseconds(openMs)} ms`
  if (roundTripMs === undefined) {
    return `${opened}.`
  }

  return `${opened}, with a round trip of ${milliseconds(roundTripMs)} ms.`
}

/** Resolves to undefined if the socket does not reach the edge. */
function timeSocket(httpUrl: URL, subprotocols: string[]): Promise<SocketTimes | undefined> {
  const url = httpUrl.href.replace(/^http/, 'ws')

  // The constructor throws if the page's content security policy forbids the socket.
  const socket = unlessThrown(() => new WebSocket(url, subprotocols))
  if (socket === undefined) {
    return Promise.resolve(undefined)
  }

  return new Promise((resolve) => {
    const startedAtMs = performance.now()
    let openMs = 0
    let pingedAtMs = 0
    let pongs = 0

    const end = (times?: SocketTimes) => {
      clearTimeout(timer)
      resolve(times)
      socket.close(CLOSE_NORMAL)
    }
    const timer = setTimeout(end, SOCKET_TIMEOUT_MS)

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
      pongs++
      if (pongs === 1) {
        ping()
      } else {
        end({ openMs, roundTripMs: performance.now() - pingedAtMs })
      }
    }

    socket.onclose = ({ code }) => {
      // Only the edge uses these close codes, so the socket did reach it.
      const isRefusedByEdge = code >= CLOSE_CODE_BASE
      end(isRefusedByEdge ? { openMs } : undefined)
    }
  })
}

/**
 * Tests the HTTP fallback, a tunnel that delivers a socket's messages as server-sent events. The
 * test passes if the first event arrives while the response is still open. That does not happen
 * behind a proxy that buffers responses.
 */
async function canUseHttpFallback(
  url: URL,
  path: string,
  subprotocols: string[],
): Promise<boolean> {
  const body = JSON.stringify({ path, subprotocols })
  try {
    const response = await fetch(new URL('v1/tunnels', url), {
      method: 'POST',
      body,
      signal: AbortSignal.timeout(SOCKET_TIMEOUT_MS),
    })

    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader()
    const first = await reader?.read()
    await reader?.cancel()

    return first?.value?.startsWith('data: ') === true
  } catch {
    return false // The request has failed or timed out, which the caller reports as its finding.
  }
}
