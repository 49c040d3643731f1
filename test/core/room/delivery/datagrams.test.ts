// A datagram counts against no link's window, so it must never wait in a room's inbox.

import { expect, it } from 'vitest'
import type { Endpoint } from '../../../../client/core/base/endpoint.ts'
import { type ReceivedMessage, readMessage } from '../../../../client/core/channels/messages.ts'
import { UNACKNOWLEDGED } from '../../../../client/core/link/handling.ts'
import { MessageReceiver } from '../../../../client/core/room/message-receiver.ts'
import { encodeMessage } from '../../../../protocol/core/channels/messages.ts'
import { RoomInbox } from '../../../../protocol/core/room/delivery/inbox.ts'
import { withPosition } from '../../../../protocol/core/room/delivery/messages.ts'

it('drops a datagram that claims a place in the order of reliable messages', () => {
  const events: string[] = []
  const client = { dropped: (reason: string) => events.push(reason) }
  const room = {
    admit: ({ proceed }: { proceed(): void }) => proceed(),
    deliver: () => events.push('delivered'),
  }
  const receiver = new MessageReceiver(
    room as never,
    client as never,
    new RoomInbox('ada'),
    'lobby',
  )

  const eve = { id: 'eve', connectionId: 'eve' } as Endpoint
  const receive = (bytes: Uint8Array) =>
    receiver.receiveByLink(readMessage(eve, bytes, 'direct', UNACKNOWLEDGED) as ReceivedMessage)
  const message = encodeMessage('lobby', {
    kind: 'message',
    channel: 'chat',
    id: new Uint8Array(16),
    value: 'hello',
    isCompressed: false,
  })

  receive(
    withPosition({ kind: 'roomWide', priorityIndex: 0, number: 1_000, isFirst: false }, message),
  )
  receive(message)

  expect(events).toEqual(['malformed', 'delivered'])
})
