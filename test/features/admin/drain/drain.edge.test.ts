// Tests the routes that drain an edge.

import { expect, it } from 'vitest'
import { DRAIN_NOTICE_MS } from '../../../../protocol/features/admin/drain/service.ts'
import { ADMIN, administered } from '../../../support/edge/admin.ts'
import { fetchEdge } from '../../../support/edge/request.ts'
import { RoomSocket } from '../../../support/edge/socket.ts'
import { freezeClock } from '../../../support/time/frozen-clock.ts'

const drain = (method: string, headers = {}) =>
  administered(() => fetchEdge('/v1/drain', { method, headers }))

it('only an administrator can start or end a drain', async () => {
  for (const method of ['PUT', 'DELETE']) {
    expect((await drain(method)).body.error.code).toBe('admin-missing')
  }

  expect((await drain('GET')).body).toEqual({ drained: false })
})

it('a drain notifies clients, keeps rooms open, and can be undone', async () => {
  const clock = freezeClock()
  const leaveInMs = (await drain('PUT', ADMIN)).body.leaveInMs as number
  expect(leaveInMs).toBe(DRAIN_NOTICE_MS)

  clock.advance(1_000)
  await (await RoomSocket.join('drained')).welcomed()
  expect((await drain('GET')).body.drained).toBe(true)
  expect((await drain('PUT', ADMIN)).body.leaveInMs).toBe(leaveInMs - 1_000)
  await drain('DELETE', ADMIN)
  expect((await drain('GET')).body).toEqual({ drained: false })
})
