// The hash and signature algorithms that Durable Objects use, taken from the runtime's WebCrypto.

import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash, nativeSignatures } from '../../protocol/core/crypto/webcrypto.ts'

export const subtle = crypto.subtle as unknown as Subtle
export const suite = { hash: nativeHash(subtle), signatures: nativeSignatures(subtle) }
