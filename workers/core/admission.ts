// Authenticates peers by checking the pass that a request presents, and issues passes to peers that
// have none. A *pass* is a temporary credential which confirms that the caller owns a peer id.
//
// To get one, a client signs a challenge (`passChallenge`), solves its proof of work, and sends the
// result as a *pass request* (`issuePass`). Each address gets a few *free* passes per hour, which
// need no proof of work. access/route-access.ts checks passes through `authenticateRequest` and
// `authenticateSocket`.
//
// A pass always travels in a header and never in a URL, because URLs end up in logs and browser
// histories.

import { type AdmissionRefusal, makeChallenge } from '../../protocol/core/admission/challenge.ts'
import { SCOPE } from '../../protocol/core/admission/limits.ts'
import { checkPass, type Pass } from '../../protocol/core/admission/pass.ts'
import {
  decidePass,
  EPHEMERAL_PASS_REQUEST_BYTES,
  type IssuedPass,
  PASS_REQUEST_BYTES,
} from '../../protocol/core/admission/pass-issuer.ts'
import { hashAudience, roomSocketBinding } from '../../protocol/core/admission/pass-request.ts'
import { proofOfWorkBinding } from '../../protocol/core/admission/proof-of-work.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { deriveSessionId } from '../../protocol/core/identity/keys.ts'
import {
  offeredJoin,
  offeredPass,
  offersWaypost,
} from '../../protocol/core/room/upgrade-headers.ts'
import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { splitCredentials } from './access/authorization.ts'
import { admissionContext, getPassKeys, hash } from './admission-context.ts'
import { admitNewPeer, type EdgeContext, minProofOfWorkBits } from './feature.ts'
import { limitedAddress } from './middleware/client-address.ts'
import { extraBits, hasFreePass, takeFreePass } from './middleware/rate-limit.ts'
import { BEARER, type HttpRefusal, readBearer } from './refusal.ts'

/**
 * An authenticated peer and the access token that it presented. The token has not been verified
 * yet.
 */
export interface Caller {
  readonly pass: Pass
  readonly token: string | undefined
}

const PASS_ERROR_CODES = {
  malformed: 'pass-malformed',
  expired: 'pass-expired',
  spent: 'pass-expired',
  forged: 'pass-forged',
  foreign: 'pass-foreign',
  'wrong-key': 'pass-foreign',
} as const satisfies Partial<Record<AdmissionRefusal, RefusalCode>>

const PASS_ERROR_MESSAGES = {
  'pass-malformed': 'the Authorization header has no valid pass; get one from POST /v1/passes',
  'pass-expired': 'the pass has expired; get a new one from POST /v1/passes',
  'pass-forged': 'the pass was not issued by this edge; get a new one from POST /v1/passes',
  'pass-foreign': 'the pass is for another network or peer',
} as const

type PassErrorCode = keyof typeof PASS_ERROR_MESSAGES

/** The lengths of a pass request in base64url. */
const PASS_REQUEST_LENGTHS = [PASS_REQUEST_BYTES, EPHEMERAL_PASS_REQUEST_BYTES].map((bytes) =>
  Math.ceil((bytes * 8) / 6),
)

function toPassErrorCode(refusal: AdmissionRefusal): PassErrorCode {
  return refusal in PASS_ERROR_CODES
    ? PASS_ERROR_CODES[refusal as keyof typeof PASS_ERROR_CODES]
    : 'pass-malformed'
}

function passRefusal(code: PassErrorCode): HttpRefusal {
  if (code === 'pass-foreign') {
    return [403, code, PASS_ERROR_MESSAGES[code]]
  }

  return [401, code, PASS_ERROR_MESSAGES[code], BEARER]
}

/**
 * Returns a challenge for a new pass. No proof of work is required while the load is low and the
 * address has free passes left.
 */
export async function passChallenge(
  c: EdgeContext,
): Promise<{ readonly challenge: string; readonly difficulty: number }> {
  const { env } = c
  const network = c.get('network')
  const { ring, random, bits, isCalm } = await admissionContext(env)
  const nowMs = Date.now()
  const address = limitedAddress(c.req.raw, env)

  const isFree = isCalm(nowMs) && hasFreePass(env, address, nowMs)
  const bitsForLoad = isFree ? 0 : bits(nowMs, extraBits(env, address, network, nowMs))
  const difficulty = Math.max(bitsForLoad, minProofOfWorkBits(c))

  const terms = { scope: SCOPE.pass, resource: await proofOfWorkAudience(c) }
  const challenge = await makeChallenge(hash, ring.current, terms, difficulty, nowMs, random)

  return { challenge: toBase64url(challenge), difficulty }
}

/**
 * Returns a voucher, which is a challenge that needs no proof of work, and that only this peer can
 * answer.
 */
export async function makeVoucher(c: EdgeContext, peer: Uint8Array): Promise<string> {
  const { ring, random } = await admissionContext(c.env)
  const audience = await proofOfWorkAudience(c)
  const terms = { scope: SCOPE.voucher, resource: await proofOfWorkBinding(hash, audience, peer) }

  return toBase64url(await makeChallenge(hash, ring.current, terms, 0, Date.now(), random))
}

/**
 * Verifies a pass request and issues the pass. If the request arrived with a WebSocket upgrade,
 * `socket` identifies that socket.
 */
export async function issuePass(
  c: EdgeContext,
  body: Uint8Array,
  socket?: Uint8Array,
): Promise<IssuedPass | AdmissionRefusal> {
  const { env } = c
  const context = await admissionContext(env)
  const nowMs = Date.now()
  const { origin } = new URL(c.req.url)
  const address = limitedAddress(c.req.raw, env)

  // A request without proof of work is accepted if the edge demands none at all, or if the load is
  // low and the address has a free pass left.
  const takeFree = () =>
    context.bits(nowMs) === 0 || (context.isCalm(nowMs) && takeFreePass(env, address, nowMs))
  const bitsMin = minProofOfWorkBits(c)
  const terms = { origin, network: c.get('network'), socket, address, bitsMin, takeFree }

  const issued = await decidePass(context, body, terms, nowMs)
  if (typeof issued !== 'string') {
    context.load.recordPass(nowMs)
  }

  return issued
}

/**
 * Checks the pass that a WebSocket upgrade carries in its subprotocols. For a room, the
 * subprotocols also carry the join frame, and may carry a pass request instead of a pass. This
 * function sets `join` on the context for a room, and also sets `newPass` if it issues a pass.
 */
export async function authenticateSocket(
  c: EdgeContext,
  owner: Uint8Array | undefined,
  room: string | undefined,
): Promise<Caller | HttpRefusal> {
  const offered = c.req.header('Sec-WebSocket-Protocol')
  if (!offersWaypost(offered)) {
    return [400, 'version-mismatch', 'the client speaks another wire version']
  }

  const { pass, token } = splitCredentials(offeredPass(offered) ?? '')
  if (room === undefined) {
    return authenticate(c, pass, token, owner)
  }

  const join = offeredJoin(offered)
  if (join === undefined) {
    return [400, 'bad-request', 'the upgrade offers no valid join']
  }

  // The client's join frame holds its session secret. We replace that with the session id derived
  // from it, because the other members of the room will see this field.
  const session = await deriveSessionId(hash, join.peer, join.session)
  c.set('join', { ...join, session })

  // A new client sends its pass request in place of a pass, which saves it a round trip.
  const isPassRequest = PASS_REQUEST_LENGTHS.includes(pass.length)
  if (!isPassRequest) {
    return authenticate(c, pass, token, join.peer)
  }

  const issued = await issueFirstPass(c, pass, roomSocketBinding(room, session))
  if (typeof issued !== 'string') {
    return issued
  }

  c.set('newPass', issued)
  return authenticate(c, issued, token, join.peer)
}

/**
 * Issues a pass to a new client that sent a pass request with its upgrade, or returns the refusal.
 */
async function issueFirstPass(
  c: EdgeContext,
  presented: string,
  socket: Uint8Array,
): Promise<string | HttpRefusal> {
  const body = fromBase64url(presented)
  if (body === undefined) {
    return passRefusal('pass-malformed')
  }

  const issued = await issuePass(c, body, socket)
  if (typeof issued !== 'string') {
    const refusal = await admitNewPeer(c)
    return refusal ?? issued.pass
  }

  const code = toPassErrorCode(issued)
  if (code !== 'pass-expired' && code !== 'pass-forged') {
    return passRefusal(code)
  }

  // The refusal includes a fresh challenge, so that the client can retry without another round
  // trip.
  const { challenge } = await passChallenge(c)
  return [401, code, PASS_ERROR_MESSAGES[code], { detail: challenge }]
}

/**
 * Checks the pass in the Authorization header. If there is an `owner`, the pass must belong to that
 * peer.
 */
export async function authenticateRequest(
  c: EdgeContext,
  owner: Uint8Array | undefined,
): Promise<Caller | HttpRefusal> {
  const presented = readBearer(c.req.raw)
  if (presented === undefined) {
    return [401, 'pass-missing', 'this needs a pass; send Authorization: Bearer <pass>', BEARER]
  }

  const { pass, token } = splitCredentials(presented)
  return authenticate(c, pass, token, owner)
}

async function authenticate(
  c: EdgeContext,
  presented: string,
  token: string | undefined,
  subject: Uint8Array | undefined,
): Promise<Caller | HttpRefusal> {
  const { ring } = await getPassKeys(c.env)
  const expected = { network: c.get('network'), subject }
  const pass = await checkPass(hash, ring, presented, expected, Date.now())

  return typeof pass === 'string' ? passRefusal(toPassErrorCode(pass)) : { pass, token }
}

/**
 * Returns the hash of this edge's origin and the request's network. A sender's proof of work must
 * be bound to that hash.
 */
export function proofOfWorkAudience(c: EdgeContext): Promise<Uint8Array> {
  return hashAudience(hash, new URL(c.req.url).origin, c.get('network'))
}
