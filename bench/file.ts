// Compares sending a large file with each library's own means (see pages/file-*.ts). The guest asks
// for the file once its link is direct, and the clock stops when it has all of it.

import { type Benchmark, caveatsOf, type Goal, inTurns, WAYPOST } from './benchmark.ts'
import { FIBRE, NEXT_DOOR } from './internet.ts'
import type { Conditions } from './network.ts'
import { openHosts } from './visits.ts'

const LIBRARIES = [WAYPOST, 'PeerJS', 'Trystero'] as const
const FILE_BYTES = 100_000_000

function sendingFile(
  name: string,
  title: string,
  conditions: Conditions,
  goals: Goal[],
): Benchmark {
  return {
    name,
    async run({ rounds }) {
      await using stack = new AsyncDisposableStack()
      const setups = LIBRARIES.map((library) => ({ library, lacksNativeAlgorithms: true }))
      const hosts = await openHosts(stack, { app: 'file', setups, conditions })
      const samples = await inTurns(LIBRARIES, rounds, async (library) => {
        const query = { bytes: `${FILE_BYTES}` }
        await using visit = await hosts.visit({ library, lacksNativeAlgorithms: true, query })
        return (await visit.timeOf('answered')) / 1_000
      })

      return [{ name, title, unit: 's', samples, goals, caveats: caveatsOf(hosts.internet.caveat) }]
    },
  }
}

/** On a slow or long path, all libraries wait for the network, which would hide what ours costs. */
export const largeFile = sendingFile(
  'file',
  'A 100 MB file over a direct link, without native algorithms',
  NEXT_DOOR,
  [
    { max: 1, relativeTo: 'PeerJS' },
    { max: 1, relativeTo: 'Trystero' },
  ],
)

export const distantFile = sendingFile(
  'distant-file',
  'A 100 MB file between peers 60 ms apart',
  FIBRE,
  [],
)
