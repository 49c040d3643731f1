// Tests how the backend shares and closes its client, rooms and documents, and when it wakes up.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { IdlePool } from '../../../client/features/server/member/idle-pool.ts'
import { DAY_MS, HOUR_MS } from '../../../protocol/core/base/units.ts'
import {
  NO_MAIL,
  scheduleAfterClosing,
  scheduleWhileOpen,
} from '../../../protocol/features/server/schedule.ts'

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

it('an open that fails after `closeAll` does not make the pool forget its successor', async () => {
  const log: string[] = []
  const firstOpen = Promise.withResolvers<string>()
  const opens = [firstOpen.promise, Promise.resolve('second')]
  const pool = new IdlePool<string>({
    idleMs: 1_000,
    open: () => opens.shift() as Promise<string>,
    isUsable: () => true,
    close: async (name) => void log.push(`closed ${name}`),
    onCloseError: (error) => log.push(String(error)),
  })

  const first = pool.use('a', async () => {}).catch(String)
  await vi.advanceTimersByTimeAsync(0)
  void pool.closeAll()
  const second = pool.use('a', async (name) => name)
  firstOpen.reject(new Error('unreachable'))
  await vi.advanceTimersByTimeAsync(2_000)

  expect([await first, await second]).toEqual(['Error: unreachable', 'second'])
  expect(log).toEqual(['closed second'])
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
