// Chooses the implementation of Ed25519. Only code that is loaded on demand needs it.

import { type Ed25519, nativeEd25519 } from '../../../protocol/core/crypto/ed25519.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { SIZES } from '../../../protocol/core/crypto/suite.ts'
import { loadFailed } from './lazy-code.ts'

/**
 * Resolves to the platform's Ed25519 if that works, and otherwise loads an implementation in
 * JavaScript.
 */
export async function openEd25519(): Promise<Ed25519> {
  const native = nativeEd25519(crypto.subtle as unknown as Subtle)
  try {
    await native.signingKey(new Uint8Array(SIZES.signatureSeed).fill(1))
    return native
  } catch {
    return (await import('../../../protocol/core/crypto/pure-ed25519.ts').catch(loadFailed))
      .pureEd25519
  }
}
