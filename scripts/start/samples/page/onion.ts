// Runs the onion sample, and shows what it is waiting for. The visitor's program tells us when its
// routes are ready and when the answer arrives. Everything else is in the other peers' report.

import type { PrivateRoutes } from '../../../../client/experimental/private/index.ts'
import { LAYERS } from '../../../../protocol/experimental/private/directory.ts'
import {
  DEFAULT_TICK_MS,
  POLL_TICKS,
  USERS_MIN,
} from '../../../../protocol/experimental/private/limits.ts'
import type { Delivery, OnionReport } from '../onion-peers.ts'
import { create, find } from './dom.ts'
import { showRoute } from './onion-route.ts'
import type { Names } from './output.ts'
import { request, runProgram } from './runner.ts'

const POLL_MS = 500

/** All that the page knows about one run. */
interface Run {
  report: OnionReport
  routes?: PrivateRoutes
  delivery?: Delivery | undefined
  answer?: string
  failure?: string | undefined
  /** True while `npm start` does not answer, as when it restarts the edge. */
  isUnreachable?: boolean
  /** When the run began, and then when each step ended. */
  readonly timesMs: number[]
}

interface Step {
  readonly title: string
  /** Why it takes so long. `seconds` converts a number of ticks. */
  explain(seconds: (ticks: number) => number): string
  isDone(run: Run): boolean
}

const FIRST_ANSWER_TICKS = 23

const STEPS: readonly Step[] = [
  {
    title: 'The edge lists the hops',
    explain: (seconds) =>
      `It publishes a list only every ${seconds(POLL_TICKS)} s, so that everyone has the same one.`,
    isDone: ({ report }) => report.listed !== undefined,
  },
  {
    title: `The edge counts at least ${USERS_MIN} users`,
    explain: (seconds) =>
      `You need a crowd to hide in. It appears in the next list, after ${seconds(POLL_TICKS)} s.`,
    isDone: ({ report }) => report.listed === 'users',
  },
  {
    title: 'Your browser connects to its hops',
    explain: (seconds) => `It waits for their first reports, which takes about ${seconds(3)} s.`,
    isDone: ({ routes, delivery }) => routes?.status().isReady === true || delivery !== undefined,
  },
  {
    title: 'Your message crosses three hops',
    explain: (seconds) =>
      `Each hop mixes it with other traffic, so it takes about ${seconds(LAYERS.length)} s.`,
    isDone: ({ delivery }) => delivery !== undefined,
  },
  {
    title: "Bob's answer comes back",
    explain: (seconds) =>
      `It follows his receipt through three hops, in ${seconds(LAYERS.length + 2)} s or a little more.`,
    isDone: ({ answer }) => answer !== undefined,
  },
]

let latestRun: Run | undefined

export async function runOnionSample(): Promise<void> {
  try {
    // The first request starts the peers.
    const report: OnionReport = JSON.parse(await request('onion-peers', {}))
    latestRun = { report, timesMs: [performance.now()] }
    await follow(latestRun)
  } catch (error) {
    showHeadline(`The sample cannot start: ${error}`, 'failed')
  }
}

/** Starts the visitor's program, and updates the page until the run has ended or is replaced. */
async function follow(run: Run): Promise<void> {
  const names: Names = new Map()
  const usersListed = Promise.withResolvers<void>()
  const bobsAddress = Promise.withResolvers<string>()

  // A client that opened its routes any earlier would be tied to the list without users for 40 s.
  void runProgram('You', {
    network: run.report.network,
    names,
    after: usersListed.promise,
    globals: {
      get edge() {
        return run.report.edge
      },
      exchange: () => bobsAddress.promise,
      showProgress(routes: PrivateRoutes) {
        run.routes = routes
        routes.channel('tips').on('message', (answer) => {
          run.answer ??= String(answer)
        })
      },
    },
    onFailed(error) {
      run.failure = `Your program has failed: ${error}`
    },
  })

  while (run === latestRun) {
    const { listed, bob, deliveries, failure } = run.report
    if (listed === 'users') {
      usersListed.resolve()
    }

    if (bob !== undefined && ![...names.values()].includes('Bob')) {
      names.set(bob, 'Bob')
      bobsAddress.resolve(bob.address)
    }

    run.delivery ??= deliveries.find(({ from }) => [...names.keys()].some(({ id }) => id === from))
    run.failure ??= failure && `The other peers have stopped: ${failure}`

    if (show(run) === 'ended') {
      return
    }

    await new Promise((resolve) => setTimeout(resolve, POLL_MS))
    await refreshReport(run)
  }
}

async function refreshReport(run: Run): Promise<void> {
  try {
    run.report = JSON.parse(await request('onion-peers'))
    run.isUnreachable = false
  } catch (error) {
    // `fetch` throws a TypeError if it gets no answer at all.
    if (error instanceof TypeError) {
      run.isUnreachable = true
    } else {
      run.failure = (error as Error).message
    }
  }
}

function show(run: Run): 'waiting' | 'ended' {
  const { report, delivery, answer, failure, timesMs } = run
  while (STEPS[timesMs.length - 1]?.isDone(run)) {
    timesMs.push(performance.now())
  }

  find('#waits').replaceChildren(...STEPS.map((step, index) => createStep(step, index, run)))
  showRoute(report.hops, delivery)

  if (failure !== undefined) {
    showHeadline(failure, 'failed')
    return 'ended'
  }

  if (timesMs.length > STEPS.length) {
    showHeadline(`Bob has answered: “${answer}”`, 'finished')
    return 'ended'
  }

  if (run.isUnreachable) {
    showHeadline('npm start does not answer. Trying again …')
  } else if (delivery !== undefined) {
    showHeadline(`Bob has received “${delivery.text}”. Waiting for his answer …`)
  } else if (report.listed === 'users') {
    showHeadline('Sending your message to Bob …')
  } else {
    const [tickSeconds, defaultSeconds] = [report.tickMs / 1_000, DEFAULT_TICK_MS / 1_000]
    const seconds = 5 * Math.round((FIRST_ANSWER_TICKS * tickSeconds) / 5)
    showHeadline(
      `Starting the network. It ticks every ${tickSeconds} s here (the default is ${defaultSeconds}), ` +
        `so the first answer takes about ${seconds} s …`,
    )
  }

  return 'waiting'
}

function createStep({ title, explain }: Step, index: number, run: Run): HTMLElement {
  const [beganAtMs, endedAtMs] = run.timesMs.slice(index)
  const explanation = explain((ticks) => (ticks * run.report.tickMs) / 1_000)
  const item = create('li', '', create('b', '', title), create('small', '', explanation))

  if (beganAtMs !== undefined) {
    const seconds = Math.round(((endedAtMs ?? performance.now()) - beganAtMs) / 1_000)
    const isDone = endedAtMs !== undefined
    item.className = isDone ? 'finished' : run.failure ? 'failed' : 'waiting'
    item.append(create('span', '', isDone && seconds === 0 ? 'done' : `${seconds} s`))
  }

  return item
}

/** A screen reader announces every change, so we make none without need. */
function showHeadline(text: string, className = ''): void {
  const headline = find('#headline')
  if (headline.textContent !== text) {
    Object.assign(headline, { textContent: text, className })
  }
}
