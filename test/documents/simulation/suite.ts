// Adds a fake Ed25519 to the simulator's cheap suite. The real one runs on other threads, which
// virtual time cannot wait for.

import { equalBytes } from '../../../protocol/core/base/bytes.ts'
import type { Ed25519 } from '../../../protocol/core/crypto/ed25519.ts'
import type { DocumentSuite } from '../../../protocol/documents/crypto/keys.ts'
import { cheapSuite, checksum } from '../../sim/cheap-suite.ts'

const SIGNATURE_BYTES = 64

const ed25519: Ed25519 = {
  async signingKey(seed) {
    const publicKey = checksum([seed])
    return { publicKey, sign: async (bytes) => checksum([publicKey, bytes], SIGNATURE_BYTES) }
  },
  verify: async (publicKey, signature, signed) =>
    equalBytes(signature, checksum([publicKey, signed], SIGNATURE_BYTES)),
}

export function cheapDocumentSuite(random: (length: number) => Uint8Array): DocumentSuite {
  return { ...cheapSuite(random), ed25519: async () => ed25519 }
}
