// Fixtures for the admission tests: an edge with a secret, a peer with a key, and helpers that
// compute proofs of work.

import {
  type Challenge,
  makeChallenge,
  readChallenge,
} from '../../../protocol/core/admission/challenge.ts'
import { type EdgeKeys, edgeKeys } from '../../../protocol/core/admission/keys.ts'
import { PROOF_OF_WORK_PUZZLES, SCOPE } from '../../../protocol/core/admission/limits.ts'
import {
  decidePass,
  type PassIssuer,
  ReplayCache,
} from '../../../protocol/core/admission/pass-issuer.ts'
import { encodePassRequest, hashAudience } from '../../../protocol/core/admission/pass-request.ts'
import {
  nonceSearcher,
  sha256Block,
} from '../../../protocol/core/admission/proof-of-work-solver.ts'
import type { IdentityKey } from '../../../protocol/core/crypto/suite.ts'
import { bidForPass } from '../../support/clients/passes.ts'
import { random, suiteOf } from '../crypto/suites.ts'

export const suite = await suiteOf('native')
export const { hash, signatures } = suite

export const NOW_MS = Date.UTC(2026, 10, 21, 12)
export const ORIGIN = 'https://edge.example'
export const NETWORK = 'demo'

export const counting = (length: number, from = 0) =>
  Uint8Array.from({ length }, (_, i) => (from + i) & 255)
export const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')

export const keysOf = (fill: number): Promise<EdgeKeys> =>
  edgeKeys(hash, new Uint8Array(32).fill(fill))

export function solveProofOfWork(challenge: Challenge, binding: Uint8Array): Uint8Array {
  const searcher = nonceSearcher(
    sha256Block(),
    challenge.bytes,
    binding,
    challenge.bits,
    PROOF_OF_WORK_PUZZLES,
  )

  while (!searcher.step(10_000)) {}
  return searcher.proofOfWork()
}

export async function createIssuer(keys: EdgeKeys, previous?: EdgeKeys): Promise<PassIssuer> {
  return { ...suite, ring: { current: keys, previous }, replayCache: new ReplayCache() }
}

export interface RequestOptions {
  readonly keys: EdgeKeys
  readonly key: IdentityKey
  readonly nowMs?: number
  readonly bits?: number
  /** Makes the challenge's salt, which is random by default. */
  readonly makeSalt?: typeof random
  /**
   * The origin and the network that the request is signed for. They default to ORIGIN and NETWORK.
   */
  readonly origin?: string
  readonly network?: string
}

/**
 * Builds the pass request of an honest client, using a challenge that the edge at ORIGIN issued for
 * NETWORK.
 */
export async function requestOf({
  keys,
  key,
  nowMs = NOW_MS,
  bits = 4,
  makeSalt = random,
  origin,
  network,
}: RequestOptions) {
  const resource = await hashAudience(hash, ORIGIN, NETWORK)
  const given = await makeChallenge(
    hash,
    keys,
    { scope: SCOPE.pass, resource },
    bits,
    nowMs,
    makeSalt,
  )

  const challenge = readChallenge(given)!
  const bid = await bidForPass(hash, origin ?? ORIGIN, network ?? NETWORK, key.publicKey)
  return encodePassRequest(challenge, bid.audience, solveProofOfWork(challenge, bid.binding), key)
}

export const decide = (
  issuer: PassIssuer,
  body: Uint8Array,
  nowMs = NOW_MS,
  origin = ORIGIN,
  network = NETWORK,
) => decidePass(issuer, body, { origin, network, claimFreePass: () => true }, nowMs)
