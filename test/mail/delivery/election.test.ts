// Tests when a tab requests, steals and releases the lock that makes it the leader of mail.

import { expect, it } from 'vitest'
import {
  ELECTION_RETRY_MS,
  ElectionMachine,
  PING_INTERVAL_MS,
  UNANSWERED_PINGS_MAX,
} from '../../../protocol/mail/election.ts'

const REQUEST = { kind: 'requestLock', steal: false }
const STEAL = { kind: 'requestLock', steal: true }

function startTab() {
  const tab = new ElectionMachine()
  const first = tab.receive({ kind: 'start' }, 0)
  const wake = (nowMs = tab.wakeAtMs as number) => tab.receive({ kind: 'wake' }, nowMs)

  return { tab, first, wake }
}

it('pings the leader and queues for the lock', () => {
  expect(startTab().first).toEqual([{ kind: 'resign' }, { kind: 'ping' }, REQUEST])
})

it('steals the lock from a silent leader', () => {
  const { tab, wake } = startTab()
  for (let pings = 1; pings < UNANSWERED_PINGS_MAX; pings++) {
    expect(wake()).toEqual([{ kind: 'ping' }])
  }

  expect(tab.wakeAtMs).toBe(UNANSWERED_PINGS_MAX * PING_INTERVAL_MS)
  expect(wake()).toContainEqual(STEAL)
})

it('never deposes a leader that answers', () => {
  const { tab, wake } = startTab()
  for (let round = 0; round < 20; round++) {
    expect(wake()).toEqual([{ kind: 'ping' }])
    tab.receive({ kind: 'leaderAnswered' }, 0)
  }
})

it('does not blame the leader for its own sleep', () => {
  expect(startTab().wake(3_600_000)).toEqual([{ kind: 'ping' }])
})

it('stops pinging as the leader, and does not steal the lock back', () => {
  const { tab } = startTab()
  tab.receive({ kind: 'lockAcquired' }, 1)
  expect(tab.wakeAtMs).toBeUndefined()

  expect(tab.receive({ kind: 'lockLost' }, 2)).toContainEqual(REQUEST)
})

it('releases the lock while suspended, and requests it once after resuming', () => {
  const { tab } = startTab()
  expect(tab.receive({ kind: 'suspend' }, 1)).toEqual([{ kind: 'resign' }])
  expect(tab.wakeAtMs).toBeUndefined()

  expect(tab.receive({ kind: 'start' }, 2)).toContainEqual(REQUEST)
  expect(tab.receive({ kind: 'start' }, 2)).toEqual([])
})

it('tries again after a failure, unless it has closed', () => {
  const { tab, wake } = startTab()
  expect(tab.receive({ kind: 'failed' }, 1)).toEqual([{ kind: 'resign' }])
  expect(wake(ELECTION_RETRY_MS)).toEqual([])
  expect(wake(ELECTION_RETRY_MS + 1)).toContainEqual(REQUEST)

  tab.receive({ kind: 'close' }, 9_000)
  tab.receive({ kind: 'failed' }, 9_000)
  expect(tab.wakeAtMs).toBeUndefined()
})
