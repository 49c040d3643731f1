// Tests live cursors between two directly connected Chromium pages.

import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { ReadyRoom } from '../../../client/index.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

interface Cursor {
  x: number
  sentAtMs: number
}

declare global {
  var cursors: ReadyRoom<Cursor>
}

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

async function openPage(): Promise<Page> {
  const page = await browser.page()
  await page.evaluate(async (url) => {
    globalThis.cursors = await (await sdk.connect(url)).room<Cursor>('cursors').ready
  }, edge.url)

  return page
}

it('the other page sees cursor movement within 50 ms, and always gets the last position', async () => {
  const [ada, bob] = [await openPage(), await openPage()]
  await bob.waitForFunction(() => cursors.peers[0]?.via === 'direct', undefined, {
    timeout: 30_000,
  })
  const seeing = bob.evaluate(
    () =>
      new Promise<{ delays: number[]; x: number }>((resolve) => {
        const delays: number[] = []
        cursors.on('update', ({ presence: { x = 0, sentAtMs = 0 } }) => {
          delays.push(Date.now() - sentAtMs)
          if (x === 200) {
            resolve({ delays, x })
          }
        })
      }),
  )

  await ada.evaluate(async () => {
    for (let x = 1; x <= 200; x++) {
      cursors.updatePresence({ x, sentAtMs: Date.now() })
      await new Promise((resolve) => setTimeout(resolve, 10))
    }
  })

  const { delays } = await seeing
  const [median = 0] = delays.sort((a, b) => a - b).slice(delays.length / 2)
  console.log(`cursors: ${delays.length} updates in 2 s, median delay ${median} ms`)
  expect(delays.length).toBeGreaterThan(50)
  expect(median).toBeLessThan(50)
})
