// Draws digits on the pad of the training example, as someone would with a mouse.

import type { Page } from 'playwright-core'

/** The strokes of each digit, as SVG paths in a square of 100 by 100. */
const STROKES = [
  ['M50 12C18 14 18 86 48 88C82 88 82 12 47 13'],
  ['M52 12L49 88'],
  ['M28 30C35 5 75 8 70 36C66 55 42 70 26 85L78 84'],
  ['M29 20C65 0 88 40 44 48C92 48 72 104 26 81'],
  ['M34 12L26 54L76 53', 'M64 13L62 89'],
  ['M73 14L35 15L31 47C85 30 85 105 27 82'],
  ['M62 11C28 25 18 86 50 88C80 88 80 42 32 60'],
  ['M25 17L75 16L44 88'],
  ['M66 20C50 0 10 24 50 48C88 72 62 90 48 88C22 86 24 64 50 47Q72 33 66 20'],
  ['M68 22C45 -2 12 42 42 49Q64 50 68 22L64 89'],
]
const POINTS_PER_STROKE = 30

/** With a `scale` below 1, the digit is smaller, and in the top left corner. */
export async function drawDigit(page: Page, digit: number, scale = 1): Promise<void> {
  await page.getByRole('button', { name: 'Clear' }).click()
  const pad = (await page.locator('#pad').boundingBox())!
  const unit = (scale * pad.width) / 100

  for (const stroke of STROKES[digit]!) {
    const points = await page.evaluate(trace, [stroke, POINTS_PER_STROKE] as const)
    for (const [i, { x, y }] of points.entries()) {
      await page.mouse.move(pad.x + x * unit, pad.y + y * unit)
      if (i === 0) {
        await page.mouse.down()
      }
    }

    await page.mouse.up()
  }
}

function trace([stroke, count]: readonly [string, number]) {
  const path = document.createElementNS('http://www.w3.org/2000/svg', 'path')
  path.setAttribute('d', stroke)

  return Array.from({ length: count }, (_, i) => {
    const { x, y } = path.getPointAtLength((path.getTotalLength() * i) / (count - 1))
    return { x, y }
  })
}
