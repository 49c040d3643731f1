// Tests that the background work of private routes reports its failures, and goes on after them.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { Directory } from '../../../client/experimental/private/directory.ts'
import { TickClock } from '../../../client/experimental/private/tick-clock.ts'
import type { FeatureHost } from '../../../client/host/index.ts'

const TICK_MS = 1_000

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date', 'performance'] })
})
afterEach(() => {
  vi.useRealTimers()
})

function stubHost(edge: object = {}) {
  const onFailure = vi.fn()
  const host = { edge, report: { failure: () => onFailure } } as unknown as FeatureHost

  return { host, onFailure, closing: new AbortController() }
}

it('repeats periodic work that has thrown synchronously', async () => {
  const { host, onFailure, closing } = stubHost()
  const error = new Error('at once')
  const work = vi.fn().mockImplementationOnce(() => {
    throw error
  })

  new TickClock(host, closing.signal, TICK_MS).every(1, work)
  await vi.advanceTimersByTimeAsync(2.5 * TICK_MS)
  closing.abort()

  expect(work).toHaveBeenCalledTimes(3)
  expect(onFailure).toHaveBeenCalledExactlyOnceWith(error)
})

// ../../project/features/outage.sim.test.ts shows that the routes then keep trying.
it('reports why the list of hops could not be read, as a temporary failure', async () => {
  const cause = new Error('no answer')
  const { host, closing } = stubHost({ fetch: vi.fn().mockRejectedValue(cause) })

  const opening = Directory.open(host, closing.signal)

  await expect(opening).rejects.toMatchObject({ code: 'edge-unreachable', cause })
})
