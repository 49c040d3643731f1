// Chooses an implementation for each algorithm: WebCrypto's if the platform has it, and otherwise
// one in JavaScript. Those are in three downloads:
//
// - hybrid-kem.ts has X-Wing with its ML-KEM, and loads while the first socket opens.
// - noble.ts has ChaCha20-Poly1305 and ML-DSA, and loads on first use.
// - noble-classical.ts loads at once, but only in old browsers and on plain HTTP.

import { lazy } from '../base/promises.ts'
import { nativeEd25519 } from './ed25519.ts'
import { identitySignatures } from './identity-keys.ts'
import { createProbes, type SuiteOptions } from './probes.ts'
import type { Subtle } from './subtle-crypto.ts'
import { type Aead, type Backend, type Kem, type MlDsa, PROBE, type Suite } from './suite.ts'
import { CHACHA, GCM, nativeAead, nativeHash, nativeKem, nativeMlDsa, XWING } from './webcrypto.ts'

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

  const isKemMixed = subtle && native?.hasX25519 && !native.xWing
  const loadMixedKem = (subtle: Subtle) =>
    load(() => import('./hybrid-kem.ts')).then((code) => code.chooseMixedKem(subtle, options))
  const mixedKem = isKemMixed ? lazyKem(() => loadMixedKem(subtle)) : undefined
  const kem = native?.xWing ?? mixedKem ?? (await loadClassical()).pureKem(random)

  return {
    hash,
    gcm,
    kem,
    ed25519,
    random,
    aead: native?.aead ?? pureAead,
    signatures: identitySignatures(hash, native?.mlDsa ?? pureMlDsa, ed25519),
    preload: () =>
      Promise.all([kem.load?.(), native?.aead && native.mlDsa ? undefined : loadNoble()]),
    status: {
      hash: backendOf(native),
      aead: backendOf(native?.aead),
      kem: isKemMixed ? 'mixed' : backendOf(native?.xWing),
      signature: backendOf(native?.mlDsa),
    },
  }
}

function lazyKem(download: () => Promise<Kem>): Kem {
  let loaded: Kem | undefined
  const load = lazy(async () => {
    loaded = await download()
    return loaded
  })

  return {
    get load() {
      return loaded ? undefined : load
    },
    async keyPair(seed) {
      // The caller may erase its seed during the download.
      const copy = seed.slice()
      return load()
        .then((kem) => kem.keyPair(copy))
        .finally(() => copy.fill(0))
    },
    encapsulate: async (publicKey) => (await load()).encapsulate(publicKey),
  }
}

function backendOf(native: object | undefined): Backend {
  return native === undefined ? 'pure' : 'native'
}

async function findNativeAlgorithms(subtle: Subtle, { supports }: SuiteOptions) {
  const { hasCurve, hasNew, canSignWith } = createProbes(subtle, supports)
  const aead = nativeAead(subtle, CHACHA)
  const xWing = nativeKem(subtle)
  const mlDsa = nativeMlDsa(subtle)

  const [hasEd25519, hasX25519, hasXWing, hasAead, hasMlDsa] = await Promise.all([
    hasCurve('Ed25519'),
    hasCurve('X25519'),
    hasNew(XWING, () => xWing.keyPair(PROBE)),
    hasNew(CHACHA, () => aead.key(PROBE)),
    canSignWith(mlDsa),
  ])

  return {
    hash: nativeHash(subtle),
    gcm: nativeAead(subtle, GCM),
    ed25519: hasEd25519 ? nativeEd25519(subtle) : undefined,
    xWing: hasXWing ? xWing : undefined,
    hasX25519,
    aead: hasAead ? aead : undefined,
    mlDsa: hasMlDsa ? mlDsa : undefined,
  }
}
