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
import type {} from './pages/upload-waypost.ts'
import { openHosts } from './visits.ts'

const FILE_BYTES = 4_000_000
/** A transfer that takes longer has stalled, which fails the benchmark. */
const STALLED_MS = 20_000

export const slowUplink: Benchmark = {
  name: 'uplink',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()
    const setup = { library: WAYPOST, lacksNativeAlgorithms: true } as const
    const hosts = await openHosts(stack, { app: 'upload', setups: [setup], conditions: BROADBAND })

    // A stall is a matter of chance, so this takes twice as many samples as other benchmarks.
    const results = await inTurns([WAYPOST], 2 * rounds, async () => {
      await using visit = await hosts.visit({ ...setup, query: { bytes: `${FILE_BYTES}` } })
      const startedAtMs = await visit.timeOf('direct')
      const arrivedAtMs = await within(STALLED_MS, 'the transfer', visit.timeOf('answered'))
      const roundTripsMs = await visit.page.evaluate(() => chatRoundTripsMs)

      return { seconds: (arrivedAtMs - startedAtMs) / 1_000, chatMs: quantile(roundTripsMs, 0.95) }
    })

    const caveats = caveatsOf(hosts.internet.caveat)
    return [
      {
        name: 'uplink/file',
        title: 'A 4 MB file over a 10 Mbit/s uplink',
        unit: 's',
        samples: samplesOf(results, ({ seconds }) => seconds),
        goals: [{ max: 5 }],
        caveats,
      },
      {
        name: 'uplink/chat',
        title: 'The round trip of chat messages meanwhile, p95',
        unit: 'ms',
        samples: samplesOf(results, ({ chatMs }) => chatMs),
        goals: [{ max: 300 }],
        caveats,
      },
    ]
  },
}
