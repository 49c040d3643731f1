// Checks an example's page with axe, in the light and the dark theme.

import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import { expect } from 'vitest'

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8')

/**
 * Also checks that the page fits its window. Set WAYPOST_SCREENSHOTS to a folder to see the pages
 * that have a name. `excluded` has the selectors of parts that axe should skip.
 */
export async function expectAccessible(
  page: Page,
  name?: string,
  excluded: readonly string[] = [],
): Promise<void> {
  await page.evaluate(AXE)

  for (const colorScheme of ['dark', 'light'] as const) {
    // An element that is fading in has too little contrast.
    await page.emulateMedia({ colorScheme, reducedMotion: 'reduce' })

    const folder = process.env.WAYPOST_SCREENSHOTS
    if (folder && name) {
      await page.screenshot({ path: join(folder, `${name}-${colorScheme}.png`) })
    }

    // Only the colors differ between the themes.
    const rules = colorScheme === 'dark' ? "runOnly: ['color-contrast']" : ''
    const violations = `axe.run({ exclude: ${JSON.stringify(excluded)} }, { resultTypes: ['violations'], ${rules} })
      .then(({ violations }) => violations.map(({ id, nodes }) => id + ' ' + nodes[0].html))`
    expect.soft(await page.evaluate(violations)).toEqual([])
  }

  expect(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth)).toBe(true)
}
