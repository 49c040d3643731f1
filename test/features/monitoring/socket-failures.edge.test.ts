// Tests that the verdict sees a release whose rooms accept sockets, but fail at their messages.

import { expect, it, vi } from 'vitest'
import { RoomMachine } from '../../../protocol/rooms/server/machine.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { RoomSocket } from '../../support/edge/socket.ts'

it('counts a room as failing if it throws at a message, but lets no lone user cause an outage', () =>
  deployedWith({ REPORT_EVERY_MS: 1_000 }, async () => {
    const member = await RoomSocket.join('broken-release')
    await member.welcomed()

    using _log = vi.spyOn(console, 'error').mockImplementation(() => {})
    using _bug = vi.spyOn(RoomMachine.prototype, 'receive').mockThrowOnce(new Error('a bug'))
    member.sendBytes(Uint8Array.of(1))

    const rooms = { status: 'degraded', reason: expect.stringContaining('on open sockets') }
    await expect
      .poll(async () => (await fetchEdge('/health')).body)
      .toMatchObject({ status: 'ok', parts: { rooms } })
  }))
