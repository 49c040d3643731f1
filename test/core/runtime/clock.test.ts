// Tests the client's clocks when the device's date is changed and when the device sleeps. To the
// client, a sleep that stops monotonic time looks the same as setting the date forward.

import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { leaseClockMs, nowMs, setAlarm } from '../../../client/core/base/clock.ts'
import { setLeaseAlarm } from '../../../client/core/base/lease-alarm.ts'
import { watchNetwork } from '../../../client/core/base/platform.ts'

const HOUR_MS = 3_600_000
const shiftDate = (ms: number) => vi.setSystemTime(Date.now() + ms)

function watch() {
  const changed = vi.fn()
  onTestFinished(watchNetwork(changed))
  return changed
}

describe('clocks', () => {
  beforeEach(() => void vi.useFakeTimers())
  afterEach(() => {
    vi.restoreAllMocks()
    vi.useRealTimers()
  })

  it.each([HOUR_MS, -HOUR_MS])(
    'monotonic time and its alarms ignore a date change of %i ms',
    (ms) => {
      watch()
      const startMs = nowMs()
      const ring = vi.fn()
      setAlarm(startMs + 30_000, ring)
      shiftDate(ms)
      vi.advanceTimersByTime(29_999)
      expect(nowMs() - startMs).toBe(29_999)
      expect(ring).not.toHaveBeenCalled()
      vi.advanceTimersByTime(1)
      expect(ring).toHaveBeenCalledOnce()
    },
  )

  it('a lease alarm that became due during sleep fires soon after waking, unless it was cancelled', () => {
    watch()
    const [due, cancelled] = [vi.fn(), vi.fn()]
    setLeaseAlarm(leaseClockMs() + HOUR_MS, due)
    setLeaseAlarm(leaseClockMs() + HOUR_MS, cancelled).cancel()
    shiftDate(2 * HOUR_MS)
    vi.advanceTimersByTime(2_001)
    expect(due).toHaveBeenCalledOnce()
    vi.advanceTimersByTime(HOUR_MS)
    expect(due).toHaveBeenCalledOnce()
    expect(cancelled).not.toHaveBeenCalled()
  })

  it('a lease is renewed on time after the date was set back, and soon after a sleep', () => {
    watch()
    const [first, second] = [vi.fn(), vi.fn()]
    setLeaseAlarm(leaseClockMs() + 60_000, first)
    setLeaseAlarm(leaseClockMs() + HOUR_MS, second)
    shiftDate(-HOUR_MS)
    vi.advanceTimersByTime(60_000)
    expect([first.mock.calls.length, second.mock.calls.length]).toEqual([1, 0])
    shiftDate(HOUR_MS)
    vi.advanceTimersByTime(2_001)
    expect(second).toHaveBeenCalledOnce()
  })

  it.each(['stops', 'keeps running'])(
    'a wake-up is reported once if monotonic time %s during sleep',
    (kind) => {
      const changed = watch()
      vi.advanceTimersByTime(HOUR_MS)
      expect(changed).not.toHaveBeenCalled()
      const awakeMs = performance.now.bind(performance)

      if (kind === 'keeps running') {
        vi.spyOn(performance, 'now').mockImplementation(() => awakeMs() + 60_000)
      }

      shiftDate(60_000)
      vi.advanceTimersByTime(2_000)
      expect(changed).toHaveBeenCalledOnce()
      vi.advanceTimersByTime(HOUR_MS)
      expect(changed).toHaveBeenCalledOnce()
    },
  )

  it('an alarm does not ring early if it is further away than a timer can wait', () => {
    const ring = vi.fn()
    setAlarm(nowMs() + 1_000 * HOUR_MS, ring)
    vi.advanceTimersByTime(999 * HOUR_MS)
    expect(ring).not.toHaveBeenCalled()
    vi.advanceTimersByTime(HOUR_MS + 1)
    expect(ring).toHaveBeenCalledOnce()
  })

  it('no timer is left when the last watcher stops', () => {
    watchNetwork(() => {})()
    expect(vi.getTimerCount()).toBe(0)
  })
})
