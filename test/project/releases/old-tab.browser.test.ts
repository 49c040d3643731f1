// Bob has forgotten a tab, which leads his mail, when the application moves to a later release.

import type { Page } from 'playwright-core'
import { afterEach, beforeEach, expect, it } from 'vitest'
import type { Waypost } from '../../../client/index.ts'
import { pageSdk, TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { withNextDeviceFormat, withNextWireVersion } from './next-release.ts'

declare global {
  var mailTab: { readonly waypost: Waypost; readonly inbox: unknown[] }
}

let edge: LocalEdge
let browser: TestBrowser

beforeEach(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})

afterEach(async () => {
  await browser?.close()
  await edge?.stop()
})

/** Loads a release into an empty page, and starts a client with the browser's identity. */
async function startClient(page: Page, toRelease = (bundle: string) => bundle): Promise<Page> {
  const body = toRelease(await pageSdk())
  await page.route('**/sdk.js', (route) => route.fulfill({ body, contentType: 'text/javascript' }))
  await page.goto(browser.url)
  await page.waitForFunction('globalThis.ready')

  await page.evaluate((url) => {
    const waypost = sdk.createTestClient(url, { identity: 'me' })
    globalThis.mailTab = { waypost, inbox: [] }
    waypost.channel('mail').on('message', (text) => void mailTab.inbox.push(text))
  }, edge.url)

  return page
}

const expectToLead = (tab: Page) =>
  expect
    .poll(() => tab.evaluate(() => mailTab.waypost.status().report))
    .toMatchObject({ mail: { state: 'open' } })

const expectToBeOutdated = (tab: Page) =>
  expect
    .poll(() => tab.evaluate(() => [mailTab.waypost.state, mailTab.waypost.error?.code]))
    .toEqual(['closed', 'version-mismatch'])

async function expectToGetMail(tab: Page, sender: Page): Promise<void> {
  await expectToLead(tab)

  const to = await tab.evaluate(async () => (await mailTab.waypost.ready).id)
  await sender.evaluate(async (to) => {
    await mailTab.waypost.channel('mail').send('hello', { to })
  }, to)

  await expect.poll(() => tab.evaluate(() => mailTab.inbox)).toEqual(['hello'])
}

it('leaves the mail to a new tab once the edge refuses its wire version', async () => {
  const oldTab = await startClient(await browser.emptyPage())
  await expectToLead(oldTab)

  await edge.upgrade(withNextWireVersion)
  const newTab = await startClient(await oldTab.context().newPage(), withNextWireVersion)
  const sender = await startClient(await browser.emptyPage(), withNextWireVersion)

  await expectToGetMail(newTab, sender)
  await expectToBeOutdated(oldTab)
})

it('stops once a new tab has upgraded the database, and does not start again', async () => {
  const oldTab = await startClient(await browser.emptyPage())
  await expectToLead(oldTab)

  const newTab = await startClient(await oldTab.context().newPage(), withNextDeviceFormat)
  await expectToBeOutdated(oldTab)

  const rolledBackTab = await startClient(await oldTab.context().newPage())
  await expectToBeOutdated(rolledBackTab)

  await expectToGetMail(newTab, await startClient(await browser.emptyPage()))
})
