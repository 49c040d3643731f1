// Saves a screenshot of each example to docs/images/examples. Run `npm run build` first, and
// install the fonts Inter and Noto Color Emoji.
//
//   node scripts/examples/screenshots.ts [example…] [--variants folder]
//
// `--variants` also saves each example at desktop and phone size, in light and dark, for review.

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { TestBrowser } from '../../test/support/pages/browser.ts'
import { root } from '../paths.ts'
import { SCENES } from './scenes.ts'
import { DESKTOP, withExample } from './stage.ts'

const SIZES = { desktop: DESKTOP, phone: { width: 375, height: 680 } }
const { values, positionals } = parseArgs({
  options: { variants: { type: 'string' } },
  allowPositionals: true,
})
const folder = join(root, 'docs', 'images', 'examples')
mkdirSync(folder, { recursive: true })

const browser = await TestBrowser.launch()
try {
  for (const [example, scene] of Object.entries(SCENES)) {
    if (positionals.length > 0 && !positionals.includes(example)) {
      continue
    }

    await withExample(browser, example, async (open) => {
      const page = await scene(open)
      await page.emulateMedia({ reducedMotion: 'reduce' })
      await page.mouse.move(0, 0)
      await page.evaluate(() => (document.activeElement as HTMLElement).blur())

      const session = await page.context().newCDPSession(page)
      const { data } = await session.send('Page.captureScreenshot', { format: 'webp', quality: 88 })
      writeFileSync(join(folder, `${example}.webp`), data, 'base64')

      if (values.variants === undefined) {
        return
      }

      for (const [size, viewport] of Object.entries(SIZES)) {
        for (const colorScheme of ['light', 'dark'] as const) {
          await page.setViewportSize(viewport)
          await page.emulateMedia({ colorScheme })
          await page.screenshot({
            path: join(values.variants, `${example}-${size}-${colorScheme}.png`),
          })
        }
      }
    })

    console.log(`Saved ${example}.webp`)
  }
} finally {
  await browser.close()
}
