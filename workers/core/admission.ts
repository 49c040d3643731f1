// Issues passes to peers that have none. A *pass* is a temporary credential which confirms that the
// caller owns a peer id. authentication.ts checks them.
//
// To get one, a client signs a challenge (`passChallenge`), solves its proof of work, and sends the
// result as a *pass request* (`issuePass`). Each address gets a few *free* passes per hour, which
// need no proof of work. The *difficulty* of a proof of work is measured in bits.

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
import { addressToLimit } from './middleware/client-address.ts'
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
  const context = await admissionContext(env)
  const nowMs = Date.now()
  const address = addressToLimit(c.req.raw, env)

  const isFree = context.isLoadLow(nowMs) && hasFreePass(env, address, nowMs)
  const extraBits = extraBitsForCaller(env, address, network, nowMs)
  const usualDifficulty = isFree ? 0 : context.difficultyForLoad(nowMs, extraBits)

  // A feature may demand more, even for a free pass.
  const difficulty = Math.max(usualDifficulty, minProofOfWorkBits(c))

  const { ring: keyRing, random } = context
  const purpose = { scope: SCOPE.pass, resource: await proofOfWorkAudience(c) }
  const challenge = await makeChallenge(hash, keyRing.current, purpose, difficulty, nowMs, random)

  return { challenge: toBase64url(challenge), difficulty }
}

/**
 * Returns a voucher, which is a challenge that needs no proof of work, and that only this peer can
 * answer. An established peer requests one to spare a newcomer that work.
 */
export async function makeVoucher(c: EdgeContext, peer: Uint8Array): Promise<string> {
  const { ring: keyRing, random } = await admissionContext(c.env)
  const audience = await proofOfWorkAudience(c)
  const purpose = { scope: SCOPE.voucher, resource: await proofOfWorkBinding(hash, audience, peer) }

  return toBase64url(await makeChallenge(hash, keyRing.current, purpose, 0, Date.now(), random))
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
  const address = addressToLimit(c.req.raw, env)

  // `decidePass` first refuses any challenge that is easier than the features demand (`bitsMin`).
  // If the challenge then needs no work at all, it asks `claimFreePass` whether that is still
  // acceptable.
  const tryWaiveProofOfWork = () => {
    const isWorkDisabled = context.difficultyForLoad(nowMs) === 0
    return isWorkDisabled || (context.isLoadLow(nowMs) && takeFreePass(env, address, nowMs))
  }

  const terms = {
    origin,
    network: c.get('network'),
    socket,
    address,
    bitsMin: minProofOfWorkBits(c),
    claimFreePass: tryWaiveProofOfWork,
  }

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
