// Setup for every edge test file. The Worker waits 20 s before it reports its metrics, which would
// delay the test runner at the end of each file. This module therefore sends the report as soon as
// the file's tests have finished, and ends the wait.

import { env } from 'cloudflare:workers'
import { afterAll } from 'vitest'
import {
  FLUSH_AFTER_MS,
  flushMetrics,
} from '../../../workers/features/monitoring/isolate-report.ts'

const STEP_MS = 100
const wait = scheduler.wait.bind(scheduler)
let isOver = false

scheduler.wait = async (ms, options) => {
  if (ms !== FLUSH_AFTER_MS) {
    return wait(ms, options)
  }

  for (let waitedMs = 0; waitedMs < ms && !isOver; waitedMs += STEP_MS) {
    await wait(STEP_MS)
  }
}

afterAll(async () => {
  await flushMetrics(env as never, 'edge')
  isOver = true
  scheduler.wait = wait
})
