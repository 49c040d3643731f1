// Chooses the *suite*, the set of cryptographic algorithms that a client uses. They come from the
// platform's WebCrypto where possible, and otherwise from JavaScript code that is loaded on demand.

import { lazy } from '../../../protocol/core/base/promises.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { mayBeNative, nativeSuite, type Supports } from '../../../protocol/core/crypto/webcrypto.ts'
import { loadCode } from '../base/lazy-code.ts'

const loadSelector = () => loadCode(() => import('../../../protocol/core/crypto/suite-selector.ts'))

/** Resolves to the best implementation of each algorithm. All callers share one suite. */
export const openSuite: () => Promise<Suite> = lazy(createSuite)

function createSuite(): Promise<Suite> {
  // A page on plain http has no `crypto.subtle`.
  const subtle = (globalThis.crypto as Crypto | undefined)?.subtle as unknown as Subtle | undefined
  const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))

  // Deno 2.9 has ML-DSA but cannot sign with a context, so there we test the algorithms
  // instead of asking `SubtleCrypto.supports`.
  const platform = subtle?.constructor as { supports?: Supports } | undefined
  const supports = 'Deno' in globalThis ? undefined : platform?.supports?.bind(platform)

  const createFallbackSuite = async () => {
    const { chooseSuite } = await loadSelector()

    // In an old browser, `chooseSuite` imports further algorithms, so it too counts as a download.
    return loadCode(() => chooseSuite({ subtle, random }))
  }

  // We check for native support synchronously. If the JavaScript fallback is needed, its download
  // then starts before that of the rest of the client. Scripts tend to arrive in the order of their
  // requests, and the first join has to wait for the fallback.
  return mayBeNative(subtle, supports)
    ? nativeSuite(subtle, random, supports).catch(createFallbackSuite)
    : createFallbackSuite()
}
