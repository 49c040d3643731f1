// Tests how the backend shares and closes its client, rooms and documents, and when it wakes up.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { IdlePool } from '../../client/server/member/idle-pool.ts'
import { DAY_MS, HOUR_MS } from '../../protocol/core/base/units.ts'
import { NO_MAIL, scheduleAfterClosing, scheduleWhileOpen } from '../../protocol/server/schedule.ts'

beforeEach(() => {
  vi.useFakeTimers()
})
afterEach(() => {
  vi.useRealTimers()
})

function newPool() {
  const log: string[] = []
  const pool = new IdlePool<{ hasEnded: boolean }>({
    idleMs: 1_000,
    async open() {
      log.push('open')
      return { hasEnded: false }
    },
    isUsable: ({ hasEnded }) => !hasEnded,
    async close() {
      await new Promise((resolve) => setTimeout(resolve, 100))
      log.push('closed')
    },
    onCloseError: (error) => log.push(String(error)),
  })

  return { pool, log }
}

it('concurrent jobs share a resource, and the next opens it only after it has closed', async () => {
  const { pool, log } = newPool()
  await Promise.all([pool.use('a', async () => {}), pool.use('a', async () => {})])
  await vi.advanceTimersByTimeAsync(1_050)

  const next = pool.use('a', async () => {})
  await vi.advanceTimersByTimeAsync(2_000)
  await next
  expect(log).toEqual(['open', 'closed', 'open', 'closed'])
})

it('a resource that has ended by itself is replaced once', async () => {
  const { pool, log } = newPool()
  await pool.use('a', async (resource) => Object.assign(resource, { hasEnded: true }))

  const jobs = [1, 2].map(() => pool.use('a', async ({ hasEnded }) => hasEnded))
  await vi.advanceTimersByTimeAsync(100)
  expect(await Promise.all(jobs)).toEqual([false, false])
  expect(log).toEqual(['open', 'closed', 'open'])
})

it('wake-ups back off to an hour while mail is stuck, and end with the last receipt', () => {
  let nowMs = 0
  let schedule = scheduleWhileOpen(NO_MAIL, nowMs)

  for (let wakeUp = 0; wakeUp < 20; wakeUp++) {
    nowMs = schedule.wakeAtMs as number
    schedule = scheduleAfterClosing(scheduleWhileOpen(schedule, nowMs), 'unsent', nowMs)
  }

  expect(schedule.wakeAtMs).toBe(nowMs + HOUR_MS)
  expect(scheduleAfterClosing(schedule, 'unconfirmed', nowMs).wakeAtMs).toBe(nowMs + DAY_MS)
  expect(scheduleAfterClosing(schedule, 'none', nowMs)).toEqual(NO_MAIL)
})
