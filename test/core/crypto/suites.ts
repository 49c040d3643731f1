// The suites that the crypto tests use. They differ in how much the platform implements.

import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import type { Backend, Suite } from '../../../protocol/core/crypto/suite.ts'
import { chooseSuite } from '../../../protocol/core/crypto/suite-selector.ts'

export const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))

const platform = crypto.subtle as unknown as Subtle

/** The algorithms that a platform with a `mixed` backend lacks. */
const NEWEST = ['ChaCha20-Poly1305', 'MLKEM768-X25519', 'ML-DSA-65']

const importOlderKey: Subtle['importKey'] = (...args) =>
  NEWEST.includes(args[2] as string)
    ? Promise.reject(new Error('not supported'))
    : platform.importKey(...args)

/** Returns the suite that a client chooses on a platform whose best backend is the given one. */
export function suiteOf(best: Backend): Promise<Suite> {
  const platforms = {
    native: platform,
    mixed: platformWith({ importKey: importOlderKey }),
    pure: undefined,
  }

  return chooseSuite({ subtle: platforms[best], random })
}

export const BACKENDS = ['native', 'mixed', 'pure'] as const

/** The platform’s WebCrypto, with some parts removed or replaced. */
export function platformWith(own: Readonly<Record<string, unknown>>): Subtle {
  return new Proxy(platform, {
    get: (target, name) => {
      if (typeof name === 'string' && name in own) {
        return own[name]
      }

      const value: unknown = Reflect.get(target, name)
      return typeof value === 'function' ? value.bind(target) : value
    },
  })
}

export const SUITE_NAMES = [...BACKENDS, 'no lattice'] as const
export type SuiteName = (typeof SUITE_NAMES)[number]
/** Pairs each suite with the next. If all these pairs agree, then all suites agree. */
export const SUITE_PAIRS = SUITE_NAMES.map(
  (one, i) => [one, SUITE_NAMES[(i + 1) % SUITE_NAMES.length] as SuiteName] as const,
)

/**
 * Returns all suites that this host supports. `no lattice` simulates a platform that has X25519 and
 * nothing newer.
 */
export async function everySuite(): Promise<Record<SuiteName, Suite>> {
  const subtle = platformWith({
    importKey: importOlderKey,
    encapsulateBits: undefined,
    decapsulateBits: undefined,
  })

  return {
    native: await suiteOf('native'),
    mixed: await suiteOf('mixed'),
    pure: await suiteOf('pure'),
    'no lattice': await chooseSuite({ subtle, random }),
  }
}
