// Tests that training continues in tabs that Chromium has really hidden.

import type { Page } from 'playwright-core'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { newRoom } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { hide, openHideablePage } from '../../support/pages/hidden-tab.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { openComputeIn } from './pages.ts'

const ROUNDS = 10
const LENGTH = 100_000

let edge: LocalEdge
let browser: TestBrowser
beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

/** Resolves to the size of the group in each round. */
function train(page: Page, name: string): Promise<number[]> {
  return page.evaluate(
    async ([name, rounds, length]) => {
      for (let round = 0; round < rounds; round++) {
        await computing.compute.average(new Float32Array(length).fill(1), { name })
      }

      return computing.rounds.splice(0).map(({ peers }) => peers)
    },
    [name, ROUNDS, LENGTH] as const,
  )
}

/**
 * After five hidden minutes, Chromium runs timers only once a minute. Instead of waiting for that,
 * the test stops them altogether.
 */
function makeTimersStoppable(): void {
  for (const name of ['setTimeout', 'setInterval'] as const) {
    const start = globalThis[name].bind(globalThis) as (run: () => void, ms?: number) => unknown
    const stoppable = (run: (...values: unknown[]) => void, ms?: number, ...values: unknown[]) =>
      start(() => 'areTimersStopped' in globalThis || run(...values), ms)

    Object.assign(globalThis, { [name]: stoppable })
  }
}

async function joinAndHide(page: Page, room: string): Promise<Page> {
  await page.addInitScript(makeTimersStoppable)
  await page.goto(browser.url)
  await page.waitForFunction('globalThis.ready === true')
  await openComputeIn(page, { edge: edge.url, room, worker: 'none' })

  await hide(page)
  await page.evaluate('globalThis.areTimersStopped = true')
  return page
}

it('trains alone and together, and returns after a freeze, without timers or animation frames', async () => {
  const room = newRoom()
  const ada = await joinAndHide(await openHideablePage(), room)
  expect(await train(ada, 'alone')).toEqual(Array(ROUNDS).fill(1))

  const pages = [ada, await joinAndHide(await ada.context().newPage(), room)]
  const countPeers = () =>
    Promise.all(pages.map((page) => page.evaluate(() => computing.compute.peers.length)))
  await expect.poll(countPeers).toEqual([1, 1])

  const groupSizes = await Promise.all(pages.map((page) => train(page, 'together')))
  expect(groupSizes.flat()).toEqual(Array(2 * ROUNDS).fill(2))

  // A page drops its peers when it is frozen, and must find them again afterwards.
  await ada.evaluate(() => document.dispatchEvent(new Event('freeze')))
  await expect.poll(countPeers).toEqual([1, 1])
})
