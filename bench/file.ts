// Compares sending a large file with each library's own means (see pages/file-*.ts). The guest asks
// for the file once its link is direct, and the clock stops when it has all of it.

import { type Benchmark, caveatsOf, inTurns, WAYPOST } from './benchmark.ts'
import { FIBRE } from './internet.ts'
import { openHosts } from './visits.ts'

const LIBRARIES = [WAYPOST, 'PeerJS', 'Trystero'] as const
const FILE_BYTES = 100_000_000

export const largeFile: Benchmark = {
  name: 'file',
  async run({ rounds }) {
    await using stack = new AsyncDisposableStack()

    // With a limit on the bandwidth, all libraries would only measure that limit.
    const hosts = await openHosts(stack, {
      app: 'file',
      libraries: LIBRARIES,
      conditions: FIBRE,
      hostsLackNativeAlgorithms: true,
    })
    const samples = await inTurns(LIBRARIES, rounds, async (library) => {
      const query = { bytes: `${FILE_BYTES}` }
      await using visit = await hosts.visit({ library, lacksNativeAlgorithms: true, query })
      return (await visit.timeOf('answered')) / 1_000
    })

    return [
      {
        name: 'file',
        title: 'A 100 MB file over a direct link, without native algorithms',
        unit: 's',
        samples,
        goals: [
          { max: 1, relativeTo: 'PeerJS' },
          { max: 1, relativeTo: 'Trystero' },
        ],
        caveats: caveatsOf(hosts.internet.caveat),
      },
    ]
  },
}
