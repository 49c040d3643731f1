// Finds out which algorithms the platform's WebCrypto has.

import type { Subtle } from './subtle-crypto.ts'
import { type MlDsa, PROBE, type Suite } from './suite.ts'
import { MLDSA } from './webcrypto.ts'

export interface SuiteOptions {
  readonly subtle: Subtle | undefined
  readonly random: Suite['random']
  /** `SubtleCrypto.supports`, which only recent platforms have. */
  readonly supports?: ((operation: string, algorithm: string | object) => boolean) | undefined
  /** Runs each download. A client passes a function that retries, and explains a failure. */
  readonly load?: <Code>(download: () => Promise<Code>) => Promise<Code>
}

/**
 * Asks the platform what it supports, or tries each algorithm if it cannot say. A browser that is
 * too old to say has none of the new algorithms, so it only imports two public keys, which computes
 * nothing.
 */
export function createProbes(subtle: Subtle, supports: SuiteOptions['supports']) {
  async function has(algorithm: string | object, trial: () => unknown, operation = 'importKey') {
    try {
      return supports?.(operation, algorithm) ?? Boolean(await trial())
    } catch {
      // Platforms report a missing algorithm with many different errors.
      return false
    }
  }

  const hasCurve = (name: string) =>
    has(name, () => subtle.importKey('raw', PROBE, name, true, name === 'X25519' ? [] : ['verify']))

  // `getPublicKey` belongs to the same extension of WebCrypto as the new algorithms.
  const hasNew: typeof has = async (...question) =>
    subtle.getPublicKey !== undefined && has(...question)

  // Creating a key is not enough, because Deno 2.9 has ML-DSA but refuses to sign with a context.
  const canSignWith = (mlDsa: MlDsa) => {
    const trySigning = async () => (await mlDsa.signingKey(PROBE)).sign(PROBE, PROBE)
    return hasNew({ name: MLDSA, context: PROBE }, trySigning, 'sign')
  }

  return { hasCurve, hasNew, canSignWith }
}
