// Runs twelve Chromium pages behind four kinds of NAT, and kills the edge while they exchange
// messages.

import type { Page } from 'playwright-core'
import { edge } from '../../../nat/lab.ts'
import { behind } from '../../../nat/long-runs.ts'
import { converse, hasNeighbours, subscribeIn } from './pages.ts'

const NATS = ['full-cone', 'restricted', 'port-restricted', 'symmetric']
const PAGES_EACH = 3
/**
 * The pages send only one message per second in total, because without the edge each message causes
 * about a hundred sends on this machine.
 */
const ROUNDS = 3
const ROUND_MS = 12_000
const LATE_MS_MAX = 3_000

export const behindNats = behind(
  NATS.map((type, i) => `home${i}=${type}`),
  async (lab, print) => {
    const pages: Page[] = []
    for (const i of NATS.keys()) {
      const first = await lab.page(`home${i}`)
      pages.push(first)

      for (let tab = 1; tab < PAGES_EACH; tab++) {
        const page = await first.context().newPage()
        await page.goto(first.url())
        await page.waitForFunction('globalThis.ready === true')
        pages.push(page)
      }
    }

    for (const page of pages) {
      await subscribeIn(page, edge, 'talk')
    }

    for (const page of pages) {
      await hasNeighbours(page, 4, 180_000)
    }

    print(
      `neighbours: ${await Promise.all(pages.map((page) => page.evaluate(() => subscriber.neighbours())))}`,
    )
    const result = await converse(pages, ROUNDS, ROUND_MS, async () => lab.killEdge())
    print(JSON.stringify(result))

    return [
      ...(result.missed + result.doubled + result.rejected > 0
        ? ['some messages were lost, duplicated or rejected']
        : []),
      ...(result.direct === 0 ? ['no message arrived over a direct link'] : []),
      ...(result.latestMs > LATE_MS_MAX ? [`a message took ${result.latestMs} ms`] : []),
    ]
  },
)
