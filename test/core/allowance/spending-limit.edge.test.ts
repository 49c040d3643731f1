// Tests what an edge reports once its account has reached the spending limit for Durable Objects.

import { expect, it, onTestFinished, vi } from 'vitest'
import { ServiceObject } from '../../../durable-objects/core/service-object.ts'
import { SignalingRoom } from '../../../durable-objects/rooms/signaling-room.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { fetchEdge } from '../../support/edge/request.ts'
import { createJoinFrame, RoomSocket, refusedFor, upgrade } from '../../support/edge/socket.ts'

const CAUSE = 'spending limit for Durable Objects'

function exceedLimit(): never {
  throw new Error("Exceeded the account's spending cap for Durable Objects.")
}

it('names the spending limit to a client that joins, and in the log', async () => {
  onTestFinished(() => void vi.restoreAllMocks())
  vi.spyOn(SignalingRoom.prototype, 'fetch').mockImplementation(exceedLimit)
  const logs = (['log', 'warn', 'error'] as const).map((level) => vi.spyOn(console, level))

  const join = createJoinFrame()
  const response = await upgrade('/v1/rooms/lobby', await createSubprotocols(join))
  const refusal = await refusedFor(RoomSocket.of(response, join))

  expect(refusal.code).toBe('quota')
  expect(JSON.stringify(refusal)).toContain(CAUSE)
  await expect
    .poll(() => JSON.stringify(logs.map((log) => log.mock.calls)))
    .toContain('spending cap')
})

it('names the spending limit in /health', async () => {
  onTestFinished(() => void vi.restoreAllMocks())
  vi.spyOn(ServiceObject.prototype, 'run').mockImplementation(exceedLimit)

  expect(await fetchEdge('/health')).toMatchObject({
    status: 503,
    body: { status: 'quota', reason: expect.stringContaining(CAUSE) },
  })
})
