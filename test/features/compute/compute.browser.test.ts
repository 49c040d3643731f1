// Tests compute in Chromium, with real Web Workers and direct links. long-runs.ts runs the same
// scenarios with eight pages.

import { Worker } from 'node:worker_threads'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { openCompute } from '../../../client/features/compute/index.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { allMet, mapTogether, openComputeIn, trainTogether } from './pages.ts'

let edge: LocalEdge
let browser: TestBrowser
beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterEach(() => browser.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

const joining = () => ({ edge: edge.url, room: newRoom() })

it('trains a model across pages while one is killed and another joins late', async () => {
  const result = await trainTogether(browser, joining(), 3)
  expect(result.distinctModels).toBe(1)
  expect(Math.min(...result.lastAccuracies)).toBeGreaterThan(0.95)
  expect(result.lateFromRound).toBeGreaterThan(5)
})

it('runs one job from one task file on a page and a Node peer, whichever of them starts it', async () => {
  const where = joining()
  const page = await browser.page()
  await openComputeIn(page, where)
  const room = await (await openClient(edge.url)).room(where.room).ready
  const worker = () => new Worker(new URL('./tasks.ts', import.meta.url), { execArgv: [] })
  const server = await openCompute(room, { worker, workers: 1 }).ready
  await expect.poll(() => page.evaluate(() => computing.compute.peers.length)).toBe(1)
  await expect.poll(() => server.peers.length).toBe(1)

  const inputs = Array<number>(12).fill(100)
  const fromPage = () =>
    page.evaluate((inputs) => computing.compute.map(inputs, 'platform', { copies: 1 }), inputs)
  const fromServer = () => server.map(inputs, 'platform', { copies: 1 })

  // A worker that starts slowly can miss a whole job, so each side repeats its job until both
  // platforms have contributed.
  for (const job of [fromPage, fromServer]) {
    await expect.poll(async () => new Set(await job())).toEqual(new Set(['browser', 'node']))
  }

  const means = await Promise.all([
    page.evaluate(async () => [...(await computing.compute.average([1, 10], { compress: false }))]),
    server.average([3, 30], { compress: false }).then((mean) => [...mean]),
  ])
  expect(means).toEqual([
    [2, 20],
    [2, 20],
  ])
})

it('keeps a page responsive while it trains alone', async () => {
  const page = await browser.page()
  await openComputeIn(page, { ...joining(), worker: 'none' })
  const hasRunTimer = await page.evaluate(async () => {
    let hasRun = false
    setTimeout(() => (hasRun = true))

    for (let round = 0; round < 10; round++) {
      await computing.compute.average([1, 2])
    }

    return hasRun
  })

  expect(hasRunTimer).toBe(true)
})

it('returns correct results although one page cheats, another is killed, and the page that runs the job is reloaded', async () => {
  const result = await mapTogether(browser, joining(), 3, 80)
  expect(result).toMatchObject({ right: 80, shownAtEnd: 1, liarCaught: true, othersAccused: 0 })
  expect(result.shownAfterReload).toBeGreaterThanOrEqual(result.shownBeforeReload)
  expect(result.computedAfterReload).toBeLessThanOrEqual(40)
})

it("distributes tasks from a page without a worker, and frees the peer's worker when a call is aborted", async () => {
  const where = joining()
  const owner = await browser.page()
  const helper = await browser.tabBeside(owner)
  await openComputeIn(owner, { ...where, worker: 'none' })
  await openComputeIn(helper, where)
  await allMet([owner, helper])
  const outcome = await owner.evaluate(async () => {
    const map = (task: string, input: unknown, timeoutMs = 60_000) =>
      computing.compute.map([input], task, { copies: 1, timeoutMs }).catch(String)
    const failures = [await map('fail', 0), await map('sqare', 0), await map('spin', 0, 300)]
    const [echo] = (await map('echo', new Map([[1n, new Float32Array(300_000).fill(2)]]))) as Map<
      bigint,
      Float32Array
    >[]

    return [...failures, echo?.get(1n)?.at(-1)]
  })

  expect(outcome).toEqual([
    "Error: map: the task 'fail' failed for inputs[0]: RangeError: no such number",
    expect.stringContaining("the task 'sqare': the worker serves only 'square', 'echo'"),
    expect.stringContaining('map did not finish in 300 ms'),
    2,
  ])

  // When a page is frozen, it notifies the other peers that it is leaving. It announces itself
  // again when its timers resume.
  const counts = owner.evaluate(
    () =>
      new Promise((resolve) => {
        const seen: number[] = []
        computing.compute.on('peers', ({ length }) => seen.push(length) === 2 && resolve(seen))
      }),
  )

  await owner.evaluate(() => 'listening')
  await helper.evaluate(() => document.dispatchEvent(new Event('freeze')))
  expect(await counts).toEqual([0, 1])
})

it('explains why a broken worker script cannot run tasks', async () => {
  const page = await browser.page()
  await openComputeIn(page, { ...joining(), worker: 'throw new Error("a typo")' })
  const error = await page.evaluate(() => computing.compute.map([1], 'square').catch(String))
  expect(error).toContain('the worker failed: Uncaught Error: a typo')
})
