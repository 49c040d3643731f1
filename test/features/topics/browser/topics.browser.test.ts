// Tests topics in Chromium, with direct links between the subscribers.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../../../support/pages/browser.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { converse, hasNeighbours, subscribeIn } from './pages.ts'

let edge: LocalEdge
let browser: TestBrowser
beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

it('keeps delivering over links while the edge is down, and a subscriber without the mesh catches up afterwards', async () => {
  const first = await browser.page()
  const pages = [first]
  while (pages.length < 4) {
    pages.push(await browser.tabBeside(first))
  }

  const hidden = await browser.tabBeside(first)
  for (const page of pages) {
    await subscribeIn(page, edge.url, 'talk')
  }

  await subscribeIn(hidden, edge.url, 'talk', {})

  for (const page of pages) {
    await hasNeighbours(page, 3)
  }

  const result = await converse(pages, 6, 400, () => edge.kill())
  expect(result).toMatchObject({ rejected: 0, missed: 0, doubled: 0 })
  expect(result.direct).toBeGreaterThan(0)
  await edge.up()
  await expect
    .poll(() => hidden.evaluate(() => subscriber.received.length), { timeout: 40_000 })
    .toBe(24)
  await expect.poll(() => first.evaluate(() => subscriber.outcomes)).toEqual(Array(6).fill('sent'))
})

it('is not delayed by an unresponsive neighbour, which catches up when it recovers', async () => {
  const [ada, bob, eve] = await Promise.all([browser.page(), browser.page(), browser.page()])
  for (const page of [ada, bob, eve]) {
    await subscribeIn(page, edge.url, 'pause')
  }

  for (const page of [ada, bob, eve]) {
    await hasNeighbours(page, 2)
  }

  // Raise the failure timeout, so that the links stay open while Bob is paused.
  for (const page of [ada, bob, eve]) {
    await page.evaluate(() => sdk.configure(subscriber.waypost, { failMs: 100_000 }))
  }

  await edge.kill()
  const bobsDebugger = await bob.context().newCDPSession(bob)
  await bobsDebugger.send('Debugger.enable')
  const paused = new Promise((resolve) => bobsDebugger.once('Debugger.paused', resolve))
  await bobsDebugger.send('Debugger.pause')
  await paused

  // Without the relay, `send` does not resolve.
  for (const text of ['first', 'second']) {
    await ada.evaluate((text) => void subscriber.topic.send(text).catch(() => {}), text)
  }

  await expect.poll(() => eve.evaluate(() => subscriber.received.length)).toBe(2)
  await bobsDebugger.detach()
  await expect
    .poll(() => bob.evaluate(() => subscriber.received.map(({ text }) => text).sort()))
    .toEqual(['first', 'second'])
})
