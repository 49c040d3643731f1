// Chooses an implementation for each algorithm. It uses WebCrypto for the algorithms that the
// platform supports, and JavaScript for the rest.

import { type Ed25519, nativeEd25519 } from './ed25519.ts'
import { curveKey, mixedKem, nativeLattice } from './hybrid-kem.ts'
import { identitySignatures } from './identity-keys.ts'
import { nobleLattice, pureAead, pureMlDsa } from './noble.ts'
import type { Subtle } from './subtle-crypto.ts'
import { type Backend, type Hash, type Kem, type MlDsa, PROBE, type Suite } from './suite.ts'
import { nativeAead, nativeHash, nativeKem, nativeMlDsa } from './webcrypto.ts'

export interface SuiteOptions {
  readonly subtle: Subtle | undefined
  readonly random: (length: number) => Uint8Array
}

interface Chosen<Part> {
  readonly part: Part
  readonly backend: Backend
}

/** Creating a key is not enough, because Deno 2.9 has ML-DSA but refuses to sign with a context. */
const signProbe = async (mlDsa: MlDsa) => (await mlDsa.signingKey(PROBE)).sign(PROBE, PROBE)

export async function chooseSuite({ subtle, random }: SuiteOptions): Promise<Suite> {
  // Probe all algorithms in parallel, because the platform runs them on several threads.
  const [hash, aead, mlDsa, ed25519, kem] = await Promise.all([
    chooseHash(subtle),
    choose(subtle, nativeAead, (aead) => aead.key(PROBE), pureAead),
    choose(subtle, nativeMlDsa, signProbe, pureMlDsa(random)),
    chooseEd25519(subtle),
    chooseKem(subtle, random),
  ])

  return {
    hash: hash.part,
    aead: aead.part,
    kem: kem.part,
    signatures: identitySignatures(hash.part, mlDsa.part, ed25519),
    ed25519,
    random,
    status: {
      hash: hash.backend,
      aead: aead.backend,
      kem: kem.backend,
      signature: mlDsa.backend,
    },
  }
}

async function chooseHash(subtle: Subtle | undefined): Promise<Chosen<Hash>> {
  if (subtle !== undefined) {
    return { part: nativeHash(subtle), backend: 'native' }
  }

  return { part: (await import('./noble-classical.ts')).pureHash, backend: 'pure' }
}

async function chooseEd25519(subtle: Subtle | undefined): Promise<Ed25519> {
  const native = await tryPlatform(subtle, nativeEd25519, (ed25519) => ed25519.signingKey(PROBE))
  return native ?? (await import('./pure-ed25519.ts')).pureEd25519
}

async function choose<Part>(
  subtle: Subtle | undefined,
  open: (subtle: Subtle) => Part,
  makeKey: (part: Part) => Promise<unknown>,
  pure: Part,
): Promise<Chosen<Part>> {
  const part = await tryPlatform(subtle, open, makeKey)
  return part === undefined ? { part: pure, backend: 'pure' } : { part, backend: 'native' }
}

/**
 * Tests whether the platform supports an algorithm by creating a key. Resolves to undefined if it
 * does not.
 */
async function tryPlatform<Part>(
  subtle: Subtle | undefined,
  open: (subtle: Subtle) => Part,
  makeKey: (part: Part) => Promise<unknown>,
): Promise<Part | undefined> {
  try {
    const part = subtle && open(subtle)
    if (part !== undefined) {
      await makeKey(part)
    }

    return part
  } catch {
    return undefined
  }
}

/**
 * Many platforms have X25519 but no ML-KEM, so the two halves of X-Wing may come from different
 * backends.
 */
async function chooseKem(
  subtle: Subtle | undefined,
  random: SuiteOptions['random'],
): Promise<Chosen<Kem>> {
  const makeKey = (kem: Kem) => kem.keyPair(PROBE)
  const part = await tryPlatform(subtle, nativeKem, makeKey)
  if (part !== undefined) {
    return { part, backend: 'native' }
  }

  const mixed =
    (await tryPlatform(
      subtle,
      (subtle) => mixedKem(subtle, nativeLattice(subtle), random),
      makeKey,
    )) ??
    // Only the X25519 half needs a test here. Creating an ML-KEM key in JavaScript would delay the
    // first message on a slow phone.
    (await tryPlatform(
      subtle,
      (subtle) => mixedKem(subtle, nobleLattice(random), random),
      () => curveKey(subtle as Subtle, PROBE),
    ))

  if (mixed !== undefined) {
    return { part: mixed, backend: 'mixed' }
  }

  return { part: (await import('./noble-classical.ts')).pureKem(random), backend: 'pure' }
}
