// Endpoints whose keys are the same in each run, for the golden tests of links and rooms.

import type { IdentityKind } from '../../../protocol/core/crypto/suite.ts'
import { createSession } from '../../../protocol/core/identity/credentials.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { fixedSuite } from './golden.ts'

export async function goldenEndpoint(name: string, kind: IdentityKind) {
  const suite = fixedSuite(name)
  const signer = await identityFromSeed(suite, suite.random(32), kind)
  const { session, sessionSecret, connectionKey } = await createSession(suite, signer)

  return {
    key: signer.key,
    peer: signer.id,
    session,
    sessionSecret,
    connectionKey,
    /** What Node needs to check a signature of the connection key. */
    compactKey: { preimage: signer.key.preimage, publicKey: sessionSecret.subarray(16) },
  }
}
