// Tests how the client ties broadcast keys to links, with a fake room whose edge reassigns
// connection ids.

import { afterEach, expect, it } from 'vitest'
import type { Endpoint, PeerId } from '../../../client/core/base/types.ts'
import { type BroadcastOwner, Broadcasts } from '../../../client/core/room/broadcasts.ts'
import type { RoomConnection } from '../../../client/core/room/room-connection.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { roomTag } from '../../../protocol/core/group-encryption/frames.ts'
import { GroupSession } from '../../../protocol/core/group-encryption/group-session.ts'
import { suiteOf } from '../crypto/suites.ts'
import { ed25519, PLACE } from '../group-encryption/members.ts'

const suite = await suiteOf('native')
const ada: Endpoint = { id: 'ada' as PeerId, connectionId: 'shared' }
const eve: Endpoint = { id: 'eve' as PeerId, connectionId: 'shared' }

let close = () => {}
afterEach(() => close())

/**
 * Opens Bob's broadcasts in a room with one other member. His link to that member accepts no
 * messages.
 */
async function openBob(member: Endpoint) {
  const links = new Map([[member.connectionId, member]])
  const [drops, senders, attempts]: [string[], string[], string[]] = [[], [], []]
  const client = {
    parts: { suite, network: PLACE.network, identity: { id: 'bob', connectionId: 'bob' } },
    links: { all: links, settings: {} },
    dropped: (reason: string) => drops.push(reason),
  }
  const connection = { name: PLACE.room, machine: { state: 'joined' }, dispatch() {} }
  const broadcasts = (await Broadcasts.open(client as unknown as BroadcastOwner, [member], {
    connection: connection as unknown as RoomConnection,
    delivery: {
      async sendUnordered(to) {
        attempts.push(to)
        throw new Error('the link is down')
      },
    },
    receive: (from) => senders.push(from.id),
    lost() {},
  })) as Broadcasts
  close = () => broadcasts.close()
  return { broadcasts, links, drops, senders, attempts }
}

it('does not accept a member’s key for another peer that takes over its connection id', async () => {
  const { broadcasts, links, senders } = await openBob(eve)
  const context = { suite, ed25519, tag: await roomTag(suite.hash, PLACE.network, PLACE.room) }
  const frames: Uint8Array[] = []
  // Eve prepares one broadcast in her own name and one in Ada's, and sends both keys over her own
  // link.
  for (const name of ['shared eve', 'shared ada']) {
    const session = new GroupSession(context, name)
    await session.arrived('bob', 0)
    for (const effect of await session.broadcast(utf8('hello'), 0))
      if (effect.kind === 'toMember') await broadcasts.receiveFromLink(eve, effect.bytes)
      else if (effect.kind === 'toRoom') frames.push(effect.payload)
  }
  broadcasts.receive(eve, frames[0] as Uint8Array)
  await broadcasts.drain()
  broadcasts.departed(eve.connectionId)
  links.set(ada.connectionId, ada)
  broadcasts.arrived(ada)
  broadcasts.receive(ada, frames[1] as Uint8Array)
  await broadcasts.drain()
  expect(senders).toEqual(['eve'])
})

it('does not send a member’s key to another peer that has taken over its connection id', async () => {
  const { broadcasts, links, drops, attempts } = await openBob(ada)
  links.set(eve.connectionId, eve)
  await broadcasts.send(utf8('hello'), 1)
  expect([attempts, drops]).toEqual([[], ['key-unsent']])
})

it('counts a key that the link fails to deliver', async () => {
  const { broadcasts, drops, attempts } = await openBob(ada)
  await broadcasts.send(utf8('hello'), 1)
  await expect.poll(() => [attempts, drops]).toEqual([['shared'], ['key-unsent']])
})
