// The long-running tests that are shared by all compatibility servers.

import type { LongRunResult, LongRuns } from '../long-run.ts'
import { LocalEdge } from '../servers/local-edge.ts'
import { hostileFrames, slowReaders } from './attacks.ts'
import { type CompatApp, pagesRun } from './pages.ts'
import type { CompatWire } from './wire.ts'

/** Runs an attack against a fresh edge. Any log output from the edge counts as a failure. */
export async function attack(
  wire: CompatWire,
  run: (edge: LocalEdge) => Promise<LongRunResult>,
): Promise<LongRunResult> {
  const logged = new Set<string>()
  const edge = await LocalEdge.start({ ...wire.edge, onLog: (text) => logged.add(text) })
  const { faults, counts } = await run(edge).finally(() => edge.stop())

  return {
    faults: [...faults, ...[...logged].filter((text) => !/^Listening|disconnected/.test(text))],
    counts,
  }
}

export function compatRuns(wire: CompatWire, app: CompatApp): LongRuns {
  return {
    pages: { size: 8, run: (count, { isBrief }) => pagesRun(app, count, { idles: !isBrief }) },
    'hostile-frames': {
      size: 20_000,
      run: (frames, { seed }) => attack(wire, (edge) => hostileFrames(wire, edge, frames, seed)),
    },
    'slow-readers': {
      size: 50,
      run: (count) => attack(wire, (edge) => slowReaders(wire, edge, count)),
    },
  }
}
