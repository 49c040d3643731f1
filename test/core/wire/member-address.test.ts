// Tests member addresses. An address contains a slot, which the room can look up directly, and a
// tag that distinguishes successive members of a slot.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { addressSlot, memberAddress } from '../../../protocol/rooms/server/member.ts'

it('a member address contains its slot, for any session', async () => {
  await fc.assert(
    fc.property(
      fc.integer({ min: 0, max: 0xffff }),
      fc.uint8Array({ minLength: 8, maxLength: 8 }),
      (slot, session) => {
        const address = memberAddress(slot, session)
        expect(addressSlot(address)).toBe(slot)
        expect(address).toBe(slot * 0x1_0000 + session[0]! * 0x100 + session[1]!)
      },
    ),
  )
})
