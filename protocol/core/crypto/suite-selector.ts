// Chooses an implementation for each algorithm. It uses WebCrypto for the algorithms that the
// platform supports, and JavaScript for the rest. These backends are called *native* and *pure*.
// Support is tested by trying the algorithm with `PROBE`, 32 fixed bytes that are a valid key.

import { type Ed25519, nativeEd25519 } from './ed25519.ts'
import { importX25519Key, mixedKem, nativeMlKem } from './hybrid-kem.ts'
import { identitySignatures } from './identity-keys.ts'
import { pureAead, pureMlDsa, pureMlKem } from './noble.ts'
import type { Subtle } from './subtle-crypto.ts'
import { type Backend, type Hash, type Kem, type MlDsa, PROBE, type Suite } from './suite.ts'
import { nativeAead, nativeHash, nativeKem, nativeMlDsa } from './webcrypto.ts'

export interface SuiteOptions {
  readonly subtle: Subtle | undefined
  readonly random: (length: number) => Uint8Array
}

interface Choice<Implementation> {
  readonly implementation: Implementation
  readonly backend: Backend
}

export async function chooseSuite({ subtle, random }: SuiteOptions): Promise<Suite> {
  // Probe all algorithms in parallel, because the platform runs them on several threads.
  const [hash, aead, mlDsa, ed25519, kem] = await Promise.all([
    chooseHash(subtle),
    chooseNativeOrPure(subtle, nativeAead, (aead) => aead.key(PROBE), pureAead),
    chooseNativeOrPure(subtle, nativeMlDsa, signProbe, pureMlDsa(random)),
    chooseEd25519(subtle),
    chooseKem(subtle, random),
  ])

  return {
    hash: hash.implementation,
    aead: aead.implementation,
    kem: kem.implementation,
    signatures: identitySignatures(hash.implementation, mlDsa.implementation, ed25519),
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

/** Creating a key is not enough, because Deno 2.9 has ML-DSA but refuses to sign with a context. */
async function signProbe(mlDsa: MlDsa): Promise<Uint8Array> {
  const key = await mlDsa.signingKey(PROBE)
  return key.sign(PROBE, PROBE)
}

async function chooseHash(subtle: Subtle | undefined): Promise<Choice<Hash>> {
  if (subtle !== undefined) {
    return { implementation: nativeHash(subtle), backend: 'native' }
  }

  const { pureHash } = await import('./noble-classical.ts')
  return { implementation: pureHash, backend: 'pure' }
}

async function chooseEd25519(subtle: Subtle | undefined): Promise<Ed25519> {
  const native = await tryPlatform(subtle, nativeEd25519, (ed25519) => ed25519.signingKey(PROBE))
  if (native !== undefined) {
    return native
  }

  const { pureEd25519 } = await import('./pure-ed25519.ts')
  return pureEd25519
}

/** Chooses the implementation that `create` returns if it passes `probe`, and otherwise `pure`. */
async function chooseNativeOrPure<Implementation>(
  subtle: Subtle | undefined,
  create: (subtle: Subtle) => Implementation,
  probe: (implementation: Implementation) => Promise<unknown>,
  pure: Implementation,
): Promise<Choice<Implementation>> {
  const native = await tryPlatform(subtle, create, probe)
  if (native !== undefined) {
    return { implementation: native, backend: 'native' }
  }

  return { implementation: pure, backend: 'pure' }
}

/**
 * Creates an implementation on top of WebCrypto, and tries it out with `probe`. Resolves to the
 * implementation if that works, and to undefined if the platform lacks the algorithm.
 */
async function tryPlatform<Implementation>(
  subtle: Subtle | undefined,
  create: (subtle: Subtle) => Implementation,
  probe: (implementation: Implementation) => Promise<unknown>,
): Promise<Implementation | undefined> {
  if (subtle === undefined) {
    return undefined
  }

  try {
    const implementation = create(subtle)
    await probe(implementation)
    return implementation
  } catch {
    // Platforms report a missing algorithm with many different errors.
    return undefined
  }
}

/**
 * Chooses the implementation of X-Wing, a key encapsulation that combines ML-KEM and X25519. Many
 * platforms have only a part of it, so we take the first of these that works:
 *
 * 1. native: WebCrypto's own X-Wing
 * 2. mixed: WebCrypto's ML-KEM and X25519, which we combine ourselves
 * 3. mixed: ML-KEM in JavaScript, with WebCrypto's X25519
 * 4. pure: everything in JavaScript
 */
async function chooseKem(
  subtle: Subtle | undefined,
  random: SuiteOptions['random'],
): Promise<Choice<Kem>> {
  const makeKeyPair = (kem: Kem) => kem.keyPair(PROBE)
  const native = await tryPlatform(subtle, nativeKem, makeKeyPair)
  if (native !== undefined) {
    return { implementation: native, backend: 'native' }
  }

  const withNativeMlKem = (subtle: Subtle) => mixedKem(subtle, nativeMlKem(subtle), random)
  let mixed = await tryPlatform(subtle, withNativeMlKem, makeKeyPair)

  // Here we test only X25519. ML-KEM in JavaScript always works, and creating a key with it would
  // delay the first message on a slow phone.
  const withPureMlKem = (subtle: Subtle) => mixedKem(subtle, pureMlKem(random), random)
  mixed ??= await tryPlatform(subtle, withPureMlKem, () => importX25519Key(subtle as Subtle, PROBE))

  if (mixed !== undefined) {
    return { implementation: mixed, backend: 'mixed' }
  }

  const { pureKem } = await import('./noble-classical.ts')
  return { implementation: pureKem(random), backend: 'pure' }
}
