// A `Calls` without WebRTC, for tests of what happens before a connection exists.

import { vi } from 'vitest'
import { Calls } from '../../../client/features/media/calls.ts'
import {
  type Endpoint,
  getConnectivity,
  getRooms,
  type RoomAccess,
} from '../../../client/host/index.ts'
import { stubHost } from '../../support/clients/stub-host.ts'

/** The client is called Ada, and shares one room with `members`. */
export async function stubCalls(members: Endpoint[]) {
  const sent: unknown[] = []
  const send = vi.fn(async (_: Endpoint, bytes: Uint8Array) => {
    sent.push(JSON.parse(new TextDecoder().decode(bytes)))
  })

  const dropped = vi.fn()
  const failed = vi.fn()
  const host = await stubHost({
    self: { connectionId: 'ada' },
    peers: { onChange: vi.fn(), send },
    report: { status: vi.fn(), dropped, failure: () => failed },
  })

  const room = { members } as unknown as RoomAccess
  vi.spyOn(getRooms(host), 'all', 'get').mockReturnValue([room])
  vi.spyOn(getConnectivity(host), 'rtcConfiguration').mockReturnValue(new Promise(() => {}))

  return { calls: new Calls(host), send, sent, dropped, failed }
}
