// Takes the README's screenshots of the built dashboard in a real browser. The network data and the clock are fixed, so a screenshot
// changes only if the page does. `npm run screenshots` writes the files to docs/images.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { TestBrowser } from '../support/browser.ts'
import { LargeNetwork } from './large-network.ts'
import { OperatorPage } from './network-page.ts'

export const PICTURES = ['network.png', 'history.png', 'administration.png'] as const

const AT_MS = Date.UTC(2026, 10, 22, 9, 30)
const SIZE = { width: 1_030, height: 840 }

/** The steps that prepare the page for each screenshot. */
const STEPS: Readonly<Record<(typeof PICTURES)[number], (tab: OperatorPage, url: string) => Promise<void>>> =
  {
    'network.png': async (tab, url) => {
      await tab.page.goto(`${url}/#network`)
      await tab.settled()
      await tab.shows('#network-freshness', 'Updated every')
      await tab.find('#peer-search').fill('chess')
      await tab.find('#peer-search').press('Enter')
      await tab.shows('.details', 'Links')
    },
    'history.png': async (tab, url) => {
      await tab.page.goto(`${url}/#network`)
      await tab.settled()
      await tab.find('.charts-panel canvas').nth(5).waitFor()
    },
    'administration.png': async (tab, url) => {
      await tab.page.setViewportSize({ ...SIZE, height: 800 })
      await tab.page.goto(`${url}/#admin`)
      await tab.signIn('shown-to-nobody')
      await tab.shows('#audit-rows', 'POST /network/blacklist')
    },
  }

export async function takePictures(folder: string): Promise<void> {
  mkdirSync(folder, { recursive: true })
  const [browser, network] = await Promise.all([
    TestBrowser.launch(),
    LargeNetwork.start({ peers: 110, rooms: 9, links: 240, atMs: AT_MS }),
  ])
  try {
    for (const name of PICTURES) {
      const tab = await OperatorPage.open(browser, '', 'about:blank')
      await freezeEnvironment(tab)
      await STEPS[name](tab, network.url)
      // Clears the focus and scrolls to the top, so that every run takes the same screenshot.
      await tab.page.evaluate(() => {
        ;(document.activeElement as HTMLElement | null)?.blur()
        window.scrollTo(0, 0)
      })
      await replaceVaryingText(tab)
      const part = name === 'history.png' ? tab.find('.charts-panel') : tab.page
      await part.screenshot({ path: join(folder, name), animations: 'disabled', caret: 'hide' })
      await tab.close()
    }
  } finally {
    await Promise.all([browser.close(), network.stop()])
  }
}

/** Replaces the server's port and the response time, which differ in each run. */
async function replaceVaryingText({ page }: OperatorPage): Promise<void> {
  await page.locator('#edge-pill').filter({ hasText: 'Edge up' }).waitFor()
  await page.evaluate(() => {
    for (const [id, text] of [
      ['host', 'waypost.example'],
      ['edge-pill', 'Edge up · 24 ms'],
    ] as const) {
      const element = document.getElementById(id)
      if (element !== null) element.textContent = text
    }
  })
}

async function freezeEnvironment({ page }: OperatorPage): Promise<void> {
  await page.setViewportSize(SIZE)
  await page.emulateMedia({ colorScheme: 'light', reducedMotion: 'reduce' })
  const session = await page.context().newCDPSession(page)
  await session.send('Emulation.setTimezoneOverride', { timezoneId: 'UTC' })
  await page.clock.setFixedTime(AT_MS)
}
