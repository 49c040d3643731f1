// Kills or freezes the first of two edges. Clients must fail over in time, without losing a
// message.

import { setTimeout as sleep } from 'node:timers/promises'
import type { LongRunOptions, LongRunResult } from '../../support/long-run.ts'
import { Crowd, timesText } from './crowd.ts'

const OUTAGES = [
  { name: 'killed', signal: 'SIGKILL', isTalking: true, goalMs: 2_000 },
  { name: 'frozen, sending', signal: 'SIGSTOP', isTalking: true, goalMs: 10_000 },
  { name: 'frozen, idle', signal: 'SIGSTOP', isTalking: false, goalMs: 20_000 },
] as const

/**
 * Time to wait before the outage, because clients start their features a few seconds after their
 * first join.
 */
const SETTLE_MS = 15_000

export async function playOutages(
  clients: number,
  { print, isBrief }: LongRunOptions,
): Promise<LongRunResult> {
  const faults: string[] = []
  for (const { name, signal, isTalking, goalMs } of isBrief ? OUTAGES.slice(0, 1) : OUTAGES) {
    const crowd = await Crowd.start(clients)
    if (isTalking) {
      crowd.talk()
    }

    await sleep(isBrief ? 0 : SETTLE_MS)
    process.kill(crowd.first.pid, signal)

    const times = await crowd.timeToUse(crowd.second)
    if (!isTalking) {
      crowd.talk()
    }

    await sleep(3_000)
    const result = await crowd.finish()
    print(`${name}: ${timesText(times)}. ${JSON.stringify(result.counts)}`)

    if (!isBrief && times.lastMs > goalMs) {
      faults.push(`${name}: the last client failed over after more than ${goalMs} ms`)
    }

    faults.push(...result.faults.map((fault) => `${name}: ${fault}`))
  }

  return { faults, counts: {} }
}
