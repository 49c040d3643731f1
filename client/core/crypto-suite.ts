// Chooses the cryptography of this page or process, once for all of its clients.

import { nativeSuite } from '../../protocol/core/crypto/native-suite.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import type { Suite } from '../../protocol/core/crypto/suite.ts'

let chosen: Promise<Suite> | undefined

/** Resolves to the best implementation of each algorithm. Algorithms that the platform lacks are loaded as JavaScript. */
export function openSuite(): Promise<Suite> {
  // A page on plain http has no `crypto.subtle`.
  const subtle = (globalThis.crypto as Crypto | undefined)?.subtle as unknown as Subtle | undefined
  const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))
  chosen ??= nativeSuite(subtle as Subtle, random).catch(async () =>
    (await import('../../protocol/core/crypto/suite-selector.ts')).chooseSuite({ subtle, random }),
  )
  return chosen
}
