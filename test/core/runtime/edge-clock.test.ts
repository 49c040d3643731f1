// Tests the clock that follows the edge's time, when the device's date is wrong or changes while
// the edge cannot be reached.

import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import type { Edge } from '../../../client/core/edge/edge.ts'
import { EdgeClock } from '../../../client/core/edge/edge-clock.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { DAY_MS, HOUR_MS, MINUTE_MS } from '../../../protocol/core/base/units.ts'

const UNREACHABLE = new WaypostError('edge-unreachable', 'the edge did not answer')

beforeEach(() => {
  vi.useFakeTimers()
})
afterEach(() => {
  vi.useRealTimers()
})

const shiftDate = (ms: number) => vi.setSystemTime(Date.now() + ms)

/** Creates a clock whose edge has the right time, and fails with `error` while that is set. */
function createDevice() {
  const trueOriginMs = Date.now() - performance.now()
  const trueDateMs = () => trueOriginMs + performance.now()

  const requestInfo = vi.fn(async () => {
    if (device.error !== undefined) {
      throw device.error
    }

    return { dateMs: trueDateMs() }
  })
  const edge = { fetchInfo: requestInfo, refreshInfo: requestInfo } as unknown as Edge

  const closing = new AbortController()
  onTestFinished(() => closing.abort())

  const clock = new EdgeClock({ configured: [edge], current: edge }, closing.signal)
  const device = {
    clock,
    requestInfo,
    error: undefined as WaypostError | undefined,
    aheadMs: () => Math.round(clock.dateMs() - trueDateMs()),
    close: () => closing.abort(),
  }
  return device
}

it('is corrected soon after an outage in which the date was changed', async () => {
  const device = createDevice()
  shiftDate(-DAY_MS)
  await device.clock.ready()
  expect(device.aheadMs()).toBe(0)

  device.error = UNREACHABLE
  shiftDate(2 * DAY_MS)
  await vi.advanceTimersByTimeAsync(2_500)

  device.error = undefined
  await vi.advanceTimersByTimeAsync(5_000)
  expect(device.aheadMs()).toBe(0)
})

it('is corrected if the client started offline, and notifies its handlers only then', async () => {
  const device = createDevice()
  device.error = UNREACHABLE
  shiftDate(DAY_MS)
  await device.clock.ready()
  await vi.advanceTimersByTimeAsync(MINUTE_MS)

  const onSet = vi.fn()
  device.clock.onSet(onSet)
  await vi.advanceTimersByTimeAsync(HOUR_MS)
  expect(device.aheadMs()).toBe(DAY_MS)
  expect(onSet).not.toHaveBeenCalled()

  device.error = undefined
  await vi.advanceTimersByTimeAsync(30_000)
  expect(device.aheadMs()).toBe(0)
  expect(onSet).toHaveBeenCalledOnce()

  device.requestInfo.mockClear()
  await vi.advanceTimersByTimeAsync(HOUR_MS)
  expect(device.requestInfo).not.toHaveBeenCalled()
})

it('ignores a date that is set back during an outage, but counts a sleep', async () => {
  const device = createDevice()
  await device.clock.ready()
  device.error = UNREACHABLE

  shiftDate(-DAY_MS)
  await vi.advanceTimersByTimeAsync(MINUTE_MS)
  expect(device.aheadMs()).toBe(0)

  // A sleep that stops monotonic time looks like setting the date forward.
  shiftDate(DAY_MS + HOUR_MS)
  await vi.advanceTimersByTimeAsync(MINUTE_MS)
  expect(device.aheadMs()).toBe(HOUR_MS)
})

it('follows a date that was too wrong to be corrected, when it is set back in an outage', async () => {
  const device = createDevice()
  shiftDate(10 * DAY_MS)
  await device.clock.ready()
  await vi.advanceTimersByTimeAsync(MINUTE_MS)
  expect(device.clock.problem).toContain('240 hours ahead')

  device.error = UNREACHABLE
  shiftDate(-10 * DAY_MS)
  await vi.advanceTimersByTimeAsync(MINUTE_MS)
  expect(device.aheadMs()).toBe(0)
})

it('does not repeat a request that was refused for good', async () => {
  const device = createDevice()
  device.error = new WaypostError('version-mismatch', 'the edge speaks another version')
  await device.clock.ready()

  await vi.advanceTimersByTimeAsync(HOUR_MS)
  expect(device.requestInfo).toHaveBeenCalledOnce()
})

it('waits as long as the edge has asked it to', async () => {
  const device = createDevice()
  device.error = new WaypostError('quota', 'the quota is used up', { retryAfterMs: HOUR_MS })
  await device.clock.ready()

  await vi.advanceTimersByTimeAsync(HOUR_MS + MINUTE_MS)
  expect(device.requestInfo).toHaveBeenCalledTimes(2)
})

it.each(['waiting to retry', 'requesting'])('leaves no timer if closed while %s', async (phase) => {
  const device = createDevice()
  device.error = UNREACHABLE
  const ready = device.clock.ready()
  if (phase === 'waiting to retry') {
    await ready
  }

  device.close()
  await ready
  expect(vi.getTimerCount()).toBe(0)
})
