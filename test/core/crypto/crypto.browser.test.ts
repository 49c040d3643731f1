// Compares all cryptography implementations in real Chromium. Covers each primitive, as well as two
// peers that connect while one uses WebCrypto and the other pure JavaScript.

import type { Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { TestBrowser } from '../../support/pages/browser.ts'
import { pageScript } from '../../support/pages/page-script.ts'
import type * as Differential from './differential.ts'
import type { Report } from './differential.ts'
import type * as Disagreements from './findings.ts'
import type * as Meetings from './meetings.ts'
import type * as Suites from './suites.ts'

declare global {
  var cryptography: typeof Differential & typeof Disagreements & typeof Meetings & typeof Suites
}

/**
 * The JavaScript implementation of signatures needs five seconds for these tests, even on an idle
 * machine.
 */
const SLOW = { timeout: 240_000 }

/**
 * The algorithms that Chromium implements natively: all of them since version 150, and only SHA-256
 * and X25519 before that. The test compares each with the JavaScript implementation.
 */
const KNOWN = [
  { hash: 'native', aead: 'native', kem: 'native', signature: 'native' },
  { hash: 'native', aead: 'pure', kem: 'mixed', signature: 'pure' },
] as const

let browser: TestBrowser
let page: Page

beforeAll(async () => {
  const script = await pageScript(
    'cryptography',
    `export { differential } from './test/core/crypto/differential.ts'
export { Findings } from './test/core/crypto/findings.ts'
export { compareMeetings } from './test/core/crypto/meetings.ts'
export { everySuite } from './test/core/crypto/suites.ts'`,
  )

  browser = await TestBrowser.launch()
  page = await browser.page()
  await page.evaluate(script)
})
afterAll(async () => {
  await browser?.close()
})

describe('cryptography in Chromium', () => {
  it('gives the same results with every implementation', SLOW, async () => {
    const report: Report = await page.evaluate(async () =>
      cryptography.differential(await cryptography.everySuite()),
    )
    const native = report.status.native
    expect(KNOWN).toContainEqual(native)
    expect(report.wrong).toEqual([])
    expect(report.checks).toBeGreaterThan(1_000)
    const all = native?.aead === 'native'
    expect(report.compared).toEqual({
      hash: ['native', 'pure'],
      aead: all ? ['native', 'pure'] : ['pure'],
      kem: all ? ['mixed', 'native', 'pure'] : ['mixed', 'pure'],
      signature: all ? ['native', 'pure'] : ['pure'],
    })
  })

  it.each([
    ['native', 'pure'],
    ['pure', 'native'],
  ] as const)(
    'lets two peers exchange messages when they use the %s and the %s implementation',
    async (one, other) => {
      const found = await page.evaluate(
        async ([one, other]) => {
          const { compareMeetings, everySuite, Findings } = cryptography
          const suites = await everySuite()
          const findings = new Findings()
          await compareMeetings(suites[one], suites[other], findings)

          return { wrong: findings.wrong, checks: findings.checks }
        },
        [one, other] as const,
      )

      // A comparison stops early when it fails, so the count confirms that all checks ran.
      expect(found).toEqual({ wrong: [], checks: 6 })
    },
  )

  it('fails the comparison if one implementation is deliberately faulty', async () => {
    const wrong = await page.evaluate(async () => {
      const { native } = await cryptography.everySuite()
      const aead = { key: (bytes: Uint8Array) => native.aead.key(bytes.toReversed()) }
      const gcm = { key: (bytes: Uint8Array) => native.gcm.key(bytes.toReversed()) }
      return (await cryptography.differential({ right: native, wrong: { ...native, aead, gcm } }))
        .wrong
    })

    expect(wrong.filter((what) => what.startsWith('aead, right with wrong'))).not.toEqual([])
    expect(wrong.filter((what) => what.startsWith('link, wrong with right'))).not.toEqual([])
    expect(wrong.filter((what) => what.includes('wrong with wrong'))).toEqual([])
  })
})
