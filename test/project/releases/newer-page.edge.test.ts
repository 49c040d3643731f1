// A page that is deployed before its edge sends frames that the edge does not know yet.

import { expect, it } from 'vitest'
import { encodeFeatureMessage } from '../../../protocol/core/wire/feature-message.ts'
import { FRAME } from '../../../protocol/core/wire/frame-registry.ts'
import { findListing } from '../../features/admin/blacklist/listings.edge.ts'
import { MailSocket } from '../../mail/edge/socket.edge.ts'
import { newOwner } from '../../mail/support/participants.ts'
import { administered } from '../../support/edge/admin.ts'
import { newPeer, RoomSocket } from '../../support/edge/socket.ts'

const UNKNOWN_FRAME = Uint8Array.of(0xee, 1)

/** Fifty offences would get a peer banned. */
const FRAME_COUNT = 60

async function expectNoBan(socket: RoomSocket | MailSocket, peer: Uint8Array, frame: Uint8Array) {
  for (let count = 0; count < FRAME_COUNT; count++) {
    socket.sendBytes(frame)
  }

  if (socket instanceof RoomSocket) {
    await socket.settled()
  } else {
    await expect.poll(() => socket.of('refusal')).toHaveLength(FRAME_COUNT)
  }

  expect(await findListing(peer, 'default')).toBeUndefined()
  expect(socket.closed).toBeUndefined()
}

it.each([
  ['a new type of frame', UNKNOWN_FRAME],
  ['a new field in a known frame', Uint8Array.of(FRAME.drained, 0, 0, 0, 0, 1)],
  ['a message to a new feature', encodeFeatureMessage({ feature: 'new', bytes: UNKNOWN_FRAME })],
])('a room bans nobody for %s', (name, frame) =>
  administered(async () => {
    const peer = newPeer()
    const socket = await RoomSocket.join(name, peer)
    await socket.welcomed()

    await expectNoBan(socket, peer, frame)
  }),
)

it('a mailbox bans nobody for a new type of frame', () =>
  administered(async () => {
    const owner = await newOwner()
    const socket = await MailSocket.owner(owner)
    await socket.next('ready')

    await expectNoBan(socket, owner.id, UNKNOWN_FRAME)
  }))
