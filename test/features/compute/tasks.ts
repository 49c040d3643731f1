// The worker script of test pages and Node peers. A worker with the name 'liar' returns wrong
// squares. A worker thread gets its name in WORKER_NAME.

import { serve } from '../../../client/features/compute/worker.ts'

const name = (globalThis as { name?: string }).name ?? process.env.WORKER_NAME

export const tasks = {
  /** Sleeps instead of computing, so that many pages can share a few cores. */
  async square([number, ms]: [number, number]) {
    await new Promise((resolve) => setTimeout(resolve, ms))
    return number * number + (name === 'liar' ? 1 : 0)
  },
  echo: (input: unknown) => input,
  async platform(ms: number) {
    await new Promise((resolve) => setTimeout(resolve, ms))
    return 'importScripts' in globalThis ? 'browser' : 'node'
  },
  exit: () => process.exit(3),
  fail() {
    throw new RangeError('no such number')
  },
  spin() {
    for (;;) {}
  },
}

serve(tasks)
