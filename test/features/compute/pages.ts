// Chromium pages that compute together.

import type { Page } from 'playwright-core'
import type { Compute, Round } from '../../../client/features/compute/index.ts'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import type { TestBrowser } from '../../support/pages/browser.ts'
import { pageScript } from '../../support/pages/page-script.ts'

declare global {
  var computing: {
    readonly waypost: ReadyWaypost
    readonly room: ReadyRoom
    readonly compute: Compute
    readonly rounds: Round[]
    /** The ids of peers that were caught returning wrong results. */
    readonly liars: string[]
    readonly progress: number[]
  }
}

export interface Joining {
  readonly edge: string
  readonly room: string
  readonly identity?: string
  /**
   * By default, the page has one honest worker. Any other string is used as the worker's script.
   */
  readonly worker?: string
}

export async function openComputeIn(page: Page, joining: Joining): Promise<void> {
  const script = await pageScript('tasks', "export * from './test/features/compute/tasks.ts'")
  await page.evaluate(
    async ({ edge, room: name, identity, worker = 'honest', script }) => {
      const waypost = await sdk.connect(edge, identity === undefined ? {} : { identity })
      const room = await waypost.room(name).ready
      const source = ['honest', 'liar'].includes(worker) ? script : worker
      const url = URL.createObjectURL(new Blob([source], { type: 'text/javascript' }))
      const options =
        worker === 'none' ? {} : { worker: () => new Worker(url, { name: worker }), workers: 1 }
      const compute = await sdk.openCompute(room, options).ready
      globalThis.computing = {
        waypost,
        room,
        compute,
        rounds: [],
        liars: [],
        progress: [],
      }

      compute.on('round', (round) => computing.rounds.push(round))
      compute.on('mismatch', ({ from }) => computing.liars.push(from.id))
    },
    { ...joining, script },
  )
}

const LONG_TIMEOUT = { timeout: 100_000, polling: 50 }

/** Resolves when each page has seen all the others. */
export async function allMet(pages: readonly Page[]): Promise<void> {
  for (const page of pages) {
    await page.waitForFunction(
      (count) => computing.compute.peers.length === count,
      pages.length - 1,
      LONG_TIMEOUT,
    )
  }
}

export async function allDirect(pages: readonly Page[]): Promise<void> {
  const isDirect = (count: number) =>
    computing.room.peers.filter(({ via }) => via === 'direct').length >= count

  for (const page of pages) {
    await page.waitForFunction(isDirect, pages.length - 1, LONG_TIMEOUT)
  }
}

/**
 * Trains until the group has completed `rounds` rounds. Returns the accuracy after each round, and
 * the final weights.
 */
function train(page: Page, number: number, rounds: number) {
  return page.evaluate(
    async ([number, rounds]) => {
      const learner = new sdk.Learner(number)
      const history: (Round & { accuracy: number })[] = []

      while ((computing.rounds.at(-1)?.number ?? 0) < rounds) {
        learner.weights = await computing.compute.average(learner.train())
        history.push({ ...computing.rounds.at(-1)!, accuracy: sdk.accuracyOf(learner.weights) })
        await (globalThis as { afterRound?: () => Promise<void> }).afterRound?.()
      }

      return { history, weights: learner.weights.join() }
    },
    [number, rounds] as const,
  )
}

/**
 * Trains a model across several pages. The second page is killed after round 3, and the last page
 * joins after round 5.
 */
export async function trainTogether(browser: TestBrowser, joining: Joining, count: number) {
  const pages: Page[] = []
  for (let i = 0; i < count; i++) {
    pages.push(await browser.page())
  }

  const [first, leaving, late] = [pages[0]!, pages[1]!, pages.at(-1)!]
  for (const page of pages.slice(0, -1)) {
    await openComputeIn(page, joining)
  }

  await allMet(pages.slice(0, -1))
  const hasDone = (round: number) =>
    first.waitForFunction((round) => computing.rounds.length >= round, round, LONG_TIMEOUT)

  // Rounds finish faster than a page can connect, so all pages pause after round 5 until the late
  // page has joined.
  const arrived = Promise.withResolvers<void>()
  for (const page of pages.slice(0, -1)) {
    let done = 0
    await page.exposeFunction(
      'afterRound',
      async () => void (++done === 5 && (await arrived.promise)),
    )
  }

  const training = pages.slice(0, -1).map((page, i) => train(page, i, 30))
  training.splice(1, 1)[0]?.catch(() => {})
  await hasDone(3)
  await browser.killPage(leaving)
  await hasDone(5)
  await openComputeIn(late, joining)
  await allMet(pages.filter((page) => page !== leaving))
  training.push(train(late, count - 1, 30))
  arrived.resolve()

  const results = await Promise.all(training)
  return {
    lastAccuracies: results.map((result) => result.history.at(-1)!.accuracy),
    distinctModels: new Set(results.map(({ weights }) => weights)).size,
    lateFromRound: results.at(-1)!.history[0]!.number,
  }
}

function squares(page: Page, count: number, taskMs: number) {
  return page.evaluate(
    ([count, taskMs]) => {
      const inputs = Array.from({ length: count }, (_, number) => [number, taskMs])
      return computing.compute.map<number>(inputs, 'square', {
        job: 'squares',
        onProgress: (fraction) => computing.progress.push(fraction),
      })
    },
    [count, taskMs] as const,
  )
}

/**
 * Runs a job across several pages. The first page starts the job and is reloaded halfway through.
 * The second page is killed before that, and the third returns wrong results.
 */
export async function mapTogether(
  browser: TestBrowser,
  joining: Joining,
  count: number,
  tasks: number,
) {
  const pages: Page[] = []
  for (let i = 0; i < count; i++) {
    pages.push(await browser.page())
  }

  const [owner, killed, liar] = pages as [Page, Page, Page]
  const owning = { ...joining, identity: 'owner' }

  for (const page of pages) {
    await openComputeIn(
      page,
      page === owner ? owning : { ...joining, worker: page === liar ? 'liar' : 'honest' },
    )
  }

  await allMet(pages)
  const hasDone = (part: number) =>
    owner.waitForFunction((part) => (computing.progress.at(-1) ?? 0) >= part, part, LONG_TIMEOUT)
  squares(owner, tasks, 50).catch(() => {})
  await hasDone(0.2)
  await browser.killPage(killed)
  await hasDone(0.5)

  const before = await owner.evaluate(() => ({
    shown: computing.progress.at(-1)!,
    liars: computing.liars,
  }))
  await owner.reload()
  await owner.waitForFunction('globalThis.ready === true')
  await openComputeIn(owner, owning)

  const results = await squares(owner, tasks, 50)
  const after = await owner.evaluate(() => ({ ...computing, waypost: 0, room: 0, compute: 0 }))
  const liarId = await liar.evaluate(() => computing.waypost.id)
  const caught = [...before.liars, ...after.liars]

  return {
    right: results.filter((result, number) => result === number * number).length,
    shownBeforeReload: before.shown,
    shownAfterReload: after.progress[0]!,
    shownAtEnd: after.progress.at(-1)!,
    // The first report counts the saved results, and each further one a new result.
    computedAfterReload: after.progress.length - 1,
    liarCaught: caught.includes(liarId),
    othersAccused: caught.filter((id) => id !== liarId).length,
  }
}
