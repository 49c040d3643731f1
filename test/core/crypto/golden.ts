// Provides a suite with fixed randomness, and a summary of long messages for golden tests. The
// summary has the length, the SHA-256, and the first and last bytes, which help to explain a
// difference.

import { createHash } from 'node:crypto'
import { identitySignatures } from '../../../protocol/core/crypto/identity-keys.ts'
import { pureAead, pureMlDsa } from '../../../protocol/core/crypto/noble.ts'
import {
  pureEd25519,
  pureGcm,
  pureHash,
  pureKem,
} from '../../../protocol/core/crypto/noble-classical.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'

/** Returns pseudorandom bytes that are the same in each run. */
export function fixedRandom(name: string): (length: number) => Uint8Array {
  let drawn = 0
  return (length) => {
    const blocks: Buffer[] = []
    for (let got = 0; got < length; got += 32) {
      blocks.push(createHash('sha256').update(`${name} ${drawn++}`).digest())
    }

    return new Uint8Array(Buffer.concat(blocks).subarray(0, length))
  }
}

export function fixedSuite(name: string): Suite {
  const random = fixedRandom(name)
  return {
    hash: pureHash,
    gcm: pureGcm,
    aead: pureAead,
    kem: pureKem(random),
    signatures: identitySignatures(pureHash, pureMlDsa(random), pureEd25519),
    ed25519: pureEd25519,
    random,
    status: { hash: 'pure', aead: 'pure', kem: 'pure', signature: 'pure' },
  }
}

export const hex = (bytes: Uint8Array) => Buffer.from(bytes).toString('hex')

export function digest(bytes: Uint8Array): string {
  const hash = createHash('sha256').update(bytes).digest('hex')
  return `${bytes.length} ${hash} ${hex(bytes.subarray(0, 16))}..${hex(bytes.subarray(-8))}`
}
