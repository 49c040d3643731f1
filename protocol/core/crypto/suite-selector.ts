// Chooses an implementation for each algorithm: WebCrypto's if the platform has it, and otherwise
// one in JavaScript. ML-KEM is the only pure algorithm that every page contains. The others are in
// two downloads:
//
// - noble.ts has ChaCha20-Poly1305 and ML-DSA, and loads on first use.
// - noble-classical.ts loads at once, but only in old browsers and on plain HTTP.

import { lazy } from '../base/promises.ts'
import { nativeEd25519 } from './ed25519.ts'
import { ML_KEM_SEED_BYTES, MLKEM, mixedKem, nativeMlKem, pureMlKem } from './hybrid-kem.ts'
import { identitySignatures } from './identity-keys.ts'
import type { Subtle } from './subtle-crypto.ts'
import { type Aead, type Backend, type MlDsa, PROBE, type Suite } from './suite.ts'
import {
  CHACHA,
  GCM,
  MLDSA,
  nativeAead,
  nativeHash,
  nativeKem,
  nativeMlDsa,
  XWING,
} from './webcrypto.ts'

export interface SuiteOptions {
  readonly subtle: Subtle | undefined
  readonly random: Suite['random']
  /** `SubtleCrypto.supports`, which only recent platforms have. */
  readonly supports?: ((operation: string, algorithm: string | object) => boolean) | undefined
  /** Runs each download. A client passes a function that retries, and explains a failure. */
  readonly load?: <Code>(download: () => Promise<Code>) => Promise<Code>
}

export async function chooseSuite(options: SuiteOptions): Promise<Suite> {
  const { subtle, random, load = (download) => download() } = options
  const loadClassical = () => load(() => import('./noble-classical.ts'))
  const loadNoble = lazy(() => load(() => import('./noble.ts')))

  const pureAead: Aead = {
    async key(bytes) {
      // The caller may erase its bytes during the download.
      const copy = bytes.slice()
      const noble = await loadNoble()
      return noble.pureAead.key(copy).finally(() => copy.fill(0))
    },
  }
  const pureMlDsa: MlDsa = {
    signingKey: async (seed) => (await loadNoble()).pureMlDsa(random).signingKey(seed),
    verify: async (...signed) => (await loadNoble()).pureMlDsa(random).verify(...signed),
  }

  const native = subtle && (await findNativeAlgorithms(subtle, options))
  const hash = native?.hash ?? (await loadClassical()).pureHash
  const gcm = native?.gcm ?? (await loadClassical()).pureGcm
  const ed25519 = native?.ed25519 ?? (await loadClassical()).pureEd25519
  const kem = native?.xWing ?? native?.mixedXWing ?? (await loadClassical()).pureKem(random)

  return {
    hash,
    gcm,
    kem,
    ed25519,
    random,
    aead: native?.aead ?? pureAead,
    signatures: identitySignatures(hash, native?.mlDsa ?? pureMlDsa, ed25519),
    preload: native?.aead && native.mlDsa ? undefined : loadNoble,
    status: {
      hash: backendOf(native),
      aead: backendOf(native?.aead),
      kem: kem === native?.mixedXWing ? 'mixed' : backendOf(native?.xWing),
      signature: backendOf(native?.mlDsa),
    },
  }
}

function backendOf(native: object | undefined): Backend {
  return native === undefined ? 'pure' : 'native'
}

/**
 * Asks the platform what it supports, or tries each algorithm if it cannot say. A browser that is
 * too old to say has none of the new algorithms, so it only imports two public keys, which computes
 * nothing.
 */
async function findNativeAlgorithms(subtle: Subtle, { supports, random }: SuiteOptions) {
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

  const aead = nativeAead(subtle, CHACHA)
  const xWing = nativeKem(subtle)
  const mlDsa = nativeMlDsa(subtle)

  // Creating a key is not enough, because Deno 2.9 has ML-DSA but refuses to sign with a context.
  const trySigning = async () => (await mlDsa.signingKey(PROBE)).sign(PROBE, PROBE)

  const [hasEd25519, hasX25519, hasXWing, hasMlKem, hasAead, hasMlDsa] = await Promise.all([
    hasCurve('Ed25519'),
    hasCurve('X25519'),
    hasNew(XWING, () => xWing.keyPair(PROBE)),
    hasNew(MLKEM, () => nativeMlKem(subtle).keyPair(new Uint8Array(ML_KEM_SEED_BYTES))),
    hasNew(CHACHA, () => aead.key(PROBE)),
    hasNew({ name: MLDSA, context: PROBE }, trySigning, 'sign'),
  ])
  const mlKem = hasMlKem ? nativeMlKem(subtle) : pureMlKem(random)

  return {
    hash: nativeHash(subtle),
    gcm: nativeAead(subtle, GCM),
    ed25519: hasEd25519 ? nativeEd25519(subtle) : undefined,
    xWing: hasXWing ? xWing : undefined,
    mixedXWing: hasX25519 ? mixedKem(subtle, mlKem, random) : undefined,
    aead: hasAead ? aead : undefined,
    mlDsa: hasMlDsa ? mlDsa : undefined,
  }
}
