// Creates passes for peers in tests and benchmarks. They are signed with the secret of the test
// edges, so they need no proof of work. This module also builds the subprotocols of raw sockets. It
// runs in Node and in workerd.

import { type EdgeKeys, edgeKeys, secretBytes } from '../../../protocol/core/admission/keys.ts'
import {
  CHALLENGE_BYTES,
  PASS_LIFETIME_MS,
  PROOF_OF_WORK_BYTES,
} from '../../../protocol/core/admission/limits.ts'
import { mintPass, type Pass } from '../../../protocol/core/admission/pass.ts'
import { hashAudience } from '../../../protocol/core/admission/pass-request.ts'
import { proofOfWorkBinding } from '../../../protocol/core/admission/proof-of-work.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { isEphemeral } from '../../../protocol/core/crypto/identity-keys.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { type Hash, SIZES } from '../../../protocol/core/crypto/suite.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { derivePeerId, peerIdOfPreimage } from '../../../protocol/core/identity/keys.ts'
import type { JoinFrame } from '../../../protocol/core/wire/frames.ts'
import { joinSubprotocols } from '../../../protocol/rooms/upgrade-headers.ts'

/** The signing secret for edges in tests and benchmarks. It is never used in a deployment. */
export const TEST_SECRET = 'a-secret-of-no-deployment-used-in-tests-only'

export interface TestPass {
  readonly network?: string | undefined
  readonly secret?: string
  readonly expiresAtMs?: number
}

const subtle = crypto.subtle as unknown as Subtle
export const hash = nativeHash(subtle)
const keysBySecret = new Map<string, EdgeKeys>()

export async function passFor(subject: Uint8Array, options: TestPass = {}): Promise<string> {
  const { network = 'default', secret = TEST_SECRET } = options
  const { expiresAtMs = Date.now() + PASS_LIFETIME_MS } = options
  const bytes = secretBytes('PASS_SECRET', secret)

  const keys = keysBySecret.get(secret) ?? (await edgeKeys(hash, bytes))
  keysBySecret.set(secret, keys)
  return mintPass(hash, keys, network, { subject, expiresAtMs })
}

/** Returns the claims of a pass without verifying it. */
export function readPass(text: string): Pass | undefined {
  const bytes = fromBase64url(text)
  if (bytes?.length !== 63) {
    return undefined
  }

  const expiryS = new DataView(bytes.buffer, bytes.byteOffset).getUint32(43)
  return { subject: bytes.slice(1, 33), expiresAtMs: expiryS * 1_000 }
}

/** Returns the peer id that a client's pass request claims, without verifying it. */
export function subjectOfRequest(request: Uint8Array): Promise<Uint8Array> {
  const key = request.subarray(CHALLENGE_BYTES + PROOF_OF_WORK_BYTES)
  return isEphemeral(key)
    ? peerIdOfPreimage(hash, key.subarray(0, SIZES.idPreimage))
    : derivePeerId(hash, key.subarray(0, SIZES.signaturePublicKey))
}

export async function createSubprotocols(join: JoinFrame, options?: TestPass): Promise<string[]> {
  return joinSubprotocols(join, await passFor(join.peer, options))
}

/** Returns the audience and the subject of a pass, and the input for its proof of work. */
export async function bidForPass(
  hash: Hash,
  origin: string,
  network: string,
  publicKey: Uint8Array,
) {
  const [audience, subject] = await Promise.all([
    hashAudience(hash, origin, network),
    derivePeerId(hash, publicKey),
  ])

  return { audience, subject, binding: await proofOfWorkBinding(hash, audience, subject) }
}
