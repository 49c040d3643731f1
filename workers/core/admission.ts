// Issues passes to peers that have none. A *pass* is a temporary credential which confirms that the
// caller owns a peer id. authentication.ts checks them.
//
// To get one, a client signs a challenge (`passChallenge`), solves its proof of work, and sends the
// result as a *pass request* (`issuePass`). Each address gets a few *free* passes per hour, which
// need no proof of work.

import {
  type AdmissionRefusal,
  isAdmissionRefusal,
  makeChallenge,
} from '../../protocol/core/admission/challenge.ts'
import { SCOPE } from '../../protocol/core/admission/limits.ts'
import { decidePass, type IssuedPass } from '../../protocol/core/admission/pass-issuer.ts'
import { hashAudience } from '../../protocol/core/admission/pass-request.ts'
import { proofOfWorkBinding } from '../../protocol/core/admission/proof-of-work.ts'
import { toBase64url } from '../../protocol/core/base/encoding.ts'
import { admissionContext, hash } from './admission-context.ts'
import type { EdgeContext } from './feature.ts'
import { minProofOfWorkBits } from './feature-hooks.ts'
import { limitedAddress } from './middleware/client-address.ts'
import { hasFreePass, takeFreePass } from './middleware/free-passes.ts'
import { extraBitsForCaller } from './middleware/rate-limit.ts'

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
  const bitsForLoad = isFree ? 0 : bits(nowMs, extraBitsForCaller(env, address, network, nowMs))
  const difficulty = Math.max(bitsForLoad, minProofOfWorkBits(c))

  const purpose = { scope: SCOPE.pass, resource: await proofOfWorkAudience(c) }
  const challenge = await makeChallenge(hash, ring.current, purpose, difficulty, nowMs, random)

  return { challenge: toBase64url(challenge), difficulty }
}

/**
 * Returns a voucher, which is a challenge that needs no proof of work, and that only this peer can
 * answer.
 */
export async function makeVoucher(c: EdgeContext, peer: Uint8Array): Promise<string> {
  const { ring, random } = await admissionContext(c.env)
  const audience = await proofOfWorkAudience(c)
  const purpose = { scope: SCOPE.voucher, resource: await proofOfWorkBinding(hash, audience, peer) }

  return toBase64url(await makeChallenge(hash, ring.current, purpose, 0, Date.now(), random))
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
  const claimFreePass = () =>
    context.bits(nowMs) === 0 || (context.isCalm(nowMs) && takeFreePass(env, address, nowMs))
  const bitsMin = minProofOfWorkBits(c)
  const terms = { origin, network: c.get('network'), socket, address, bitsMin, claimFreePass }

  const issued = await decidePass(context, body, terms, nowMs)
  if (!isAdmissionRefusal(issued)) {
    context.load.recordPass(nowMs)
  }

  return issued
}

/**
 * Returns the hash of this edge's origin and the request's network. A sender's proof of work must
 * be bound to that hash.
 */
export function proofOfWorkAudience(c: EdgeContext): Promise<Uint8Array> {
  return hashAudience(hash, new URL(c.req.url).origin, c.get('network'))
}
