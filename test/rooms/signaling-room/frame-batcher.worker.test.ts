// Tests how a room packs its members' frames into WebSocket messages.

import { expect, it, vi } from 'vitest'
import type { Connection, Connections } from '../../../durable-objects/rooms/connections.ts'
import { FrameBatcher } from '../../../durable-objects/rooms/frame-batcher.ts'
import { MemberOutbox } from '../../../durable-objects/rooms/outbox.ts'
import { packMessages } from '../../../protocol/core/wire/batch.ts'

function newMember() {
  const received: Uint8Array[] = []
  const connection = { outbox: new MemberOutbox((message) => received.push(message)) } as Connection

  return { connection, received }
}

it("does not give a member another member's batch that begins with the same broadcast", () => {
  const batcher = new FrameBatcher({} as Connections, vi.fn())
  const [ada, bob] = [newMember(), newMember()]
  const [broadcast, forAda, forBob] = [Uint8Array.of(1), Uint8Array.of(2), Uint8Array.of(3)]

  batcher.begin(1_000)
  batcher.send(ada.connection, broadcast)
  batcher.send(bob.connection, broadcast)
  batcher.send(ada.connection, forAda)
  batcher.send(bob.connection, forBob)
  batcher.end()

  expect(ada.received).toEqual(packMessages([broadcast, forAda]))
  expect(bob.received).toEqual(packMessages([broadcast, forBob]))
})

it('sends a large room’s frames in rounds, but holds back no frame for a single member', async () => {
  const members = Array.from({ length: 1_000 }, newMember)
  const all = new Map(members.map(({ connection }) => [{}, connection]))
  const batcher = new FrameBatcher({ bySocket: all } as unknown as Connections, vi.fn())
  const [ada, bob] = [members[0]!, members[1]!]
  const [first, second, third, forAda] = [2, 3, 4, 5].map((type) => Uint8Array.of(type))

  for (const [index, frame] of [first!, second!, third!].entries()) {
    batcher.begin(1_000 + 20 * index)
    batcher.broadcast(frame)
    batcher.end()
  }

  batcher.begin(1_060)
  batcher.send(ada.connection, forAda!)
  batcher.end()

  expect(ada.received).toEqual([first, ...packMessages([second!, third!, forAda!])])
  expect(bob.received).toEqual([first])
  await expect.poll(() => bob.received).toEqual([first, ...packMessages([second!, third!])])
})
