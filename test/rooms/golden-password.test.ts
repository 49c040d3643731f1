// Checks the golden bytes of what a member derives from a room's password, and rebuilds them with
// Node's own cryptography. Changing them changes the protocol, and its model in proofs/.

import { pbkdf2Sync } from 'node:crypto'
import { expect, it, vi } from 'vitest'
import { openSuite } from '../../client/core/identity/open-suite.ts'
import { protectRoom } from '../../client/rooms/password-filter.ts'
import type { RoomConnection } from '../../client/rooms/room-connection.ts'
import type { RoomServices } from '../../client/rooms/room-services.ts'
import { hex } from '../core/crypto/golden.ts'
import { goldenEndpoint } from '../core/crypto/golden-endpoint.ts'
import { hmac, join } from '../core/crypto/node-crypto.ts'

it('has the golden tag and proof', async () => {
  const { peer, session } = await goldenEndpoint('ada', 'ephemeral')
  const suite = await openSuite()
  const owner = {
    parts: { suite, identity: { bytes: peer, session } },
  } as unknown as RoomServices
  const calls = { setPasswordTag: vi.fn(), setFilter: vi.fn(), dispatch: vi.fn() }
  const connection = { network: 'main', name: 'lobby', ...calls } as unknown as RoomConnection

  await protectRoom({ password: 'secret', connection }, join('credentials'), owner)
  const tag = calls.setPasswordTag.mock.lastCall?.[0]
  const presented = hex(calls.dispatch.mock.lastCall?.[0].credentials)

  const key = pbkdf2Sync('secret', 'waypost/1 room password["main","lobby"]', 600_000, 32, 'sha256')
  const proof = hmac(key, 'waypost/1 room password proof', peer, session, 'credentials')
  expect(tag).toBe(hmac(key, 'waypost/1 room password tag').subarray(0, 16).toString('base64url'))
  expect(presented).toBe(hex(join('credentials', proof)))

  expect({ tag, presented }).toMatchInlineSnapshot(`
    {
      "presented": "63726564656e7469616c73d12d09e8dfd27fa104685ff00d741fd68c0ed447cf61504ee657c46cec93d1da",
      "tag": "t4lrchcaBuPRMdex41_VPw",
    }
  `)
})
