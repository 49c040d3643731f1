// Members with real identities and fixed randomness, for the tests of frames.

import { compactVerifier } from '../../../protocol/core/identity/compact-signatures.ts'
import { identityFromSeed } from '../../../protocol/core/identity/keys.ts'
import { newCredentials } from '../../../protocol/core/room/key/credentials.ts'
import { FrameCipher } from '../../../protocol/core/room/key/crypto/frame-cipher.ts'
import { memberHash, roomTag } from '../../../protocol/core/room/key/crypto/schedule.ts'
import { fixedSuite } from '../crypto/golden.ts'

export const TAG = roomTag('demo', 'lobby')
export const SEEN = { log: 7, index: 9 }

export async function party(
  number: number,
  { tag = TAG, passwordKey }: { tag?: Uint8Array; passwordKey?: Uint8Array } = {},
) {
  const suite = fixedSuite(`room key ${number}`)
  const { id: peer, key } = await identityFromSeed(suite, new Uint8Array(32).fill(number))
  const session = new Uint8Array(16).fill(number)
  const credentials = newCredentials(suite, key.preimage)
  const hash = memberHash({ peer, session, credentials })

  const verifier = await compactVerifier(suite, peer, key.preimage)
  if (verifier === undefined) {
    throw new Error('the preimage does not belong to the id')
  }

  const cipher = new FrameCipher({ suite, tag, self: hash, identity: key, passwordKey })
  return { suite, key, peer, session, credentials, hash, verifier, cipher }
}
