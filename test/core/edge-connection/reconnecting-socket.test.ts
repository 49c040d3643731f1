// Tests that a reconnecting socket carries nothing over from a socket that is gone. The tests of
// rooms and mailboxes cover the rest of its behaviour.

import { expect, it } from 'vitest'
import { NEVER } from '../../../protocol/core/base/units.ts'
import { PONG_TIMEOUT_MS } from '../../../protocol/core/reconnecting-socket/limits.ts'
import { ReconnectingSocket } from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'

function startConnecting(): ReconnectingSocket {
  const socket = new ReconnectingSocket(() => 0.5, 30_000, {
    emit() {},
    connect() {},
    renewPass() {},
    onLost() {},
    onEnded() {},
  })
  socket.receive({ kind: 'start' }, 0)
  socket.receive({ kind: 'pass', pass: 'pass', renewAtMs: NEVER }, 0)
  return socket
}

it('does not wait longer for a pong because the previous socket was busy', () => {
  const socket = startConnecting()
  socket.onJoined(10_000, 0)
  socket.onSent(1_000_000, 0)

  socket.reconnect(0)
  socket.wake(1_000)
  socket.receive({ kind: 'pass', pass: 'pass', renewAtMs: NEVER }, 1_000)
  socket.onJoined(10_000, 1_000)
  socket.onPinged(2_000)

  socket.wake(2_000 + PONG_TIMEOUT_MS)
  expect(socket.state).toBe('waiting')
})

it('stays ended after it has been closed in the middle of an attempt', () => {
  const socket = startConnecting()
  socket.close()
  socket.wake(20_000)

  expect([socket.state, socket.wakeAtMs]).toEqual(['ended', NEVER])
})
