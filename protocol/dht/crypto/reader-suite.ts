// Chooses the algorithms of a reader without a client. It only hashes and verifies, so it does
// without the key exchange that a client's suite always contains. As there, an algorithm in
// JavaScript is downloaded only if WebCrypto lacks it.

import { nativeEd25519 } from '../../core/crypto/ed25519.ts'
import { identitySignatures } from '../../core/crypto/identity-keys.ts'
import { createProbes, type SuiteOptions } from '../../core/crypto/probes.ts'
import type { Hash, Signatures } from '../../core/crypto/suite.ts'
import { nativeHash, nativeMlDsa } from '../../core/crypto/webcrypto.ts'

const importClassical = () => import('../../core/crypto/pure-ed25519.ts')
const importMlDsa = () => import('../../core/crypto/pure-ml-dsa.ts')

export async function chooseHash({ subtle, load }: Required<SuiteOptions>): Promise<Hash> {
  return subtle ? nativeHash(subtle) : (await load(importClassical)).pureHash
}

export async function chooseSignatures(options: Required<SuiteOptions>): Promise<Signatures> {
  const { subtle, supports, random, load } = options
  const probes = subtle && createProbes(subtle, supports)

  const hasMlDsa = subtle && (await probes?.canSignWith(nativeMlDsa(subtle)))
  const mlDsa = hasMlDsa ? nativeMlDsa(subtle) : (await load(importMlDsa)).pureMlDsa(random)

  const hasEd25519 = subtle && (await probes?.hasCurve('Ed25519'))
  const ed25519 = hasEd25519 ? nativeEd25519(subtle) : (await load(importClassical)).pureEd25519

  return identitySignatures(await chooseHash(options), mlDsa, ed25519)
}
