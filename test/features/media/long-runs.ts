// Runs calls behind NATs, in Firefox, and in groups of increasing size. docs/measurements.md has
// the results.

import { execFileSync } from 'node:child_process'
import { availableParallelism, loadavg } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { behind } from '../../nat/long-runs.ts'
import { LAB_TURN } from '../../nat/turn.ts'
import type { LongRun, LongRuns } from '../../support/long-run.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { FIREFOX, firefoxPage } from '../../support/pages/firefox.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import {
  type Caller,
  checkChatPath,
  createCaller,
  eventually,
  measureVideo,
  waitForMedia,
  waitForNoTurnReport,
} from './caller.ts'
import { callWithoutTurn, callWithTurn } from './nat-calls.ts'

/**
 * Minimum frame rate at which video looks smooth. The fake camera produces 20 frames per second.
 */
const FLUENT_PER_SECOND = 15

/** Starts an edge and a browser. Disposing the returned stack closes both. */
async function start() {
  const stack = new AsyncDisposableStack()
  const edge = stack.adopt(await LocalEdge.start(), (edge) => edge.stop())
  const browser = stack.adopt(await TestBrowser.launch({ asPublished: true }), (browser) =>
    browser.close(),
  )

  return { stack, edge, browser }
}

/** Checks that a network change event does not restart ICE for a call that is working. */
async function keepsFlowing(pair: readonly Caller[]): Promise<void> {
  const flows = () => Promise.all(pair.map((caller) => waitForMedia(caller)))
  await flows()

  for (const caller of pair) {
    const before = await caller('iceUser')
    await caller('reportNetworkChange')
    await flows()

    if ((await caller('iceUser')) !== before) {
      throw new Error('a working call restarted ICE')
    }
  }

  await checkChatPath('direct', pair)
}

const firefox: LongRun = {
  async run(_size, { print }) {
    print(execFileSync(FIREFOX, ['--version'], { encoding: 'utf8' }).trim())
    const { stack, edge, browser } = await start()
    const newFirefox = async () =>
      stack.adopt(await firefoxPage(browser.url), (page) => page.close())

    try {
      const ada = await createCaller(await newFirefox())
      for (const other of ['Chromium', 'Firefox']) {
        const pair = [
          ada,
          await createCaller(await (other === 'Firefox' ? newFirefox() : browser.page())),
        ]

        for (const via of ['direct', 'relay'] as const) {
          const relayOnly = via === 'relay'
          for (const caller of pair) {
            await caller('join', edge.url, `${other}-${via}`, { relayOnly })
          }

          await checkChatPath(via, pair)
          print(`Firefox with ${other}, ${via}: chat works`)
          await Promise.all(pair.map((caller) => caller('share')))
          await (relayOnly ? Promise.all(pair.map(waitForNoTurnReport)) : keepsFlowing(pair))
          print(
            relayOnly
              ? '  the call asks for TURN'
              : '  sound and pictures flow both ways, also after network events',
          )

          print(`  Firefox's fingerprint lines: ${JSON.stringify(await ada('fingerprints'))}`)

          for (const caller of pair) {
            await caller('leave')
          }
        }

        await browser.closePages()
      }

      return { faults: [], counts: {} }
    } finally {
      await stack.disposeAsync()
    }
  },
}

const CANDIDATE_DELAY_MS = 1_000
const SMALL_VIDEO = { width: 160, height: 120, frameRate: 10 }

/**
 * Forces an ICE restart, and checks that audio and video still flow in both directions once the
 * delayed candidates have arrived.
 */
async function survivesRestart(pair: readonly Caller[], restarting: Caller): Promise<void> {
  const before = await Promise.all(pair.map((caller) => caller('iceUser')))
  await restarting('restartIce')

  for (const [i, caller] of pair.entries()) {
    await eventually('new ICE credentials', async () => (await caller('iceUser')) !== before[i])
  }

  // The old path carries media until the new one is chosen, so an earlier measurement would prove
  // nothing.
  await sleep(2 * CANDIDATE_DELAY_MS)
  await Promise.all(pair.map((caller) => waitForMedia(caller)))
}

/**
 * Restarts ICE in calls between Firefox and Chromium, from each side in turn. The browser that
 * starts a call is its controlling ICE agent, so there is one call for each. Chromium always gets
 * its candidates late, which can stall a call. In every second pair of restarts, Firefox does too.
 */
const restarts: LongRun = {
  size: 20,
  async run(size, { print }) {
    const { stack, edge, browser } = await start()
    const faults: string[] = []
    const counts: Record<string, number> = {}

    try {
      const Firefox = await createCaller(
        stack.adopt(await firefoxPage(browser.url), (page) => page.close()),
      )
      const page = await browser.page()

      // Without a real permission, Chromium hides its addresses behind mDNS names. Firefox's checks
      // then never overtake its candidates.
      await page.context().grantPermissions(['camera', 'microphone'])

      const Chromium = await createCaller(page)
      for (const [name, first, second] of [
        ['Chromium', Chromium, Firefox],
        ['Firefox', Firefox, Chromium],
      ] as const) {
        const pair = [first, second]
        for (const caller of pair) {
          await caller('join', edge.url, `restarts-${name}`)
        }

        await first('share', SMALL_VIDEO)
        await waitForMedia(second)
        await second('share', SMALL_VIDEO)
        await waitForMedia(first)
        await Chromium('delayCandidates', CANDIDATE_DELAY_MS)

        let survived = 0
        try {
          for (; survived < size; survived++) {
            await Firefox('delayCandidates', survived % 4 < 2 ? 0 : CANDIDATE_DELAY_MS / 2)
            await survivesRestart(pair, survived % 2 === 0 ? first : second)
          }
        } catch (error) {
          faults.push(`the call that ${name} started stalled at restart ${survived + 1}: ${error}`)
        }

        print(`${name} started the call, which survived ${survived} of ${size} restarts`)
        counts[`survived, ${name} first`] = survived

        for (const caller of pair) {
          await caller('delayCandidates', 0).then(() => caller('leave'))
        }
      }

      return { faults, counts }
    } finally {
      await stack.disposeAsync()
    }
  },
}

/** Adds participants until the video becomes jerky. All participants run on the same machine. */
const people: LongRun = {
  size: 6,
  async run(size, { print, isBrief }) {
    const { stack, edge, browser } = await start()
    const counts = {
      cores: availableParallelism(),
      'load before': loadavg()[0],
      'fluent people': 0,
    }

    const callers: Caller[] = []
    try {
      while (callers.length < size) {
        const caller = await createCaller(await browser.page())
        await caller('join', edge.url, 'call')
        await caller('share')

        if (callers.push(caller) === 1) {
          continue
        }

        await Promise.all(callers.map((each) => waitForMedia(each, callers.length - 1)))
        const videos = (await Promise.all(callers.map(measureVideo))).flat()
        const range = (field: keyof (typeof videos)[number]) =>
          [Math.min, Math.max].map((pick) => pick(...videos.map((video) => video[field]))).join('–')
        print(
          `${callers.length} people: ${range('perSecond')} pictures/s, ${range('width')} px wide, ${range('kbits')} kbit/s, load ${loadavg()[0]}`,
        )

        if (videos.some(({ perSecond }) => perSecond < FLUENT_PER_SECOND)) {
          break
        }

        counts['fluent people'] = callers.length
      }

      return {
        faults: !isBrief && counts['fluent people'] === 0 ? ['a call of two people is jerky'] : [],
        counts,
      }
    } finally {
      await stack.disposeAsync()
    }
  },
}

export const runs: LongRuns = {
  nat: behind(['ada=symmetric', 'bob=full-cone'], callWithoutTurn),
  turn: behind(['ada=symmetric', 'bob=symmetric'], callWithTurn, LAB_TURN),
  firefox,
  restarts,
  people,
}
