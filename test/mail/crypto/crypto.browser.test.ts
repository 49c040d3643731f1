// Tests HPKE and mail encryption in Chromium with each cryptography backend.

import { afterAll, expect, it } from 'vitest'
import type * as Differential from '../../core/crypto/differential.ts'
import type * as Suites from '../../core/crypto/suites.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { pageScript } from '../../support/pages/page-script.ts'
import type * as Comparison from './comparison.ts'

declare global {
  var mailCryptography: typeof Differential & typeof Suites & typeof Comparison
}

let browser: TestBrowser
afterAll(async () => {
  await browser?.close()
})

it('all cryptography backends in Chromium are compatible with each other', {
  timeout: 240_000,
}, async () => {
  const script = await pageScript(
    'mailCryptography',
    `export { differential } from './test/core/crypto/differential.ts'
export { everySuite } from './test/core/crypto/suites.ts'
export { MAIL_COMPARISONS } from './test/mail/crypto/comparison.ts'`,
  )

  browser = await TestBrowser.launch()
  const page = await browser.page()
  await page.evaluate(script)
  const report = await page.evaluate(async () => {
    const { differential, everySuite, MAIL_COMPARISONS } = mailCryptography
    return differential(await everySuite(), MAIL_COMPARISONS)
  })
  expect(report.wrong).toEqual([])
  expect(report.checks).toBeGreaterThan(100)
})
