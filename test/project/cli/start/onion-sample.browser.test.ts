// Opens the README's link for onion routing, and does nothing but watch and reload.

import type { Page } from 'playwright-core'
import { expect, it, onTestFinished } from 'vitest'
import { expectAccessible } from '../../../examples/accessibility.ts'
import { startChromium } from '../../../support/pages/browser.ts'
import { startCopy } from './start-copy.ts'

/** The tick that the guide recommends for a slow computer, which would otherwise lose cells. */
const DEV_VARS = 'ICE_SERVERS=[]\nPRIVATE_TICK_MS=3000\n'

async function expectAnswerAndRoute(page: Page): Promise<void> {
  const outcome = page.locator('#headline:is(.finished, .failed)')
  expect(await outcome.innerText({ timeout: 0 })).toBe('Bob has answered: “Got it: Meet at nine”')

  const route = await page.locator('#route text.taken').allTextContents()
  expect(route.join()).toMatch(/^You,Entry \d,Middle \d,Delivery \d,Bob$/)

  const [, entry, middle, delivery] = route
  const cards = await page.locator('#stations li').allInnerTexts()
  expect(cards.slice(1).map((card) => card.split(/\n+/))).toEqual([
    [entry, `Learned of you and ${middle}.`, 'Could not read the message.'],
    [middle, `Learned of ${entry} and ${delivery}.`, 'Could not read the message.'],
    [delivery, `Learned of ${middle} and Bob.`, 'Could not read the message.'],
    ['Bob', `Learned of you and ${delivery}.`, 'Read “Meet at nine”.'],
  ])
}

it('starts its peers, and shows progress, the answer and the route', {
  timeout: 420_000,
}, async () => {
  const { url, running, child, exitCode } = await startCopy({ devVars: DEV_VARS })
  const browser = await startChromium()
  onTestFinished(() => browser.close())

  const page = await browser.newPage({ viewport: { width: 390, height: 844 } })
  await running()
  await page.goto(`${url}/samples/private`)

  const currentStep = await page.locator('#waits .waiting').innerText()
  expect(currentStep).toMatch(/^The edge lists the hops.*\d+ s$/s)

  await expectAnswerAndRoute(page)
  await expectAccessible(page, 'onion', ['iframe'])

  await page.reload()
  await expectAnswerAndRoute(page)

  // The peers have inherited the script's output, which closes only once they have ended too.
  child.kill()
  expect(await exitCode).toBe(0)
})
