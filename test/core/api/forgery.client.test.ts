// Eve is a member of a room, and the edge helps her. In a large room, she has the keys that encrypt
// Ada's broadcasts and presence, and may rewrite what the edge forwards to Bob. These tests use
// real clients and a real edge, and play the edge's part inside the victim's client.

import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import { clientOf } from '../../../client/core/client.ts'
import { hostOf } from '../../../client/core/host/feature-registry.ts'
import { UNACKNOWLEDGED } from '../../../client/core/link/peer-link.ts'
import type { Broadcasts } from '../../../client/core/room/broadcasts.ts'
import type { RoomView } from '../../../client/core/room/room-view.ts'
import type { Room, Waypost } from '../../../client/index.ts'
import { concat, utf8 } from '../../../protocol/core/base/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import type { AeadKey } from '../../../protocol/core/crypto/suite.ts'
import {
  associatedData,
  readFrame,
  readService,
  roomTag,
  SEALED_FRAME,
  writeFrame,
} from '../../../protocol/core/group-encryption/frames.ts'
import { messageKey } from '../../../protocol/core/group-encryption/key-chain.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { codeOf, openClient, openRoom } from '../../support/clients.ts'
import { LocalEdge } from '../../support/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
}, 90_000)
afterAll(() => edge.stop())

/** Decrypts a ciphertext, turns "yes" into "no!", and encrypts the result with the same key. */
async function rewrite(key: AeadKey, nonce: Uint8Array, aad: Uint8Array, sealed: Uint8Array) {
  const text = Buffer.from((await key.open(nonce, aad, sealed)) as Uint8Array)
  if (text.includes('yes')) text.write('no!', text.lastIndexOf('yes'))
  return key.seal(nonce, aad, new Uint8Array(text))
}

it('a member and the edge together cannot forge the broadcasts or the presence of another member', async () => {
  const people = Array.from({ length: SMALL_ROOM_PEERS_MAX + 1 }, () => ({ vote: 'none' }))
  const { name, clients, rooms } = await openRoom<{ vote: string }>(edge.url, people)
  const [ada, bob, eve] = (clients as Waypost[]).map(clientOf)
  const [adasRoom, bobsRoom] = rooms as Room<{ vote: string }>[]
  if (!ada || !bob || !eve || !adasRoom || !bobsRoom) throw new Error('the room is too small')
  const { suite, network, identity } = ada.parts
  const evesView = eve.views.get(name) as RoomView<object>
  const listener = bob.rooms.get(name)!.connection.listener
  const { received, described } = listener
  // Members may create several presence keys before they agree on one.
  const keyIds = () => [
    ...new Set(bob.rooms.get(name)!.members.map(({ metadata }) => metadata.slice(1, 9).join())),
  ]
  await expect.poll(keyIds).toEqual([expect.stringContaining(',')])
  const forgeries = () => bob.drops.of('signature')

  // Eve uses the chain key that Ada sends her to rewrite Ada's first broadcast.
  const evesKeys = vi.spyOn(
    (await evesView.delivery.openBroadcasts()) as Broadcasts,
    'receiveFromLink',
  )
  const frame = Promise.withResolvers<Parameters<typeof received>>()
  listener.received = (...all) =>
    all[2][0] === SEALED_FRAME ? frame.resolve(all) : received(...all)
  const heard: unknown[] = []
  bobsRoom.channel('votes').on('message', (vote) => void heard.push(vote))
  await adasRoom.channel('votes').send('yes')
  await expect.poll(() => evesKeys.mock.calls.length).toBe(1)
  const [as, from, payload] = await frame.promise
  const genuine = readFrame(payload)!
  const { key, nonce } = await messageKey(
    suite,
    readService(evesKeys.mock.calls[0]![1])!.body.slice(0, 32),
  )
  const sender = utf8(`${identity.connectionId} ${identity.id}`)
  const aad = associatedData(await roomTag(suite.hash, network, name), sender, genuine)
  const forged = await rewrite(key, nonce, aad, genuine.sealed.slice(0, -64))
  received(as, from, writeFrame(genuine, concat([forged, genuine.sealed.slice(-64)])))
  // Bob drops the forgery, and gets the real message from Ada as a repair.
  await expect.poll(() => heard).toEqual(['yes'])
  expect(forgeries()).toBe(1)

  // Eve requests the presence key, as any member may, and rewrites Ada's entry in the roster.
  const rewriting: Promise<void>[] = []
  const rewriteEntry: (...entry: Parameters<typeof described>) => Promise<void> = async (
    member,
  ) => {
    if (member.id !== identity.id) return described(member)
    const { metadata } = member
    const [id, nonce] = [metadata.slice(1, 9), metadata.slice(9, 21)]
    const keys = evesView.channels.openReserved('presence-key')
    const key = await suite.aead.key(
      (await keys.request(toBase64url(id), { to: member })) as Uint8Array,
    )
    const sealed = await rewrite(
      key,
      nonce,
      utf8(`${member.id} ${member.connectionId}`),
      metadata.slice(21),
    )
    member.metadata = concat([metadata.slice(0, 21), sealed])
    described(member)
  }
  listener.described = (member) => void rewriting.push(rewriteEntry(member))
  const votes = new Set<unknown>()
  bobsRoom.on('update', ({ presence }) => votes.add(presence.vote))
  adasRoom.updatePresence({ vote: 'yes' })
  await expect.poll(() => forgeries() > 1 || votes.has('no!')).toBe(true)
  expect(votes).not.toContain('no!')
  listener.described = described
  await Promise.all(rewriting)
  adasRoom.updatePresence({ vote: 'maybe' })
  await expect.poll(() => votes).toContain('maybe')
})

it("sends nothing to a peer that has been given the recipient's former connection id", async () => {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}])
  const [ada, eve] = clients as [Waypost, Waypost]
  const stolen: unknown[] = []
  rooms[1]!.channel('dm').on('message', (text) => stolen.push(text))
  // This is the peer object that Ada's application still holds after Bob has left, and the edge has
  // reused his connection id.
  const to = {
    id: clientOf(await openClient(edge.url)).parts.identity.id,
    connectionId: eve.connectionId,
  }
  const channel = rooms[0]!.channel('dm')
  const calls = [
    channel.send('secret', { to }),
    channel.request('secret', { to }),
    hostOf(ada, 'test').send(to, utf8('secret')),
  ]
  expect([await Promise.all(calls.map(codeOf)), stolen]).toEqual([
    calls.map(() => 'peer-unreachable'),
    [],
  ])
})

it("accepts no reply from a peer that has been given the recipient's former connection id", async () => {
  const [ada, bob, eve] = (await openRoom(edge.url, [{}, {}, {}])).clients as [
    Waypost,
    Waypost,
    Waypost,
  ]
  bob.channel('vote').on('message', () => 'yes')
  const { channels } = clientOf(ada)
  const receive = channels.receive.bind(channels)
  channels.receive = (reply) => {
    const endpoint = { id: clientOf(eve).parts.identity.id, connectionId: bob.connectionId }
    receive({ ...reply, endpoint, values: [reply.values[0], 'no!'], handling: UNACKNOWLEDGED })
    receive(reply)
  }
  expect(await ada.channel('vote').request('Do you agree?', { to: bob.id })).toBe('yes')
})

it("offers no file to a peer that is given the recipient's connection id while the code for streams is loading", async () => {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}, {}])
  const [ada, bob, eve] = clients as [Waypost, Waypost, Waypost]
  const stolen: string[] = []
  rooms[2]!
    .channel('files')
    .on('file', async (file) => void stolen.push(await (await file.accept()).text()))
  const client = clientOf(ada)
  const { links } = client
  const openStream = client.openStream.bind(client)
  // The network can delay that download until the link to Bob has ended, and the edge can then
  // reuse his connection id.
  client.openStream = (endpoint) => {
    const opening = openStream(endpoint)
    links.end(links.all.get(bob.connectionId)!)
    links.all.set(bob.connectionId, links.all.get(eve.connectionId)!)
    return opening
  }
  const code = await codeOf(
    rooms[0]!.channel('files').sendFile(new Blob(['secret']), { to: bob.id }),
  )
  links.all.delete(bob.connectionId)
  expect([code, stolen]).toEqual(['peer-unreachable', []])
})
