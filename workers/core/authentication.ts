// Authenticates a peer by checking the *pass* that its request presents, which is a temporary
// credential that confirms that the caller owns a peer id. access/route-access.ts calls this for
// every route that needs a pass, and admission.ts issues the passes.
//
// A pass always travels in a header and never in a URL, because URLs end up in logs and browser
// histories.

import type { AdmissionRefusal } from '../../protocol/core/admission/challenge.ts'
import { checkPass, type Pass } from '../../protocol/core/admission/pass.ts'
import {
  EPHEMERAL_PASS_REQUEST_BYTES,
  PASS_REQUEST_BYTES,
} from '../../protocol/core/admission/pass-issuer.ts'
import { roomSocketBinding } from '../../protocol/core/admission/pass-request.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { deriveSessionId } from '../../protocol/core/identity/keys.ts'
import {
  offeredJoin,
  offeredPass,
  offersWaypost,
} from '../../protocol/core/room/upgrade-headers.ts'
import { splitCredentials } from './access/authorization.ts'
import { issuePass, passChallenge } from './admission.ts'
import { getPassKeys, hash } from './admission-context.ts'
import type { EdgeContext } from './feature.ts'
import { admitNewPeer } from './feature-hooks.ts'
import { BEARER, type HttpRefusal, readBearer } from './refusal.ts'

/**
 * An authenticated peer and the access token that it presented. The token has not been verified
 * yet.
 */
export interface Caller {
  readonly pass: Pass
  readonly token: string | undefined
}

/** Refusals that are not listed count as `pass-malformed`. */
const PASS_ERROR_CODES: Partial<Record<AdmissionRefusal, PassErrorCode>> = {
  malformed: 'pass-malformed',
  expired: 'pass-expired',
  spent: 'pass-expired',
  forged: 'pass-forged',
  foreign: 'pass-foreign',
  'wrong-key': 'pass-foreign',
}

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
    return {
      status: 401,
      code: 'pass-missing',
      message: 'this needs a pass; send Authorization: Bearer <pass>',
      ...BEARER,
    }
  }

  const { pass, token } = splitCredentials(presented)
  return authenticate(c, pass, token, owner)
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
    return {
      status: 400,
      code: 'version-mismatch',
      message: 'the client speaks another wire version',
    }
  }

  const { pass, token } = splitCredentials(offeredPass(offered) ?? '')
  if (room === undefined) {
    return authenticate(c, pass, token, owner)
  }

  const join = offeredJoin(offered)
  if (join === undefined) {
    return { status: 400, code: 'bad-request', message: 'the upgrade offers no valid join' }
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

  const passOrRefusal = await issueFirstPass(c, pass, roomSocketBinding(room, session))
  if (typeof passOrRefusal !== 'string') {
    return passOrRefusal
  }

  c.set('newPass', passOrRefusal)
  return authenticate(c, passOrRefusal, token, join.peer)
}

/**
 * Issues a pass to a new client that sent a pass request with its upgrade, or returns the refusal.
 * `socketBinding` ties the request to the socket of one room.
 */
async function issueFirstPass(
  c: EdgeContext,
  presented: string,
  socketBinding: Uint8Array,
): Promise<string | HttpRefusal> {
  const body = fromBase64url(presented)
  if (body === undefined) {
    return passRefusal('pass-malformed')
  }

  // If `issuePass` refuses, it resolves to the reason, which is a string.
  const issued = await issuePass(c, body, socketBinding)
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
  return { status: 401, code, message: PASS_ERROR_MESSAGES[code], detail: challenge }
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

function toPassErrorCode(refusal: AdmissionRefusal): PassErrorCode {
  return PASS_ERROR_CODES[refusal] ?? 'pass-malformed'
}

function passRefusal(code: PassErrorCode): HttpRefusal {
  if (code === 'pass-foreign') {
    return { status: 403, code, message: PASS_ERROR_MESSAGES[code] }
  }

  return { status: 401, code, message: PASS_ERROR_MESSAGES[code], ...BEARER }
}
