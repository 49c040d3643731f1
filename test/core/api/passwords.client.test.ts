// Tests room passwords with Node clients and a real edge. Also tests messages from peers that are
// linked to the client but are not in any room that the application has joined.

import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { getFeatureHost } from '../../../client/host/feature-registry.ts'
import { getLinks } from '../../../client/host/index.ts'
import { meet } from '../../../client/host/meet.ts'
import type { Channel, ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { RoomConnection } from '../../../client/rooms/room-connection.ts'
import { getClient } from '../../../client/runtime/client.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../../protocol/core/webrtc/negotiation/limits.ts'
import { cheapenPasswords } from '../../support/clients/cheap-passwords.ts'
import { codeOf, newRoom, openClient, openRoom } from '../../support/clients/clients.ts'
import { NodeMember, newJoin } from '../../support/clients/node-member.ts'
import { peeringOf } from '../../support/clients/peering.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

cheapenPasswords()

const password = 'correct horse'
const SLOW = { timeout: 30_000 }
const attackers: NodeMember[] = []
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterEach(() => {
  for (const { socket } of attackers.splice(0)) {
    socket.close()
  }
})
afterAll(() => edge.stop())

async function enter(roomName: string, name: string) {
  const waypost = await openClient(edge.url)
  return { waypost, room: await waypost.room(roomName, { password, presence: { name } }).ready }
}

const sees = (room: ReadyRoom, names: readonly string[]) =>
  expect.poll(() => room.peers.map(({ presence }) => presence.name).sort(), SLOW).toEqual(names)

const drops = (waypost: ReadyWaypost, reason: string) =>
  expect.poll(() => getClient(waypost).drops.of(reason), SLOW)

function inboxOf(owner: { channel(name: string): Pick<Channel, 'on'> }): unknown[] {
  const inbox: unknown[] = []
  owner.channel('chat').on('message', (message) => void inbox.push(message))
  return inbox
}

/** The part of the room's address that stands for the password. The edge sees it. */
async function tagOf(room: string): Promise<string> {
  const setTag = vi.spyOn(RoomConnection.prototype, 'setPasswordTag')
  await (await (await openClient(edge.url)).room(room, { password }).ready).close()

  const [tag] = setTag.mock.lastCall!
  setTag.mockRestore()
  return tag
}

/** Joins the protected room without its password, as a peer of the edge's operator could. */
async function intrude(waypost: ReadyWaypost, name: string): Promise<ReadyRoom> {
  const tag = await tagOf(name)
  const peering = peeringOf(waypost)
  const createConnection = peering.createConnection.bind(peering)
  peering.createConnection = (_, options) => {
    const room = createConnection(name, options)
    room.setPasswordTag(tag, () => (_data, handle) => handle())
    return room
  }

  return waypost.room(name, { presence: { name: 'Eve' } }).ready
}

/** Joins the protected room as a member that claims to have the password. */
async function attack(room: string, credentials: Uint8Array) {
  const membership = {
    positionMs: 0,
    wantsReplay: true,
    mark: { number: 0, seenAtMs: 0 },
    credentials,
  }
  const address = `${room}?tag=${await tagOf(room)}`
  const member = await NodeMember.join(edge.url, address, { ...newJoin(), membership })
  attackers.push(member)
  await member.next('roster')

  return member
}

describe('room passwords', () => {
  it('lead to separate rooms, whoever comes first', async () => {
    const name = newRoom()
    const join = async (options: { password?: string }, who: string) =>
      (await openClient(edge.url)).room(name, { ...options, presence: { name: who } }).ready
    const passwords = [{ password: 'wrong' }, {}, { password }]

    const inboxes: unknown[][] = []
    for (const [index, options] of passwords.entries()) {
      const room = await join(options, `first ${index}`)
      expect(room.peers).toEqual([])
      inboxes.push(inboxOf(room))
    }

    for (const [index, options] of passwords.entries()) {
      const room = await join(options, `second ${index}`)
      await sees(room, [`first ${index}`])
      await room.channel('chat').send(index)
      expect(room.name).toBe(name)
    }

    await expect.poll(() => inboxes).toEqual([[0], [1], [2]])
  })

  it('let a client change to another password only after it has left', async () => {
    const name = newRoom()
    const ada = await enter(name, 'Ada')
    const inbox = inboxOf(ada.room)
    const bob = await openClient(edge.url)
    const mistyped = await bob.room(name, { password: 'wrong' }).ready
    expect(() => bob.room(name, { password })).toThrow(/already .* another password/)
    expect(peeringOf(ada.waypost).links.all.size).toBe(0)

    void mistyped.close()
    const room = await bob.room(name, { password, presence: { name: 'Bob' } }).ready
    await room.channel('chat').send('hello')
    await sees(ada.room, ['Bob'])
    await expect.poll(() => inbox).toEqual(['hello'])
    expect((await bob.room(name, { password }).ready).peers).toBe(room.peers)
    expect(() => bob.room(newRoom(), { password: '' })).toThrow(TypeError)
  })

  it("deny a link to a peer that has copied a member's credentials", async () => {
    const name = newRoom()
    const members = [await enter(name, 'Ada'), await enter(name, 'Bob')]
    await sees(members[0]!.room, ['Bob'])
    const [bob] = peeringOf(members[0]!.waypost).findConnection(name)!.members
    const eve = await attack(name, bob!.credentials)

    const cy = await enter(name, 'Cy')
    await sees(cy.room, ['Ada', 'Bob'])

    for (const { waypost } of [...members, cy]) {
      await drops(waypost, 'not-a-member').toBe(1)
      await expect.poll(() => peeringOf(waypost).links.all.size).toBe(2)
    }

    expect(eve.frames.filter(({ kind }) => kind === 'relay')).toEqual([])
  })

  it('work between members that already have a link through another room', async () => {
    const { clients, rooms } = await openRoom(edge.url, [{}, {}])
    const [ada, bob] = clients as [ReadyWaypost, ReadyWaypost]
    const pings = inboxOf(rooms[0]!)
    await rooms[1]!.channel('chat').send('before')

    const name = newRoom()
    const inbox = inboxOf(await ada.room(name, { password }).ready)
    await (await bob.room(name, { password }).ready).channel('chat').send('hello', { to: ada.id })
    await rooms[1]!.channel('chat').send('after')
    await expect.poll(() => [inbox, pings], SLOW).toEqual([['hello'], ['before', 'after']])
  })

  it('do not blame the edge if a join times out while the key is being derived', async () => {
    const waypost = await openClient(edge.url)
    const derive = vi.spyOn(crypto.subtle, 'deriveBits').mockReturnValue(new Promise(() => {}))
    onTestFinished(() => derive.mockRestore())
    await expect(waypost.room(newRoom(), { password, timeoutMs: 100 }).ready).rejects.toMatchObject(
      {
        code: 'timeout',
        message: expect.stringContaining('preparing the password'),
      },
    )
  })

  it('prevent a peer that knows the room’s address, and is linked through another room, from sending or receiving the protected room’s messages', async () => {
    const { clients, rooms } = await openRoom(edge.url, [{}, {}])
    const [ada, eve] = clients as [ReadyWaypost, ReadyWaypost]
    const name = newRoom()
    const room = await ada.room(name, { password, presence: { name: 'Ada' } }).ready

    const evesRoom = await intrude(eve, name)
    const inboxes = [inboxOf(room), inboxOf(evesRoom)]
    expect(await codeOf(evesRoom.channel('chat').send('forged', { to: ada.id }))).toBe(
      'peer-unreachable',
    )
    await room.channel('chat').send('secret')
    rooms[0]!.channel('ping').on('message', () => 'pong')
    await rooms[1]!.channel('ping').request('', { to: ada.id })
    expect(inboxes).toEqual([[], []])
    expect(room.peers).toEqual([])
    await expect.poll(() => evesRoom.peers.find(({ id }) => id === ada.id)?.presence).toEqual({})
  })

  it('still show a member whose session the edge has also assigned to another peer', async () => {
    const { clients, name: lobby } = await openRoom(edge.url, [{}, {}])
    const ada = clients[0]!
    const name = newRoom()
    const bob = await enter(name, 'Bob')
    const inbox = inboxOf(bob.room)

    const { session, connectionId } = getClient(bob.waypost).parts.identity
    const connection = peeringOf(ada).findConnection(lobby)!
    const { members } = connection
    connection.listener({ kind: 'arrived', member: { ...members[0]!, session, connectionId } })

    const room = await ada.room(name, { password }).ready
    await room.channel('chat').send('secret', { to: bob.waypost.id })
    expect([room.peers.map(({ id }) => id), inbox]).toEqual([[bob.waypost.id], ['secret']])
  })

  it('work in a large room with presence and broadcasts', async () => {
    const name = newRoom()
    const names = [...'abcdefghijklmnopqrstuvwxyz'].slice(0, SMALL_ROOM_PEERS_MAX)
    const inboxes: unknown[][] = []

    for (const each of names) {
      inboxes.push(inboxOf((await enter(name, each)).room))
    }

    const { room } = await enter(name, 'last')
    await sees(room, names)
    await room.channel('chat').send('all')
    await expect.poll(() => inboxes, SLOW).toEqual(names.map(() => ['all']))
  })

  it('keep working after the edge restarts', async () => {
    const name = newRoom()
    const [ada, bob] = [await enter(name, 'Ada'), await enter(name, 'Bob')]
    await sees(ada.room, ['Bob'])
    await edge.restart({})
    await expect.poll(() => [ada.room.state, bob.room.state], SLOW).toEqual(['online', 'online'])
    bob.room.updatePresence({ name: 'Bobby' })
    await sees(ada.room, ['Bobby'])
    expect((await (await openClient(edge.url)).room(name).ready).peers).toEqual([])
  })
})

it('a peer that is linked only by a feature cannot deliver messages or streams to the application', async () => {
  const name = newRoom()
  const [ada, eve] = [await openClient(edge.url), await openClient(edge.url)]
  const inbox = inboxOf(ada)
  ada.channel('chat').on('stream', () => void inbox.push('stream'))
  await meet(getFeatureHost(ada, 'test'), name).wait()
  await eve.room(name).ready
  expect(await codeOf(eve.channel('chat').send('hello', { to: ada.id }))).toBe('declined')
  await drops(ada, 'stranger').toBe(1)
  expect(await codeOf(eve.channel('chat').open({ to: ada.id }))).toBe('declined')
  expect(inbox).toEqual([])
})

it("a feature's guest in an application's room is not waited for, and is never the host", async () => {
  const name = newRoom()
  const [guest, ada] = [await openClient(edge.url), await openClient(edge.url)]
  await meet(getFeatureHost(guest, 'test'), name).wait()

  const room = await ada.room(name).ready
  expect(room.host.isSelf).toBe(true)
  expect(room.peers.map(({ id }) => id)).toEqual([guest.id])

  const later = await guest.room(name, { presence: { name: 'Bob' } }).ready
  await expect.poll(() => room.peers).toMatchObject([{ presence: { name: 'Bob' } }])
  expect(later.host.id).toBe(ada.id)
})

it('a meeting leaves its room only when neither the application nor another meeting needs it', async () => {
  const [shared, hidden] = [newRoom(), newRoom()]
  const ada = await openClient(edge.url)
  await ada.room(shared).ready
  const host = getFeatureHost(ada, 'test')
  const [guest, first, second] = [meet(host, shared), meet(host, hidden), meet(host, hidden)]
  await second.wait()

  guest.leave()
  first.leave()
  first.leave()
  expect(
    [...peeringOf(ada).connections].filter(({ isCurrent }) => isCurrent).map(({ name }) => name),
  ).toEqual([shared, hidden])

  second.leave()
  expect([...peeringOf(ada).connections].map(({ name }) => name)).toEqual([shared])
})

it('a message that arrives just before its sender appears in a room is delivered, unless it is large', async () => {
  const name = newRoom()
  const [ada, bob] = [await openClient(edge.url), await openClient(edge.url)]
  const inbox = inboxOf(ada)
  await meet(getFeatureHost(ada, 'test'), name).wait()
  await bob.room(name).ready
  const send = (text: string) => bob.channel('chat').send(text, { to: ada.id })
  const sending = [codeOf(send('early')), codeOf(send('x'.repeat(70_000)))]
  await drops(ada, 'stranger').toBe(1)
  expect(inbox).toEqual([])
  await ada.room(name).ready
  expect(await Promise.all(sending)).toEqual(['none', 'declined'])
  await send('later')
  await expect.poll(() => inbox).toEqual(['early', 'later'])
})

it.each([{}, { password }])(
  'a relay peer cannot hide a room member by claiming that the member’s session belongs to someone else (%j)',
  async (options) => {
    const name = newRoom()
    const [ada, bob, eve] = [
      await openClient(edge.url),
      await openClient(edge.url),
      await openClient(edge.url),
    ]

    await bob.room(name, options).ready
    const { connectionId } = getClient(bob).parts.identity
    expect(
      getLinks(getFeatureHost(ada, 'test')).openCircuit(
        { id: getClient(eve).parts.identity.id, connectionId },
        () => {},
      ),
    ).toBeDefined()

    const room = await ada.room(name, options).ready
    await expect.poll(() => room.peers.map(({ id }) => id)).toEqual([bob.id])
  },
)
