// Tests that a reconnecting socket carries nothing over from a socket that is gone. The tests of
// rooms and mailboxes cover the rest of its behaviour.

import { expect, it } from 'vitest'
import { NEVER } from '../../../protocol/core/base/units.ts'
import { PONG_TIMEOUT_MS } from '../../../protocol/core/reconnecting-socket/limits.ts'
import { PingSchedule } from '../../../protocol/core/reconnecting-socket/ping-schedule.ts'
import { ReconnectingSocket } from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'

it('does not wait longer for a pong because the previous socket was busy', () => {
  const pings = new PingSchedule()
  pings.start(10_000, () => 0.5, 0)
  pings.onSent(120_000)

  pings.start(10_000, () => 0.5, 1_000)
  pings.onPinged(2_000)
  expect(pings.isPongOverdue(2_000 + PONG_TIMEOUT_MS)).toBe(true)
})

it('stays ended after it has been closed in the middle of an attempt', () => {
  const socket = new ReconnectingSocket(() => 0.5, 30_000, {
    emit() {},
    connect() {},
    renewPass() {},
    onLost() {},
    onEnded() {},
  })
  socket.receive({ kind: 'start' }, 0)
  socket.receive({ kind: 'pass', pass: 'pass', renewAtMs: NEVER }, 0)
  socket.close()
  socket.wake(20_000)

  expect([socket.state, socket.wakeAtMs]).toEqual(['ended', NEVER])
})
