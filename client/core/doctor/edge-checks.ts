// The checks that the doctor, our diagnostic tool, runs against the edge: whether it responds and
// is healthy, whether our clocks agree, and whether it lets us in. checks.ts runs them in order,
// and each stores what it has learned in the shared `Examination` for the later ones.

import { challengeFromText } from '../../../protocol/core/admission/challenge.ts'
import { PROOF_OF_WORK_PUZZLES } from '../../../protocol/core/admission/limits.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { count, duration, milliseconds } from '../../../protocol/core/base/format.ts'
import type { BootstrapResponse } from '../../../protocol/core/edge/bootstrap.ts'
import type { Examination, Findings } from './examination.ts'
import { type Finding, outcomes } from './finding.ts'
import { notAnEdge, outOfQuota, request } from './request.ts'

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
  readonly warning?: string
}

export async function checkEdge(examination: Examination): Promise<Finding> {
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

export async function checkHealth({ platform }: Examination): Promise<Finding> {
  const { ok, warn, bad } = outcomes('health', 'Health')
  const reply = await request<Health>(platform, 'health')
  if ('failure' in reply) {
    return bad(reply.failure.what, reply.failure.advice)
  }

  const { status, reason, warning } = reply.body
  if (status === 'quota') {
    const { what, advice } = outOfQuota(reason)
    return bad(what, advice)
  }

  if (reason === 'the disk is full') {
    return bad('The edge’s disk is full.', 'Free some space on its server. It needs no restart.')
  }

  if (status !== 'ok') {
    return bad(
      `The edge is ${status}: ${reason}.`,
      'Its operator should read its log, and see cloudflarestatus.com.',
    )
  }

  if (warning !== undefined) {
    return warn(`Budgets are reduced: ${warning}.`)
  }

  return ok('The edge’s objects answer, and it has quota left.')
}

export function checkClock({ clockAheadMs }: Examination): Finding {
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
export async function checkPass(examination: Examination): Promise<Finding> {
  const { ok, warn, bad } = outcomes('pass', 'Admission')
  const challenge = examination.bootstrap?.challenge ?? ''
  examination.edge.setChallenge(challenge)

  const startedAtMs = performance.now()
  try {
    examination.pass = await examination.edge.pass()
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
export async function checkToken(examination: Examination): Promise<Findings> {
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
