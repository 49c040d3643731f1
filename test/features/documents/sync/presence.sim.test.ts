// Tests a document's presence, and its adapter for editors, with whole clients in virtual time.

import { expect, it } from 'vitest'
import type { PrivateDocument } from '../../../../client/features/documents/index.ts'
import type { Access } from '../../../../protocol/core/access/access.ts'
import { encodeCbor } from '../../../../protocol/core/base/formats/cbor.ts'
import { encode } from '../../../../protocol/core/base/formats/codec.ts'
import { presenceUse } from '../../../../protocol/features/documents/crypto/keys.ts'
import {
  documentFrame,
  encodeSender,
  RELAYED_PRESENCE,
  TIMED_PRESENCE,
} from '../../../../protocol/features/documents/frames.ts'
import { FakeResponse } from '../../../sim/clients/platform/http.ts'
import { HOUR, SECOND, startTeam, type Tab, type TabOptions } from '../../../sim/clients/team.ts'
import { HostileClient } from '../hostile-client.ts'
import { startScene } from '../scene.ts'

const listPeers = ({ peers }: PrivateDocument) =>
  peers.map(({ userId, presence }) => ({ userId, ...presence }))

/** Ada has her own document open, and has shared it with Bob, who may only read it. */
async function shareWithReader(options?: TabOptions, bobsOptions = options) {
  const team = await startTeam()
  const ada = await team.device('ada').open(options)
  const bob = await team.device('bob').open(bobsOptions)
  await team.advance(5 * SECOND)

  const open = (tab: Tab, name: string, presence = {}) =>
    tab.run((waypost) => team.sdk.openPrivateDocument(waypost, name, { presence }).ready)
  const adas = await open(ada, 'notes', { name: 'Ada' })
  await ada.run(() => adas.members.add({ userId: 'bob' }, 'read'))

  const events: string[] = []
  for (const event of ['join', 'update', 'leave'] as const) {
    adas.on(event, ({ userId, presence }) => events.push(`${event} ${userId} ${presence.name}`))
  }

  const bobs = await open(bob, adas.url, { name: 'Bob' })
  await team.advance(5 * SECOND)

  return { team, ada, bob, adas, bobs, events, open }
}

it('lists who has the document open, with their verified users, until they close it', async () => {
  const { team, bob, adas, bobs, events } = await shareWithReader()

  expect(listPeers(bobs)).toEqual([{ userId: 'ada', name: 'Ada' }])
  expect(adas.peers).toEqual([{ ...bobs.self, isSelf: false, state: 'connected', via: 'relay' }])

  await bob.run(() => bobs.updatePresence({ name: 'Ada' }))
  await team.advance(SECOND)
  await bob.run(() => bobs.close())
  await team.advance(SECOND)

  expect(events).toEqual(['join bob Bob', 'update bob Ada', 'leave bob Ada'])
  expect([adas.peers, bobs.peers]).toEqual([[], []])
})

it('lists each tab once, and shares one presence between the handles of a tab', async () => {
  const { team, ada, adas, bobs, open } = await shareWithReader()

  await open(ada, 'notes', { x: 1 })
  await open(await team.device('ada').open(), 'notes', { x: 2 })
  await team.advance(5 * SECOND)

  expect(listPeers(bobs)).toEqual([
    { userId: 'ada', name: 'Ada', x: 1 },
    { userId: 'ada', x: 2 },
  ])
  expect(adas.peers.map(({ userId }) => userId)).toEqual(['bob', 'ada'])
})

it('a removed member neither sees nor is seen', async () => {
  const { team, ada, adas, bobs } = await shareWithReader({ relayOnly: false })

  await ada.run(() => adas.members.remove({ userId: 'bob' }))
  await ada.run(() => adas.updatePresence({ name: 'Secret' }))
  await team.advance(5 * SECOND)

  expect([adas.peers, bobs.peers]).toEqual([[], []])
})

it("a member cannot take another's connection id", async () => {
  const { team, ada, bob, adas, bobs } = await shareWithReader()

  Object.assign(bobs.self ?? {}, { connectionId: ada.waypost.connectionId })
  await bob.run(() => bobs.updatePresence({ name: 'Ada' }))
  await team.advance(SECOND)

  const { connectionId } = bob.waypost
  expect(adas.peers).toMatchObject([{ connectionId, presence: { name: 'Ada' } }])
})

it('a peer is listed only while it has the right to presence', async () => {
  const access: { rights?: Access['rights'] } = {}
  const { team, adas, bobs, events } = await shareWithReader({}, { access })

  access.rights = ['join']
  await team.until(() => adas.peers.length === 0, 2 * HOUR)
  await team.advance(SECOND)
  expect(listPeers(bobs)).toEqual([{ userId: 'ada', name: 'Ada' }])

  access.rights = undefined
  await team.until(() => adas.peers.length === 1, 2 * HOUR)
  expect(events).toEqual(['join bob Bob', 'leave bob Bob', 'join bob Bob'])
})

it('a peer leaves as soon as it is blocked, and is back as soon as it is unblocked', async () => {
  const { team, ada, bob, adas, bobs, events } = await shareWithReader()

  await ada.run((waypost) => waypost.block(bob.waypost.id))
  expect(adas.peers).toEqual([])

  await bob.run(() => bobs.updatePresence({ name: 'Robert' }))
  await team.advance(SECOND)
  await ada.run((waypost) => waypost.block(bob.waypost.id, false))

  expect(events).toEqual(['join bob Bob', 'leave bob Bob', 'join bob Robert'])
})

it('a peer is listed again after an outage, with its latest presence', async () => {
  const { team, bob, adas, bobs } = await shareWithReader()

  bob.device.goOffline()
  await bob.run(() => bobs.updatePresence({ name: 'Robert' }))
  await team.until(() => adas.peers.length === 0 && bobs.peers.length === 0, 120 * SECOND)
  bob.device.goOnline()
  await team.until(() => adas.peers.length > 0 && bobs.peers.length > 0, 120 * SECOND)

  expect(listPeers(adas)).toEqual([{ userId: 'bob', name: 'Robert' }])
})

it('refuses a presence that could not be sent', async () => {
  const { adas } = await shareWithReader()

  expect(() => adas.updatePresence({ text: 'x'.repeat(70_000) })).toThrow(/at most/)
  expect(adas.presence).toEqual({ name: 'Ada' })
})

it("an editor's awareness follows the presence, and keeps apart from its other fields", async () => {
  const { team, ada, bob, adas, bobs } = await shareWithReader()
  const awareness = await ada.run(() => team.sdk.getAwareness(adas))
  const changes: string[] = []
  awareness.on('change', (change: Record<string, number[]>) =>
    changes.push(...Object.keys(change).filter((kind) => change[kind]?.length)),
  )
  const asBob = async (action: () => unknown) => {
    await bob.run(action)
    await team.advance(SECOND)
  }

  await asBob(() => team.sdk.getAwareness(bobs).setLocalStateField('cursor', 7))
  await asBob(() => bobs.updatePresence({ cursor: { x: 1 } }))
  expect([...awareness.getStates().values()]).toEqual([{}, { cursor: 7 }])
  expect(adas.peers[0]?.presence.cursor).toEqual({ x: 1 })

  await asBob(() => team.sdk.getAwareness(bobs).setLocalStateField('cursor', 8))
  await asBob(() => bobs.updatePresence({ __yjs: 'not JSON' }))
  expect(changes).toEqual(['added', 'updated', 'removed'])
})

it('knows its own user by the time that it is online', async () => {
  const team = await startTeam()
  const ada = await team.device('ada').open({ identity: undefined })

  const userId = await ada.run(async (waypost) => {
    const board = await team.sdk.openPrivateDocument(waypost, 'board').ready
    return board.self?.userId
  })

  expect(userId).toBe('ada')
})

function sealPresence({ keys, tab }: HostileClient, presence?: object) {
  const encoded = presence ? encodeCbor([presence], 'message') : new Uint8Array()
  return keys.seal(
    presenceUse(tab.waypost.id),
    encode(TIMED_PRESENCE, { sentAtMs: 0, isAnswer: false, encoded }),
  )
}

it("the edge cannot pass off one member's presence as another's", async () => {
  const { scene, team, ada } = await startScene()
  const bob = await HostileClient.admit(scene, 'bob', 'write')
  const sealed = await sealPresence(bob, { name: 'Bob' })

  const relayAs = async (id: string, userId: string) => {
    const sender = encodeSender({ id, userId, connectionId: `tab of ${userId}` })
    scene.broadcast(documentFrame('presence', 1, encode(RELAYED_PRESENCE, { sender, sealed })))
    await team.advance(SECOND)
    return listPeers(ada.document)
  }

  const carol = await scene.openTab('carol')
  expect(await relayAs(carol.waypost.id, 'carol')).toEqual([])
  expect(await relayAs(bob.tab.waypost.id, 'bob')).toEqual([{ userId: 'bob', name: 'Bob' }])
})

it('lists a linked peer once it knows its user, and refuses an oversized presence', async () => {
  const { scene, team, ada } = await startScene({ hasLinks: true })

  // The user directory would name Bob too.
  ada.tab.page.intercept = async ({ url }, forward) =>
    url.includes('/v1/users') ? new FakeResponse('', { status: 503 }) : forward()

  const bob = await HostileClient.admit(scene, 'bob', 'write')
  await bob.linkTo(ada)
  await bob.greet(ada)

  const sendByLink = async (text: string) => {
    await bob.tellSealed(ada, 'presence', await sealPresence(bob, { text }))
    await team.advance(SECOND)
  }

  await sendByLink('unnamed')
  expect(ada.document.peers).toEqual([])

  // The edge names the sender of each presence that it relays. An empty one means "left".
  const left = await sealPresence(bob)
  bob.send(documentFrame('presence', 0, left))
  await team.advance(SECOND)

  await sendByLink('x'.repeat(60_000))
  await sendByLink('x'.repeat(70_000))
  expect(ada.document.peers).toMatchObject([{ userId: 'bob', via: 'direct' }])
  expect(ada.document.peers[0]?.presence.text).toHaveLength(60_000)
})

it('reports the remaining route of a peer whose other route has closed', async () => {
  const { scene, team, ada } = await startScene({ hasLinks: true })
  const bob = await HostileClient.admit(scene, 'bob', 'write')
  const sealed = await sealPresence(bob, {})
  await bob.linkTo(ada)
  await bob.greet(ada)

  for (let round = 0; round < 2; round++) {
    await bob.tellSealed(ada, 'presence', sealed)
    bob.send(documentFrame('presence', 0, sealed))
    await team.advance(SECOND)
  }

  expect(ada.document.peers).toMatchObject([{ userId: 'bob', via: 'relay' }])

  scene.wire(bob).cut()
  await team.advance(SECOND)
  expect(ada.document.peers).toMatchObject([{ userId: 'bob', via: 'direct' }])
})
