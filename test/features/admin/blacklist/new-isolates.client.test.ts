// Tests bans in a room that loses its copy of the blacklist whenever it hibernates. Monitoring is
// off, so nothing announces a ban to the room.

import { expect, it } from 'vitest'
import { MINUTE_MS } from '../../../../protocol/core/base/units.ts'
import { openRoom } from '../../../support/clients/clients.ts'
import { ADMIN_TOKEN, startCloudEdge } from '../../../support/servers/cloud-edge.ts'

async function startRelayedChat() {
  const edge = await startCloudEdge({
    cloud: { latencyMs: 0, isolatePerWake: true },
    vars: { REPORT_EVERY_MS: 0 },
  })
  const { clients, rooms } = await openRoom(edge.url, [{}, {}])
  const [ada, eve] = [rooms[0]!, rooms[1]!]

  /** Eve sends something after each minute of silence, until she is removed. */
  const chatFor = async (minutes: number) => {
    for (let minute = 0; minute < minutes; minute++) {
      await edge.advance(MINUTE_MS)
      if (eve.state === 'closed') {
        return
      }

      const count = Math.random()
      eve.updatePresence({ count })
      await expect
        .poll(() => ada.peers.every(({ presence }) => presence.count === count))
        .toBe(true)
    }
  }

  return {
    edge,
    ada,
    evesId: clients[1]!.id,
    chatFor,
    [Symbol.asyncDispose]: () => edge[Symbol.asyncDispose](),
  }
}

it('does not fetch the list at every wake', async () => {
  await using chat = await startRelayedChat()
  await chat.chatFor(1)
  await chat.edge.resetMeters()

  await chat.chatFor(4)

  const { by } = await chat.edge.meters()
  expect(by.wakeUps.SignalingRoom).toBeGreaterThanOrEqual(4)
  expect(by.calls['ServiceObject#blacklist.getListIfChanged'] ?? 0).toBeLessThanOrEqual(1)
})

it('stops a guest who keeps sending within five minutes', async () => {
  await using chat = await startRelayedChat()
  await chat.chatFor(8) // By then, the list has been fetched for both sockets.

  await fetch(`${chat.edge.url}/network/blacklist`, {
    method: 'POST',
    headers: { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' },
    body: JSON.stringify({ id: chat.evesId, reason: 'admin' }),
  })
  await chat.chatFor(5)

  await expect.poll(() => chat.ada.peers).toEqual([])
})
