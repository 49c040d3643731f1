// The worker script of test pages. A worker with the name 'liar' returns wrong squares.

import { serve } from '../../client/compute/worker.ts'

export const tasks = {
  /** Sleeps instead of computing, so that many pages can share a few cores. */
  async square([number, ms]: [number, number]) {
    await new Promise((resolve) => setTimeout(resolve, ms))
    return number * number + (self.name === 'liar' ? 1 : 0)
  },
  echo: (input: unknown) => input,
  fail() {
    throw new RangeError('no such number')
  },
  spin() {
    for (;;);
  },
}

serve(tasks)
