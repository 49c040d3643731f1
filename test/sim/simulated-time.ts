// Provides virtual time to the client's real machine runner, so that page code runs unchanged in
// the simulation. Reports an error if a machine keeps waking without time advancing.

import type { Time } from '../../client/core/base/clock.ts'
import type { World } from './simulator.ts'

const WAKES_AT_ONCE_MAX = 100

export function simulatedTime(world: World, name: string, failed: (error: unknown) => void): Time {
  let firedAtMs = 0
  let firings = 0
  return {
    nowMs: () => world.nowMs,
    setAlarm: (atMs, fire) => {
      const scheduled = world.at(atMs, () => {
        firings = firedAtMs === world.nowMs ? firings + 1 : 0
        firedAtMs = world.nowMs

        if (firings > WAKES_AT_ONCE_MAX) {
          failed(new Error(`${name} keeps waking at ${world.nowMs} without time advancing`))
        } else {
          fire()
        }
      })

      return { atMs, cancel: () => scheduled.cancel() }
    },
  }
}
