// Tests signing out in a browser, where the tabs share IndexedDB and the page may be offline.

import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { goesOffline, TestBrowser } from '../../support/pages/browser.ts'

let browser: TestBrowser
beforeAll(async () => {
  browser = await TestBrowser.launch({ asPublished: true })
})
afterAll(() => browser?.close())

const connectIn = (page: Page) =>
  page.evaluate(`(async () => {
    globalThis.waypost = await sdk.createClient({ edge: '/edge', identity: 'ada' }).ready
    globalThis.reason = new Promise((resolve) => waypost.on('close', (error) => resolve(error.code)))
  })()`)

it('signing out while offline closes every tab, and leaves no database behind', async () => {
  const one = await browser.page()
  const two = await browser.tabBeside(one)
  await Promise.all([connectIn(one), connectIn(two)])
  await goesOffline(one)
  await one.evaluate('waypost.signOut()')
  expect([await one.evaluate('reason'), await two.evaluate('reason')]).toEqual([
    'signed-out',
    'signed-out',
  ])
  expect(await two.evaluate('indexedDB.databases()')).toEqual([])
})
