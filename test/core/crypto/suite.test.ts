// Tests how implementations are chosen, and compares them with each other in Node.
// test/core/crypto/crypto.edge.test.ts does the same in workerd, and
// test/core/crypto/crypto.browser.test.ts in Chromium.

import { beforeAll, describe, expect, it } from 'vitest'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { COMPARISONS, differential } from './differential.ts'
import { Findings } from './findings.ts'
import { everySuite, SUITE_PAIRS, type SuiteName } from './suites.ts'

let suites: Record<SuiteName, Suite>
beforeAll(async () => {
  suites = await everySuite()
})

describe('the default suite', () => {
  it('uses the native implementation of every algorithm that the platform supports, and reports which ones are native', () => {
    expect(suites.native.status).toMatchObject({
      hash: 'native',
      aead: 'native',
      signature: 'native',
    })

    expect(['native', 'mixed']).toContain(suites.native.status.kem)
    const mixed = { hash: 'native', aead: 'pure', kem: 'mixed', signature: 'pure' }
    expect(suites.mixed.status).toEqual(mixed)
    expect(suites['no lattice'].status).toEqual(mixed)
    expect(suites.pure.status).toEqual({
      hash: 'pure',
      aead: 'pure',
      kem: 'pure',
      signature: 'pure',
    })
  })
})

describe.each(SUITE_PAIRS)('%s with %s', (one, other) => {
  it.each(Object.entries(COMPARISONS))('gives the same results for %s', async (_, compare) => {
    const findings = new Findings()
    await compare(suites[one], suites[other], findings)
    expect(findings.wrong).toEqual([])
    expect(findings.checks).toBeGreaterThan(5)
  })
})

const spoil = (bytes: Uint8Array) => bytes.map((byte, i) => (i === 9 ? byte ^ 1 : byte))

/** Suites that each have one faulty algorithm, simulating a platform bug. */
const MISTAKES: Readonly<Record<string, (right: Suite) => Suite>> = {
  hash: (right) => ({
    ...right,
    hash: { ...right.hash, sha256: async (...parts) => spoil(await right.hash.sha256(...parts)) },
  }),
  aead: (right) => ({
    ...right,
    aead: {
      key: async (bytes) => {
        const key = await right.aead.key(bytes)
        return { ...key, seal: (nonce, _, text) => key.seal(nonce, new Uint8Array(), text) }
      },
    },
  }),
  kem: (right) => ({
    ...right,
    kem: {
      ...right.kem,
      encapsulate: async (key) => {
        const made = await right.kem.encapsulate(key)
        return made && { ...made, sharedSecret: spoil(made.sharedSecret) }
      },
    },
  }),
  signature: (right) => ({
    ...right,
    signatures: {
      ...right.signatures,
      verify: (key, _, ...what) => right.signatures.verify(key, new Uint8Array(), ...what),
    },
  }),
}

describe('the comparison of implementations', () => {
  it.each(Object.keys(MISTAKES))('detects a faulty %s', async (algorithm) => {
    const wrong = MISTAKES[algorithm]?.(suites.native) as Suite
    const report = await differential({ right: suites.native, wrong })
    expect(
      report.wrong.filter((what) => what.startsWith(`${algorithm}, right with wrong`)),
    ).not.toEqual([])
    expect(report.wrong.filter((what) => what.includes('right with right'))).toEqual([])
  })
})
