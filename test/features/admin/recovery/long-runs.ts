// The long run for recovery, which runs the restore drill and reports how long it took.

import type { LongRuns } from '../../../support/long-run.ts'
import { ADMIN_TOKEN, runCli } from '../../../support/servers/cli.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

const GOAL_S = 60

export const runs: LongRuns = {
  /** Runs `npx waypost drill`. `size` is the number of messages and records. */
  drill: {
    size: 10_000,
    async run(count, { print }) {
      const edge = await LocalEdge.start({ vars: { ADMIN_TOKEN } })
      const { output } = await runCli(['drill', edge.url, '--count', `${count}`]).finally(() =>
        edge.stop(),
      )
      print(output)

      const seconds = Number(/passed in ([\d.]+) s/.exec(output)?.[1])
      return {
        faults: seconds < GOAL_S ? [] : [`the drill did not pass within ${GOAL_S} s`],
        counts: { seconds },
      }
    },
  },
}
