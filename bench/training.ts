// Averages ten million values among four browsers, each behind its own uplink of 10 Mbit/s, and
// compares a round with the time that its bytes alone need.

import type { Page } from 'playwright-core'
import { type Benchmark, inTurns, progress, samplesOf, WAYPOST, within } from './benchmark.ts'
import { openBrowser } from './browser.ts'
import { BROADBAND } from './internet.ts'
import type {} from './pages/average-waypost.ts'
import { openStage } from './stage.ts'

const PEERS = 4
const LENGTH = 10_000_000
const BOUND = 'bandwidth bound'
/** In any all-reduce, a peer uploads all segments but one twice. A value takes one byte. */
const BOUND_BYTES = (2 * LENGTH * (PEERS - 1)) / PEERS
const ROUND_MS_MAX = 120_000
/** Rounding to 8 bits stays below this error, and leaving out any peer exceeds it. */
const ERROR_MAX = 0.05

async function measureRound(pages: readonly Page[]) {
  await Promise.all(
    pages.map((page, i) => page.evaluate((args) => averaging.train(...args), [LENGTH, i] as const)),
  )

  const beganAtMs = performance.now()
  const averaged = Promise.all(pages.map((page) => page.evaluate(() => averaging.average())))
  const bytes = await within(ROUND_MS_MAX, 'a round', averaged)
  const seconds = (performance.now() - beganAtMs) / 1_000

  const errors = await Promise.all(
    pages.map((page) => page.evaluate((mean) => averaging.measureError(mean), (PEERS - 1) / 2)),
  )
  if (!errors.every((error) => error < ERROR_MAX)) {
    throw new Error(`the results differ from the mean by ${errors.join(', ')}`)
  }

  return { seconds, megabytes: Math.max(...bytes) / 1e6 }
}

export const training: Benchmark = {
  name: 'training',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const { internet, urlOf } = await openStage(stack, 'average', [WAYPOST], BROADBAND, {}, PEERS)
    if (internet.caveat !== undefined) {
      throw new Error('the uplinks of direct connections cannot be limited on this machine')
    }

    const pages: Page[] = []
    for (let i = 0; i < PEERS; i++) {
      const options = await internet.launchOptions(i === 0 ? 'guest' : `guest${i}`)
      const page = await (await openBrowser(stack, options))()
      await page.goto(urlOf(WAYPOST, 'guest'))
      pages.push(page)
    }

    for (const page of pages) {
      const hasMet = (count: number) => globalThis.averaging?.countDirectPeers() === count
      await page.waitForFunction(hasMet, PEERS - 1, { polling: 200, timeout: ROUND_MS_MAX })
    }

    progress.show('warming up')
    await measureRound(pages)
    const results = await inTurns([WAYPOST], rounds, () => measureRound(pages))

    return [
      {
        name: 'training/round',
        title: 'Averaging ten million values among four peers',
        unit: 's',
        samples: {
          ...samplesOf(results, ({ seconds }) => seconds),
          [BOUND]: Array(rounds).fill(BOUND_BYTES / BROADBAND.upBytesPerSecond!),
        },
        goals: [{ max: 1.5, relativeTo: BOUND }],
      },
      {
        name: 'training/bytes',
        title: 'Vector data that the busiest peer sends',
        unit: 'MB',
        samples: {
          ...samplesOf(results, ({ megabytes }) => megabytes),
          [BOUND]: Array(rounds).fill(BOUND_BYTES / 1e6),
        },
        goals: [],
      },
    ]
  },
}
