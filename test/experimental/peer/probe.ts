// This module is loaded into a peer's process before the peer's own code. It advances the clock and
// takes measurements when the parent process requests them.

import { readdirSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { getHeapCodeStatistics } from 'node:v8'
import { installClock, jump } from '../../support/time/jumping-clock.ts'

export interface Sample {
  /** Heap size, excluding compiled code, which grows for days as V8 optimizes it. */
  readonly dataMb: number
  readonly heapMb: number
  readonly rssMb: number
  readonly files: number
  readonly cpuSeconds: number
}

if (process.env.CLOCK_JUMPS) {
  installClock()
}

process.on('message', async (message: 'sample' | number) => {
  if (message !== 'sample') {
    jump(message)
  } else {
    globalThis.gc?.()
  }

  await sleep(2)

  if (message !== 'sample') {
    return process.send?.({})
  }

  globalThis.gc?.()
  const [{ heapUsed, rss }, { user, system }] = [process.memoryUsage(), process.cpuUsage()]
  const code = getHeapCodeStatistics()
  const files = readdirSync('/dev/fd').length
  process.send?.({
    dataMb: (heapUsed - code.code_and_metadata_size - code.bytecode_and_metadata_size) / 1e6,
    heapMb: heapUsed / 1e6,
    rssMb: rss / 1e6,
    files,
    cpuSeconds: (user + system) / 1e6,
  } satisfies Sample)
})
process.channel?.unref()
let isIdle = false
process.once('beforeExit', () => {
  isIdle = true
})
process.once('exit', () => {
  process.stdout.write(
    isIdle ? 'ended by itself\n' : `was kept alive by ${process.getActiveResourcesInfo()}\n`,
  )
})
