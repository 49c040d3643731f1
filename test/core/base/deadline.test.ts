// A deadline fires at most once, and leaves neither a timer nor a listener behind.

import { getEventListeners } from 'node:events'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { nowMs } from '../../../client/core/base/clock.ts'
import { setDeadline } from '../../../client/core/base/deadline.ts'
import { setProgressDeadline } from '../../../client/core/base/within.ts'

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
})
afterEach(() => {
  vi.useRealTimers()
})

it.each(['timeout', 'aborted', 'cancelled'] as const)('releases everything: %s', (ending) => {
  const controller = new AbortController()
  const giveUp = vi.fn()
  const cancel = setDeadline({ timeoutMs: 100, signal: controller.signal }, giveUp)

  const endings = {
    timeout: () => vi.advanceTimersByTime(100),
    aborted: () => controller.abort(),
    cancelled: cancel,
  }

  endings[ending]()

  expect(giveUp.mock.calls).toEqual(ending === 'cancelled' ? [] : [[ending]])
  expect(vi.getTimerCount()).toBe(0)
  expect(getEventListeners(controller.signal, 'abort')).toEqual([])
})

it('gives up at once if the signal is already aborted', () => {
  const giveUp = vi.fn()
  setDeadline({ timeoutMs: 100, signal: AbortSignal.abort() }, giveUp)

  expect(giveUp.mock.calls).toEqual([['aborted']])
  expect(vi.getTimerCount()).toBe(0)
})

it('counts the timeout from the latest progress', () => {
  const giveUp = vi.fn()
  let progressAtMs = nowMs()
  setProgressDeadline({ timeoutMs: 100, progressAtMs: () => progressAtMs }, giveUp)

  vi.advanceTimersByTime(60)
  progressAtMs = nowMs()
  vi.advanceTimersByTime(99)
  expect(giveUp).not.toHaveBeenCalled()

  vi.advanceTimersByTime(1)
  expect(giveUp.mock.calls).toEqual([['timeout']])
})
