// The setting ROOM_REGION. The local runtime has one region, so the test watches the hint that the Worker gives.

import { expect, it } from 'vitest'
import { ORIGIN } from '../../support/edge/request.ts'
import { joinOf } from '../../support/edge/socket.ts'
import { offerOf } from '../../support/passes.ts'
import { askWith, roomObject } from './rooms.edge.ts'

it.each([
  ['apac', { locationHint: 'apac' }],
  ['', undefined],
])('ROOM_REGION = "%s": the room is requested with %j', async (ROOM_REGION, expected) => {
  const asked: unknown[] = []
  const getByName = (_: string, options: unknown) => asked.push(options) && roomObject('region')
  const headers = { Upgrade: 'websocket', 'Sec-WebSocket-Protocol': (await offerOf(joinOf())).join(', ') }
  await askWith({ ROOM_REGION, ROOMS: { getByName } }, `${ORIGIN}/v1/rooms/region`, { headers })
  expect(asked).toEqual([expected])
})
