// Tests when a tab requests, steals and releases a lock that it shares with other tabs.

import { expect, it } from 'vitest'
import {
  LOCK_RETRY_MS,
  PING_INTERVAL_MS,
  TabLockMachine,
  UNANSWERED_PINGS_MAX,
} from '../../../protocol/core/identity/tab-lock.ts'

const REQUEST = { kind: 'request', steal: false }
const STEAL = { kind: 'request', steal: true }

function startTab() {
  const tab = new TabLockMachine()
  const first = tab.receive({ kind: 'start' }, 0)
  const wake = (nowMs = tab.wakeAtMs as number) => tab.receive({ kind: 'wake' }, nowMs)

  return { tab, first, wake }
}

it('takes a free lock without a message to other tabs', () => {
  const { tab, first } = startTab()

  expect(first).toEqual([{ kind: 'release' }, REQUEST])
  expect(tab.receive({ kind: 'acquired' }, 1)).toEqual([])
})

it('steals the lock from a silent holder, and keeps the others from stealing it too', () => {
  const { tab, wake } = startTab()
  for (let pings = 0; pings < UNANSWERED_PINGS_MAX; pings++) {
    expect(wake()).toEqual([{ kind: 'ping' }])
  }

  expect(tab.wakeAtMs).toBe((UNANSWERED_PINGS_MAX + 1) * PING_INTERVAL_MS)
  expect(wake()).toContainEqual(STEAL)
  expect(tab.receive({ kind: 'acquired' }, 9_000)).toEqual([{ kind: 'pong' }])
})

it('never deposes a holder that answers', () => {
  const { tab, wake } = startTab()
  for (let round = 0; round < 20; round++) {
    expect(wake()).toEqual([{ kind: 'ping' }])
    tab.receive({ kind: 'pong' }, 0)
  }
})

it('answers pings only while it holds the lock', () => {
  const { tab } = startTab()
  expect(tab.receive({ kind: 'ping' }, 1)).toEqual([])

  tab.receive({ kind: 'acquired' }, 2)
  expect(tab.receive({ kind: 'ping' }, 3)).toEqual([{ kind: 'pong' }])

  tab.receive({ kind: 'lost' }, 4)
  expect(tab.receive({ kind: 'ping' }, 5)).toEqual([])
})

it('does not blame the holder for its own sleep', () => {
  expect(startTab().wake(3_600_000)).toEqual([{ kind: 'ping' }])
})

it('stops pinging as the holder, and does not steal the lock back', () => {
  const { tab } = startTab()
  tab.receive({ kind: 'acquired' }, 1)
  expect(tab.wakeAtMs).toBeUndefined()

  expect(tab.receive({ kind: 'lost' }, 2)).toContainEqual(REQUEST)
})

it('releases the lock while suspended, and requests it once after resuming', () => {
  const { tab } = startTab()
  expect(tab.receive({ kind: 'suspend' }, 1)).toEqual([{ kind: 'release' }])
  expect(tab.wakeAtMs).toBeUndefined()

  expect(tab.receive({ kind: 'start' }, 2)).toContainEqual(REQUEST)
  expect(tab.receive({ kind: 'start' }, 2)).toEqual([])
})

it('tries again after a failure, unless it has closed', () => {
  const { tab, wake } = startTab()
  expect(tab.receive({ kind: 'failed' }, 1)).toEqual([{ kind: 'release' }])
  expect(wake(LOCK_RETRY_MS)).toEqual([])
  expect(wake(LOCK_RETRY_MS + 1)).toContainEqual(REQUEST)

  tab.receive({ kind: 'close' }, 9_000)
  tab.receive({ kind: 'failed' }, 9_000)
  expect(tab.wakeAtMs).toBeUndefined()
})
