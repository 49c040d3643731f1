// Tests the REGION setting. The local runtime has only one region, so the test checks the
// location hint that the Worker passes.

import { expect, it, vi } from 'vitest'
import { serviceClient } from '../../../protocol/core/edge/service-object.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { ORIGIN } from '../../support/edge/request.ts'
import { createJoinFrame } from '../../support/edge/socket.ts'
import { askWith, roomObject } from './rooms.edge.ts'

it.each([
  ['apac', { locationHint: 'apac' }],
  ['', undefined],
])('with REGION set to "%s", the room is requested with %j', async (REGION, expected) => {
  const asked: unknown[] = []
  const getByName = (_: string, options: unknown) => asked.push(options) && roomObject('region')
  const headers = {
    Upgrade: 'websocket',
    'Sec-WebSocket-Protocol': (await createSubprotocols(createJoinFrame())).join(', '),
  }
  await askWith({ REGION, ROOMS: { getByName } }, `${ORIGIN}/v1/rooms/region`, { headers })
  expect(asked).toEqual([expected])
})

it('requests a service in that region too', async () => {
  const getByName = vi.fn(() => ({ run: async () => 0 }))
  const env = { REGION: 'apac', SERVICE_OBJECTS: { getByName } }

  await serviceClient<{ leaveInMs(): number }>(env, 'drain').leaveInMs()

  expect(getByName).toHaveBeenCalledWith('#drain', { locationHint: 'apac' })
})
