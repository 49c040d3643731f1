// The process that holds the members of a room for scaling.ts. It reports each join, and each message that all members have received.

import { performance } from 'node:perf_hooks'
import { sleep, systemMs } from './benchmark.ts'
import type { CrowdReport } from './scaling.ts'
import { Visitor } from './visitors.ts'

const JOIN_MS_MAX = 120_000
/** This process counts as idle when its event loop is busy for less than this share of a short pause. */
const IDLE_UTILIZATION = 0.5
const IDLE_CHECK_MS = 10
const IDLE_CHECKS_MAX = 200

const [port, room = '', count] = process.argv.slice(2)
const report = (message: CrowdReport) => process.send?.(message)
process.once('disconnect', () => process.exit())

const visitors = Array.from({ length: Number(count) }, () => new Visitor())
const receivers = new Map<string, number>()

function onMessage(text: string): void {
  receivers.set(text, (receivers.get(text) ?? 0) + 1)
  if (receivers.get(text) === visitors.length) report({ kind: 'received', text, atMs: systemMs() })
}

/**
 * Waits until the members have reacted to the last join. They share one thread, so joining faster than that would make their timeouts expire,
 * which would not happen on separate devices.
 */
async function idle(): Promise<void> {
  for (let checks = 0; checks < IDLE_CHECKS_MAX; checks++) {
    const before = performance.eventLoopUtilization()
    await sleep(IDLE_CHECK_MS)
    if (performance.eventLoopUtilization(before).utilization < IDLE_UTILIZATION) return
  }
}

for (const [index, visitor] of visitors.entries()) {
  const waypost = await visitor.connect(Number(port), { joinTimeoutMs: JOIN_MS_MAX })
  const joined = await visitor.does(() => waypost.join(room))
  joined.channel<string>('chat').on('message', onMessage)
  await idle()
  report({ kind: 'joined', members: index + 1 })
}
