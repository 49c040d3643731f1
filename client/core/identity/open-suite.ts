// Opens the *suite*, the set of cryptographic algorithms that a client uses, for this platform.

import { lazy } from '../../../protocol/core/base/promises.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { chooseSuite, type SuiteOptions } from '../../../protocol/core/crypto/suite-selector.ts'
import { loadCode, withDownloadTimeout } from '../base/lazy-code.ts'

/** Resolves to the best implementation of each algorithm. All callers share one suite. */
export const openSuite: () => Promise<Suite> = lazy(() => {
  // A page on plain HTTP has no `crypto.subtle`.
  const subtle = (globalThis.crypto as Crypto | undefined)?.subtle as unknown as Subtle | undefined
  const platform = subtle?.constructor as Pick<SuiteOptions, 'supports'> | undefined

  return chooseSuite({
    subtle,
    random: (length) => crypto.getRandomValues(new Uint8Array(length)),
    // Deno 2.9 claims to support ML-DSA, but cannot sign with a context.
    supports: 'Deno' in globalThis ? undefined : platform?.supports?.bind(platform),
    load: (download) => withDownloadTimeout(loadCode(download)),
  })
})
