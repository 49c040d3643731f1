// Renews the passes of peers that are connected to a room or mailbox.

import { PASS_LIFETIME_MS } from '../../protocol/core/admission/limits.ts'
import { mintPass } from '../../protocol/core/admission/pass.ts'
import { keyRing, type PassSecrets } from '../../protocol/core/admission/pass-secret.ts'
import { FRAME } from '../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../protocol/core/wire/frames.ts'
import { logFailure } from './log-failure.ts'
import { suite } from './native-suite.ts'
import type { Sockets } from './sockets/sockets.ts'

/**
 * Returns the response to a `passWanted` frame: a new pass, or a refusal if the edge's secret is
 * invalid or unavailable. Resolves to undefined if the peer gets no response.
 */
export async function renewedPassFrame(
  secrets: PassSecrets,
  sockets: Pick<Sockets<unknown>, 'network' | 'wereAdmittedUnderOwnSettings'>,
  subject: Uint8Array,
): Promise<Uint8Array | undefined> {
  // During a deployment, the Worker that admitted this peer may have had other settings, such as
  // another PASS_SECRET. We must not vouch for the peer under ours.
  if (!sockets.wereAdmittedUnderOwnSettings) {
    return undefined
  }

  try {
    const { current } = await keyRing(suite.hash, secrets)
    const claims = { subject, expiresAtMs: Date.now() + PASS_LIFETIME_MS }
    const pass = await mintPass(suite.hash, current, sockets.network, claims)

    return encode({ kind: 'pass', pass })
  } catch (error) {
    logFailure('a pass could not be renewed', error)

    const code = error instanceof RangeError ? 'misconfigured' : 'internal'
    return encode({ kind: 'refusal', code, refusedType: FRAME.passWanted, retryAfterMs: 0 })
  }
}
