// Compares sending a large file with each library's own means (see pages/file-*.ts). The clock
// starts when the guest's link is direct and it asks for the file, and stops when it has all of it.

import { type Benchmark, caveatsOf, type Goal, inTurns, samplesOf, WAYPOST } from './benchmark.ts'
import { FIBRE, LOSSY, NEXT_DOOR } from './internet.ts'
import type { Conditions } from './network.ts'
import { measureUploads } from './uplink.ts'
import { openHosts, timeTransfer } from './visits.ts'

const COMPETITORS = ['PeerJS', 'Trystero'] as const
const LIBRARIES = [WAYPOST, ...COMPETITORS] as const
const LARGE_FILE_BYTES = 50_000_000
/** Under packet loss, the competitors need about as long for this as for the large file without. */
const SMALL_FILE_BYTES = 4_000_000
/**
 * A transfer is stopped after this time. If it is Waypost's, the benchmark fails. A competitor's
 * counts as if it had finished then, which favours the competitor, and the row says so.
 */
const STALLED_MS = 60_000

interface Scenario {
  readonly name: string
  readonly title: string
  readonly bytes: number
  readonly conditions: Conditions
  readonly goals: readonly Goal[]
}

function sendingFile({ name, title, bytes, conditions, goals }: Scenario): Benchmark {
  return {
    name,
    async run({ rounds }) {
      await using stack = new AsyncDisposableStack()
      const setups = LIBRARIES.map((library) => ({ library }))
      const hosts = await openHosts(stack, { app: 'file', setups, conditions })

      const timesMs = await inTurns(LIBRARIES, rounds, async (library) => {
        await using visit = await hosts.visit({ library, query: { bytes: `${bytes}` } })
        const timeMs = await timeTransfer(visit, STALLED_MS)
        if (timeMs === undefined && library === WAYPOST) {
          throw new Error(`Waypost's transfer took more than ${STALLED_MS / 1_000} s`)
        }

        return timeMs
      })

      const samples = samplesOf(timesMs, (timeMs) => (timeMs ?? STALLED_MS) / 1_000)
      const stalls = COMPETITORS.map((library) => describeStalls(library, timesMs[library]))
      const caveats = caveatsOf(hosts.internet.caveat, ...stalls)

      return [{ name, title, unit: 's', samples, goals, caveats }]
    },
  }
}

function describeStalls(library: string, timesMs: readonly (number | undefined)[]) {
  const stalled = timesMs.filter((timeMs) => timeMs === undefined).length
  return stalled === 0
    ? undefined
    : `with ${stalled} of ${library}'s transfers stopped unfinished at ${STALLED_MS / 1_000} s`
}

/** A goal relative to the faster competitor is met if it is met against each of them. */
const againstBoth = (max: number) => COMPETITORS.map((relativeTo) => ({ max, relativeTo }))

/** Without any delay, no library waits for the network, so this shows what each of them costs. */
export const nearbyFile = sendingFile({
  name: 'file',
  title: 'A 50 MB file over a direct link',
  bytes: LARGE_FILE_BYTES,
  conditions: NEXT_DOOR,
  goals: againstBoth(1),
})

export const distantFile = sendingFile({
  name: 'distant-file',
  title: 'A 50 MB file between peers 60 ms apart',
  bytes: LARGE_FILE_BYTES,
  conditions: FIBRE,
  goals: againstBoth(0.8),
})

export const lossyFile = sendingFile({
  name: 'lossy-file',
  title: 'A 4 MB file at 60 ms with 0.5% packet loss',
  bytes: SMALL_FILE_BYTES,
  conditions: LOSSY,
  goals: againstBoth(0.4),
})

export const distantChat: Benchmark = {
  name: 'distant-chat',
  async run({ rounds }) {
    const upload = { bytes: LARGE_FILE_BYTES, conditions: FIBRE, stalledMs: STALLED_MS }
    const { chatMs, caveats } = await measureUploads(upload, rounds)

    return [
      {
        name: 'distant-chat',
        title: 'The round trip of chat messages during a 50 MB transfer at 60 ms, p95',
        unit: 'ms',
        samples: chatMs,
        goals: [{ max: 250 }],
        caveats,
      },
    ]
  },
}
