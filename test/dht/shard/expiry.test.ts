// Tests the expiry sweep while the store is failing.

import { expect, it } from 'vitest'
import { SHARD_SWEEP_PAUSE_MS } from '../../../protocol/dht/shard/expiry.ts'
import { keyOf, peerOf, valueRecord } from '../records/sample-records.ts'
import { memoryDisks, World } from './simulation.ts'

const ROOT = '0000'

it('pauses the expiry sweep when the store fails, and retries later', () => {
  let broken = true
  const disks = memoryDisks()
  const world = new World({}, (prefix) => {
    const store = disks(prefix)
    const sweep = store.sweep.bind(store)
    store.sweep = (...page) => {
      if (broken) {
        throw new Error('simulated storage failure')
      }

      return sweep(...page)
    }

    return store
  })

  const record = valueRecord(keyOf('the key', ROOT), { ttlSeconds: 60 })
  world.execute(ROOT, { kind: 'put', record, owner: peerOf(1) })
  world.nowMs += 60_000 + SHARD_SWEEP_PAUSE_MS
  world.wake()

  // The sweep fails once and then waits, because an alarm that fired again immediately would keep
  // the object awake.
  expect(world.storeFailures.length).toBe(1)
  expect(world.machine(ROOT).wakeAtMs).toBe(world.nowMs + SHARD_SWEEP_PAUSE_MS)
  broken = false
  world.nowMs += SHARD_SWEEP_PAUSE_MS
  world.wake()
  expect(world.machine(ROOT).stats(world.nowMs).records).toBe(0)
})
