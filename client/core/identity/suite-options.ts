// Describes this platform's cryptography to the code that chooses algorithms.

import type { SuiteOptions } from '../../../protocol/core/crypto/probes.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { loadCode, withDownloadTimeout } from '../base/lazy-code.ts'

export function getSuiteOptions(): Required<SuiteOptions> {
  // A page on plain HTTP has no `crypto.subtle`.
  const subtle = (globalThis.crypto as Crypto | undefined)?.subtle as unknown as Subtle | undefined
  const platform = subtle?.constructor as Pick<SuiteOptions, 'supports'> | undefined

  return {
    subtle,
    random: (length) => crypto.getRandomValues(new Uint8Array(length)),
    // Deno 2.9 claims to support ML-DSA, but cannot sign with a context.
    supports: 'Deno' in globalThis ? undefined : platform?.supports?.bind(platform),
    load: (download) => withDownloadTimeout(loadCode(download)),
  }
}
