// Eve is a member of a room, and the edge helps her. In a large room, she has the key that encrypts
// Ada's broadcasts and presence, and may change what the edge forwards to Bob. These tests use
// real clients and a real edge, and play the edge's part inside the victim's client.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { UNACKNOWLEDGED } from '../../../client/core/link/handling.ts'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { getClient } from '../../../client/runtime/client.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { codeOf, openClient, openRoom } from '../../support/clients/clients.ts'
import { peeringOf } from '../../support/clients/peering.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

it("the edge cannot pass off one member's broadcasts or presence as another's", async () => {
  const people = Array.from({ length: SMALL_ROOM_PEERS_MAX + 1 }, () => ({ vote: 'none' }))
  const { name, clients, rooms } = await openRoom<{ vote: string }>(edge.url, people)
  const [ada, bob, eve] = clients as [ReadyWaypost, ReadyWaypost, ReadyWaypost]
  const [adasRoom, bobsRoom, evesRoom] = rooms as ReadyRoom<{ vote: string }>[]
  if (!adasRoom || !bobsRoom || !evesRoom) {
    throw new Error('the room is too small')
  }

  const connection = peeringOf(bob).findConnection(name)!
  const { listener, machine } = connection
  const adaAtBob = machine.roster.get(ada.connectionId)!
  const forgeries = () => getClient(bob).drops.of('signature')
  const heard: unknown[] = []
  bobsRoom.channel('votes').on('message', (vote, { from }) => void heard.push([from.id, vote]))

  // The edge tells Bob that everything in the log comes from Ada.
  connection.setFilter({
    onEvent: (event) =>
      event.kind === 'received' && event.frameKind === 'logged'
        ? listener({ ...event, member: adaAtBob })
        : listener(event),
  })
  await evesRoom.channel('votes').send('no')
  await expect.poll(forgeries).toBe(1)
  await adasRoom.channel('votes').send('yes')
  await expect.poll(() => heard).toEqual([[ada.id, 'yes']])

  // It then puts a presence that Eve has sealed into Ada's entry of the roster.
  const eveAtBob = machine.roster.get(eve.connectionId)!
  evesRoom.updatePresence({ vote: 'no' })
  const voteOf = (peer: ReadyWaypost) =>
    bobsRoom.peers.find(({ id }) => id === peer.id)?.presence.vote
  await expect.poll(() => voteOf(eve)).toBe('no')
  adaAtBob.metadata = eveAtBob.metadata
  listener({ kind: 'entryChanged', member: adaAtBob })
  await expect.poll(forgeries).toBe(2)

  expect(voteOf(ada)).toBe('none')
  adasRoom.updatePresence({ vote: 'yes' })
  await expect.poll(() => voteOf(ada)).toBe('yes')
})

it("sends nothing to a peer that has been given the recipient's former connection id", async () => {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}])
  const [ada, eve] = clients as [ReadyWaypost, ReadyWaypost]
  const stolen: unknown[] = []
  rooms[1]!.channel('dm').on('message', (text) => stolen.push(text))

  // This is the peer object that Ada's application still holds after Bob has left, and the edge has
  // reused his connection id.
  const to = {
    id: getClient(await openClient(edge.url)).parts.identity.id,
    connectionId: eve.connectionId,
  }
  const channel = rooms[0]!.channel('dm')
  const calls = [
    channel.send('secret', { to }),
    channel.request('secret', { to }),
    getFeatureHost(ada, 'test').peers.send(to, utf8('secret')),
  ]

  expect([await Promise.all(calls.map(codeOf)), stolen]).toEqual([
    calls.map(() => 'peer-unreachable'),
    [],
  ])
})

it("accepts no reply from a peer that has been given the recipient's former connection id", async () => {
  const [ada, bob, eve] = (await openRoom(edge.url, [{}, {}, {}])).clients as [
    ReadyWaypost,
    ReadyWaypost,
    ReadyWaypost,
  ]

  bob.channel('vote').on('message', () => 'yes')
  const { channels } = getClient(ada)
  const receive = channels.receive.bind(channels)
  channels.receive = (reply) => {
    const endpoint = { id: getClient(eve).parts.identity.id, connectionId: bob.connectionId }
    if (reply.kind === 'reply') {
      receive({ ...reply, endpoint, value: 'no!', handling: UNACKNOWLEDGED })
    }

    receive(reply)
  }

  expect(await ada.channel('vote').request('Do you agree?', { to: bob.id })).toBe('yes')
})

it("offers no file to a peer that is given the recipient's connection id while the code for streams is loading", async () => {
  const { name, clients, rooms } = await openRoom(edge.url, [{}, {}, {}])
  const [ada, bob, eve] = clients as [ReadyWaypost, ReadyWaypost, ReadyWaypost]
  const stolen: string[] = []
  rooms[2]!
    .channel('files')
    .on('file', async (file) => void stolen.push(await (await file.accept()).text()))
  const client = getClient(ada)
  const { links } = peeringOf(ada)
  const openStream = client.openStream.bind(client)

  // The network can delay that download until the link to Bob has ended, and the edge can then
  // reuse his connection id.
  client.openStream = (endpoint) => {
    const opening = openStream(endpoint)
    links.end(links.findByEndpoint(endpoint)!)

    const connection = peeringOf(ada).findConnection(name)!
    const { members } = connection
    const member = members.find(({ id }) => id === eve.id)!
    connection.listener({ kind: 'arrived', member: { ...member, connectionId: bob.connectionId } })

    return opening
  }

  const code = await codeOf(
    rooms[0]!.channel('files').sendFile(new Blob(['secret']), { to: bob.id }),
  )
  expect([code, stolen]).toEqual(['peer-unreachable', []])
})
