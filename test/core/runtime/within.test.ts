// Tests the timeouts and abort signals that features apply to their calls, in virtual time.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { nowMs } from '../../../client/core/base/clock.ts'
import { type CallLimits, within } from '../../../client/core/base/within.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

/** Starts work that never ends, and resolves with how and when the call ended. */
async function endOf(limits: Partial<CallLimits>) {
  const beganAtMs = nowMs()
  const work = vi.fn((_: AbortSignal) => new Promise<never>(() => {}))
  const ending = within(
    'the call',
    { closed: new AbortController().signal, ...limits },
    work,
  ).catch(({ code }) => ({
    code,
    afterMs: nowMs() - beganAtMs,
  }))

  await vi.runAllTimersAsync()
  expect(work.mock.calls[0]?.[0].aborted).toBe(true)
  return ending
}

it('times out a call after 30 seconds by default', async () => {
  expect(await endOf({})).toEqual({ code: 'timeout', afterMs: DEFAULT_TIMEOUT_MS })
})

it('measures the default timeout from the last time that the work made progress', async () => {
  const stallsAtMs = nowMs() + 100_000
  const progressAtMs = () => Math.min(nowMs(), stallsAtMs)
  expect(await endOf({ progressAtMs })).toEqual({
    code: 'timeout',
    afterMs: 100_000 + DEFAULT_TIMEOUT_MS,
  })
})

it('honours timeoutMs, even while the work makes progress', async () => {
  expect(await endOf({ timeoutMs: 90_000, progressAtMs: nowMs })).toEqual({
    code: 'timeout',
    afterMs: 90_000,
  })
})

it.each([
  ['signal', 'aborted'],
  ['closed', 'closed'],
])('ends a call that has no timeout when the `%s` signal is aborted', async (name, code) => {
  const controller = new AbortController()
  setTimeout(() => controller.abort({ code: 'closed' }), 500)
  expect(await endOf({ timeoutMs: Infinity, [name]: controller.signal })).toEqual({
    code,
    afterMs: 500,
  })
})
