// The doctor finds out why peers cannot connect. This is its list of checks, which both
// `npx waypost doctor` (cli/doctor/index.ts) and the dashboard (dashboard/doctor) run and then render.
// It is in the core so that it works without any feature. Applications never load it.

import { openParts } from '../client-parts.ts'
import { Edges } from '../edge/edges.ts'
import { checkClock, checkEdge, checkHealth, checkPass, checkToken } from './edge-checks.ts'
import type { Check, Examination, Platform } from './examination.ts'
import type { Finding } from './finding.ts'
import { checkSocket } from './socket-check.ts'
import { checkTurn, checkUdpAndNat } from './udp-checks.ts'

/** The order matters, because a check can use what those before it have found out. */
const CHECKS: readonly Check[] = [
  checkEdge,
  checkHealth,
  checkClock,
  checkPass,
  checkSocket,
  checkToken,
  checkUdpAndNat,
  checkTurn,
]

/** Yields each finding as soon as it is known. The caller may stop at any point. */
export async function* runChecks(platform: Platform): AsyncGenerator<Finding> {
  const parts = await openParts(undefined, {
    network: platform.network,
    directDisabledReason: 'relay-only',
  })
  const edges = new Edges([platform.url], parts)

  try {
    const { identity, suite } = parts
    const examination: Examination = { platform, edge: edges.current, identity, suite }

    for (const check of [...CHECKS, ...platform.checks]) {
      const findings = await check(examination)
      yield* 'state' in findings ? [findings] : findings
    }
  } finally {
    edges.close()
    await parts.release()
  }
}
