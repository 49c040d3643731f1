// Compares the cryptography implementations in workerd. The Worker ships only the native
// implementation (see test/project/package/worker-bundle.test.ts), and this test checks it against
// the JavaScript implementation.

import { describe, expect, it } from 'vitest'
import { platformSuite } from '../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { differential, type Report } from './differential.ts'
import { everySuite } from './suites.ts'

/**
 * The JavaScript implementation of signatures needs five seconds for these tests, even on an idle
 * machine.
 */
const SLOW = { timeout: 240_000 }

/**
 * The algorithms that workerd implements natively. ChaCha20-Poly1305 and X-Wing were added in
 * 1.20261102.1, and the edge needs neither until the pinned version has them. On older versions,
 * the test skips ChaCha20-Poly1305. It builds X-Wing from workerd’s X25519 and ML-KEM, and compares
 * that with noble’s implementation.
 */
const KNOWN = [
  { hash: 'native', aead: 'pure', kem: 'mixed', signature: 'native' },
  { hash: 'native', aead: 'native', kem: 'native', signature: 'native' },
] as const

describe('cryptography in workerd', () => {
  it('gives the same results with WebCrypto and with noble', SLOW, async () => {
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

  it('gives the same results with the suite that the Worker ships', async () => {
    const { pure } = await everySuite()
    const platform = await platformSuite(crypto.subtle as unknown as Subtle)
    const report = await differential({ pure, platform: { ...pure, ...platform } })
    expect(report.wrong).toEqual([])
  })
})
