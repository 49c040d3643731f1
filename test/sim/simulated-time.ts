// Provides virtual time to the client's real machine runner, so that page code runs unchanged in the simulation. Reports an error if a
// machine keeps waking without time advancing.

import type { Time } from '../../client/core/base/clock.ts'
import type { World } from './simulator.ts'

const WAKES_AT_ONCE_MAX = 100

export function simulatedTime(world: World, name: string, failed: (error: unknown) => void): Time {
  let rangAtMs = 0
  let rings = 0
  return {
    nowMs: () => world.nowMs,
    setAlarm: (atMs, ring) => {
      const planned = world.at(atMs, () => {
        rings = rangAtMs === world.nowMs ? rings + 1 : 0
        rangAtMs = world.nowMs
        if (rings > WAKES_AT_ONCE_MAX) failed(new Error(`${name} wake in circles at ${world.nowMs}`))
        else ring()
      })
      return { atMs, cancel: () => planned.cancel() }
    },
  }
}
