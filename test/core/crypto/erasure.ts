// Observes the secrets that pass through a cipher suite, so that a test can check that their owner
// has overwritten them.

import type { Suite } from '../../../protocol/core/crypto/suite.ts'

/**
 * `extracted` holds the results of HKDF-Extract, except for those without a salt, which HPKE uses
 * only to hash public values.
 */
export type SecretKind = 'seed' | 'shared' | 'extracted' | 'expanded' | 'cipherKey'

export function watchSecrets(base: Suite) {
  const seen: { readonly kind: SecretKind; readonly bytes: Uint8Array }[] = []
  const note = (kind: SecretKind, bytes: Uint8Array) => {
    seen.push({ kind, bytes })
    return bytes
  }
  const suite: Suite = {
    ...base,
    hash: {
      ...base.hash,
      extract: async (salt, secret) => {
        const key = await base.hash.extract(salt, secret)
        return salt.length === 0 ? key : note('extracted', key)
      },
      expand: async (...args) => note('expanded', await base.hash.expand(...args)),
    },
    gcm: { key: (bytes) => base.gcm.key(note('cipherKey', bytes)) },
    aead: { key: (bytes) => base.aead.key(note('cipherKey', bytes)) },
    kem: {
      keyPair: async (seed) => {
        const pair = await base.kem.keyPair(note('seed', seed))
        const decapsulate = async (ciphertext: Uint8Array) => {
          const secret = await pair.decapsulate(ciphertext)
          return secret && note('shared', secret)
        }

        return { publicKey: pair.publicKey, decapsulate }
      },
      encapsulate: async (publicKey) => {
        const made = await base.kem.encapsulate(publicKey)
        return made && { ...made, sharedSecret: note('shared', made.sharedSecret) }
      },
    },
  }

  /**
   * Returns the secrets of these kinds that have not been overwritten. It throws if there never was
   * one, so no test passes vacuously.
   */
  const remaining = (...kinds: readonly SecretKind[]) => {
    for (const kind of kinds) {
      if (!seen.some((one) => one.kind === kind)) {
        throw new Error(`no secret of the kind "${kind}" was used`)
      }
    }

    return seen.filter(({ kind, bytes }) => kinds.includes(kind) && !isErased(bytes))
  }

  return { suite, remaining }
}

export const isErased = (bytes: Uint8Array) => bytes.every((byte) => byte === 0)
