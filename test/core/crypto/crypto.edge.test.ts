// Compares the cryptography implementations in workerd. The Worker ships only the platform's (see test/project/worker-bundle.test.ts), and
// this test checks it against the JavaScript one.

import { describe, expect, it } from 'vitest'
import { platformSuite } from '../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { differential, type Report } from './differential.ts'
import { everySuite } from './suites.ts'

/** Signatures in JavaScript take five seconds on an idle machine. */
const SLOW = { timeout: 240_000 }

/**
 * The algorithms that workerd implements. ChaCha20-Poly1305 and X-Wing came with 1.20261102.1. The
 * edge needs neither until the pinned version has them. With an older version, the test compares
 * X-Wing from workerd’s X25519 and ML-KEM with noble’s, and ChaCha20-Poly1305 with nothing.
 */
const KNOWN = [
  { hash: 'native', aead: 'pure', kem: 'mixed', signature: 'native' },
  { hash: 'native', aead: 'native', kem: 'native', signature: 'native' },
] as const

describe('cryptography in workerd', () => {
  it('WebCrypto and noble give the same results in workerd', SLOW, async () => {
    const report: Report = await differential(await everySuite())
    const { native } = report.status
    expect(KNOWN).toContainEqual(native)
    expect(report.wrong).toEqual([])
    expect(report.checks).toBeGreaterThan(1_000)
    expect(report.compared).toEqual({
      hash: ['native', 'pure'],
      aead: native?.aead === 'native' ? ['native', 'pure'] : ['pure'],
      kem: native?.kem === 'native' ? ['mixed', 'native', 'pure'] : ['mixed', 'pure'],
      signature: ['native', 'pure'],
    })
  })

  it('the suite of the Worker gives the same results', async () => {
    const { pure } = await everySuite()
    const platform = await platformSuite(crypto.subtle as unknown as Subtle)
    const report = await differential({ pure, platform: { ...pure, ...platform } })
    expect(report.wrong).toEqual([])
  })
})
