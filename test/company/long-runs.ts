// The scenario of a company in its second year. README.md describes it.

import type { LongRunOptions, LongRunResult, LongRuns } from '../support/long-run.ts'
import { startChromium } from '../support/pages/browser.ts'
import { packPackage } from '../support/setup/built-package.ts'
import { BusyDay } from './busy-day.ts'
import { Company } from './company.ts'
import { CI_SIZE, FULL_SIZE, writeHistory } from './history.ts'

async function playBusyDay(_: number, { print, isBrief }: LongRunOptions): Promise<LongRunResult> {
  await using stack = new AsyncDisposableStack()

  // The edge enforces its limits. Only the STUN servers differ, because tests stay on this machine.
  const company = await Company.start(stack, packPackage().tarball, async (sdk, secrets) =>
    stack.use(await sdk.startEdge({ cloud: true, vars: { ...secrets, ICE_SERVERS: '[]' } })),
  )
  const browser = stack.use(await startChromium())
  const size = isBrief ? CI_SIZE : FULL_SIZE

  /** Prints how long the work has taken, and what it has cost for all users together. */
  const measure = async <Result>(title: string, work: () => Promise<Result>) => {
    const startMs = performance.now()
    await company.edge.resetMeters()

    return work().finally(async () => {
      const { rowsWritten, chargedRows, chargedBytes } = await company.edge.meters()
      const seconds = Math.round((performance.now() - startMs) / 1_000)
      const charged = `${chargedRows} rows and ${Math.round(chargedBytes / 1e6)} MB charged`
      print(`${title}: ${seconds} s, ${rowsWritten} rows written, ${charged}`)
    })
  }

  const history = await measure('the first year', () => writeHistory(company, size))
  const day = new BusyDay(company, browser, size, history)
  const faults: string[] = []

  for (const [title, step] of Object.entries(day.steps)) {
    await measure(title, step).catch((error) => faults.push(`${title}: ${error.message}`))
  }

  return { faults, counts: day.counts }
}

export const runs: LongRuns = {
  day: { run: playBusyDay },
}
