// Sends a file through the laptop's uplink of 10 Mbit/s, whose queue overflows if the sender does
// not pace itself. Chat messages share that link, and show how long its queue is.

import {
  type Benchmark,
  caveatsOf,
  inTurns,
  quantile,
  samplesOf,
  WAYPOST,
  within,
} from './benchmark.ts'
import { BROADBAND } from './internet.ts'
import type { Conditions } from './network.ts'
import type {} from './pages/upload-waypost.ts'
import { openHosts, timeTransfer } from './visits.ts'

interface Upload {
  readonly bytes: number
  readonly conditions: Conditions
  /** A transfer that takes longer has stalled, which fails the benchmark. */
  readonly stalledMs: number
}

/** Lets the guest send a file in each run, and times the file and the chat messages meanwhile. */
export async function measureUploads({ bytes, conditions, stalledMs }: Upload, runs: number) {
  await using stack = new AsyncDisposableStack()
  const setup = { library: WAYPOST } as const
  const hosts = await openHosts(stack, { app: 'upload', setups: [setup], conditions })

  const results = await inTurns([WAYPOST], runs, async () => {
    await using visit = await hosts.visit({ ...setup, query: { bytes: `${bytes}` } })
    const timeMs = await timeTransfer(visit, stalledMs)
    if (timeMs === undefined) {
      throw new Error(`the transfer took more than ${stalledMs / 1_000} s`)
    }

    const echoed = visit.page.evaluate(() => chatRoundTripsMs)
    return { timeMs, roundTripsMs: await within(stalledMs, 'the last chat message', echoed) }
  })

  return {
    seconds: samplesOf(results, ({ timeMs }) => timeMs / 1_000),
    chatMs: samplesOf(results, ({ roundTripsMs }) => quantile(roundTripsMs, 0.95)),
    caveats: caveatsOf(hosts.internet.caveat),
  }
}

export const slowUplink: Benchmark = {
  name: 'uplink',
  async run({ rounds }) {
    // A stall is a matter of chance, so this takes twice as many samples as other benchmarks.
    const upload = { bytes: 4_000_000, conditions: BROADBAND, stalledMs: 20_000 }
    const { seconds, chatMs, caveats } = await measureUploads(upload, 2 * rounds)

    return [
      {
        name: 'uplink/file',
        title: 'A 4 MB file over a 10 Mbit/s uplink',
        unit: 's',
        samples: seconds,
        goals: [{ max: 5 }],
        caveats,
      },
      {
        name: 'uplink/chat',
        title: 'The round trip of chat messages meanwhile, p95',
        unit: 'ms',
        samples: chatMs,
        goals: [{ max: 300 }],
        caveats,
      },
    ]
  },
}
