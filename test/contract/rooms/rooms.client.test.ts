// Tests the public API for rooms and channels, with Node clients and a real edge.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import type { Peer, ReadyRoom, ReadyWaypost, RoomHost } from '../../../client/index.ts'
import { codeOf, newRoom, openClient, openRoom } from '../../support/clients/clients.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

interface Person {
  name: string
  cursor?: { x: number; y: number } | null
}

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

const pair = async () => {
  const { clients, rooms, name } = await openRoom<Person>(edge.url, [
    { name: 'Ada' },
    { name: 'Bob' },
  ])
  const [ada, bob] = rooms as [ReadyRoom<Person>, ReadyRoom<Person>]

  return { ada, bob, clients, name }
}

describe('the host', () => {
  it('is the first peer, can be addressed, and is succeeded by the next one', async () => {
    const { ada, bob } = await pair()
    const [first, second] = ada.host.isSelf ? [ada, bob] : [bob, ada]
    const { term } = first.host
    const { id, connectionId } = first.self
    const marks = { isSelf: false, isServer: false }
    expect(second.host).toEqual({ id, connectionId, term, ...marks, presence: first.presence })

    first.channel('questions').on('message', () => first.self.presence.name)
    const answer = await second.channel('questions').request('who?', { to: second.host })
    expect(answer).toBe(first.presence.name)

    const change = new Promise<RoomHost>((resolve) => second.on('host', resolve))
    await first.close()
    expect(await change).toMatchObject({ connectionId: second.self.connectionId, isSelf: true })
    expect(second.host.term).toBeGreaterThan(term)
  })

  it('is told when it was replaced during an outage', async () => {
    const proxy = await FlakyProxy.before(edge.port)
    onTestFinished(() => proxy.close())
    const name = newRoom()
    const ada = await (await openClient(proxy.url, { features: [] })).room(name).ready
    const bob = await (await openClient(edge.url)).room(name).ready

    proxy.refuse()
    await expect.poll(() => bob.host.isSelf).toBe(true)
    await expect.poll(() => ada.host.isSelf).toBe(false)
    expect(ada.host).toEqual({ ...bob.host, isSelf: false })

    proxy.recover()
    await expect.poll(() => ada.state).toBe('online')
    expect(ada.host).toEqual({ ...bob.host, isSelf: false })
  })
})

it('room.now() follows the edge’s clock', async () => {
  const beforeMs = Date.now()
  const { ada } = await pair()
  expect(ada.now()).toBeGreaterThanOrEqual(beforeMs)
  expect(ada.now()).toBeGreaterThanOrEqual(ada.host.term - 1)
})

describe('presence', () => {
  it('is included in the join, update and leave events', async () => {
    const waypost = await openClient(edge.url)
    const room = await waypost.room<Person>('announced', { presence: { name: 'Ada' } }).ready
    const events: string[] = []
    room.on('join', ({ presence }) => events.push(`join ${presence.name}`))
    room.on('update', ({ presence }) => events.push(`update ${presence.name}`))
    room.on('leave', ({ presence }) => events.push(`leave ${presence.name}`))
    const other = await (await openClient(edge.url)).room<Person>('announced', {
      presence: { name: 'Bob' },
    }).ready
    await expect.poll(() => events).toEqual(['join Bob'])
    await expect.poll(() => other.peers[0]?.presence.name).toBe('Ada')
    other.updatePresence({ name: 'Robert' })
    await expect.poll(() => events).toEqual(['join Bob', 'update Robert'])
    await other.close()
    await expect.poll(() => events).toEqual(['join Bob', 'update Robert', 'leave Robert'])
    expect(room.peers).toEqual([])
  })

  it('merges rapid updates, and always delivers the latest state', async () => {
    const { ada, bob } = await pair()
    const seen: Peer<Person>[] = []
    ada.on('update', (peer) => seen.push(peer))
    const beganAtMs = performance.now()

    // Intermediate updates must arrive while the cursor is still moving.
    let x = 0
    while (x < 200 || (seen.length <= 5 && x < 5_000)) {
      x++
      bob.updatePresence({ cursor: { x, y: 0 } })
      await new Promise((resolve) => setTimeout(resolve, 2))
    }

    expect(bob.presence).toEqual({ name: 'Bob', cursor: { x, y: 0 } })
    await expect.poll(() => ada.peers[0]?.presence).toEqual(bob.presence)
    expect(seen.length).toBeGreaterThan(5)

    // at most 60 updates per second
    expect(seen.length).toBeLessThan((performance.now() - beganAtMs) / 10)
    const xs = seen.map(({ presence }) => presence.cursor?.x ?? 0)
    expect(xs).toEqual([...xs].sort((a, b) => a - b))
  })

  it('replaces the `peers` array after each change, and only then', async () => {
    const { ada, bob } = await pair()
    const before = ada.peers
    expect(ada.peers).toBe(before)
    bob.updatePresence({ name: 'Robert' })
    await expect.poll(() => ada.peers[0]?.presence.name).toBe('Robert')
    expect(ada.peers).not.toBe(before)
    expect(before[0]?.presence.name).toBe('Bob')
  })
})

describe('a room', () => {
  it('is entered once, however often it is joined', async () => {
    const waypost = await openClient(edge.url)
    const name = newRoom()
    await Promise.all(Array.from({ length: 20 }, () => waypost.room(name).ready))
    const other = await (await openClient(edge.url)).room<Person>(name).ready
    await expect.poll(() => other.peers.length).toBe(1)
    await waypost.room<Person>(name, { presence: { name: 'Ada' } }).ready
    await expect.poll(() => other.peers[0]?.presence.name).toBe('Ada')
  })

  it('can be joined again after it was left', async () => {
    const { ada, clients, name } = await pair()
    const leaving = ada.close()
    const again = await clients[0]?.room(name).ready
    await leaving
    expect(again).not.toBe(ada)
    await expect.poll(() => again?.peers.length).toBe(1)
    expect([ada.state, again?.state]).toEqual(['closed', 'online'])
  })

  it('accepts any printable name up to the maximum length', async () => {
    const waypost = await openClient(edge.url)
    for (const name of ['a/b?c#d', 'ümläut 🎉', '%2e%2e', '...', ' ']) {
      expect((await waypost.room(name).ready).name).toBe(name)
    }

    for (const name of ['', '.', '..', 'a\nb', 'x'.repeat(129), '\ud800', 'waypost/mesh']) {
      expect(() => waypost.room(name)).toThrow(RangeError)
      expect(() => waypost.room(name)).toThrow('one line of 1 to 128 characters')
    }

    expect(() => waypost.room(7 as never)).toThrow(TypeError)
    expect(() => waypost.room('x', { presense: {} } as never)).toThrow("Did you mean 'presence'?")
    const presence = { name: 'x'.repeat(1_000) }
    expect(() => waypost.room('x', { presence })).toThrow(
      expect.objectContaining({ code: 'too-large' }),
    )
  })

  it('points a listener for messages to the channels', async () => {
    const room = (await openClient(edge.url)).room('x')

    expect(() => room.on('message' as never, (() => {}) as never)).toThrow('arrive on a channel')
  })

  it('refuses a new member once the edge’s member limit is reached', async () => {
    const small = await LocalEdge.start({ vars: { ROOM_PEERS_MAX: 1 } })
    try {
      await (await openClient(small.url)).room('full').ready

      const latecomer = (await openClient(small.url)).room('full', { timeoutMs: 10_000 })
      expect(await codeOf(latecomer.ready)).toBe('room-full')
    } finally {
      await small.stop()
    }
  })

  it('lets 16 peers that join at once see each other and receive all messages', async () => {
    const name = newRoom()
    const clients = await Promise.all(Array.from({ length: 16 }, () => openClient(edge.url)))
    const rooms = await Promise.all(clients.map((waypost) => waypost.room(name).ready))
    await Promise.all(rooms.map((room) => expect.poll(() => room.peers.length).toBe(15)))
    const heard = rooms.map((room) => {
      const messages: unknown[] = []
      room.channel('chat').on('message', (message) => messages.push(message))
      return messages
    })

    const speakers = rooms.slice(0, 3)
    await Promise.all(speakers.map((room, i) => room.channel('chat').send(i)))
    const others = (i: number) => [0, 1, 2].filter((speaker) => speaker !== i)

    for (const [i, messages] of heard.entries()) {
      await expect.poll(() => [...messages].sort()).toEqual(others(i))
    }
  })
})

describe('a blocked peer', () => {
  it('disappears from the room, and its messages are rejected until it is unblocked', async () => {
    const { ada, bob, clients } = await pair()
    const [waypost, other] = clients as [ReadyWaypost, ReadyWaypost]
    const heard: unknown[] = []
    const events: string[] = []
    ada.channel('chat').on('message', (text) => heard.push(text))

    for (const event of ['join', 'leave'] as const) {
      ada.on(event, () => events.push(event))
    }

    await waypost.block(other.id)
    expect([ada.peers, events]).toEqual([[], ['leave']])
    await expect(
      bob.channel('chat').send('you do not hear this', { to: waypost.id }),
    ).rejects.toMatchObject({
      code: 'declined',
    })
    await waypost.block(other.id, false)
    await expect.poll(() => ada.peers[0]?.presence.name).toBe('Bob')
    await bob.channel('chat').send('hello')
    await expect.poll(() => heard).toEqual(['hello'])
    await expect(waypost.block('bob')).rejects.toThrow(RangeError)
  })

  it('stays blocked when a new client is opened with the same identity', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'waypost-blocked-'))
    const ada = { identity: 'ada', directory }
    const bob = await openClient(edge.url)
    const before = await openClient(edge.url, ada)
    await before.block(bob.id)
    await before.close()
    const room = await (await openClient(edge.url, ada)).room('blocked').ready
    await bob.room('blocked').ready
    await (await openClient(edge.url)).room('blocked').ready
    await expect.poll(() => room.peers.length).toBe(1)
    expect(room.peers[0]?.id).not.toBe(bob.id)
    rmSync(directory, { recursive: true })
  })
})

describe('two tabs of one identity', () => {
  it('appear as two peers that can be messaged together or individually', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'waypost-tabs-'))
    const ada = { identity: 'ada', directory }
    const tabs = [await openClient(edge.url, ada), await openClient(edge.url, ada)]
    const [one, other] = [await tabs[0]?.room('tabs').ready, await tabs[1]?.room('tabs').ready] as [
      ReadyRoom,
      ReadyRoom,
    ]
    const bob = await (await openClient(edge.url)).room('tabs').ready
    await expect.poll(() => bob.peers.length).toBe(2)
    expect(new Set(bob.peers.map(({ id }) => id)).size).toBe(1)
    expect(new Set(bob.peers.map(({ connectionId }) => connectionId)).size).toBe(2)
    await expect.poll(() => one.peers.length).toBe(2)

    const heard = [one, other].map((room) => {
      const messages: unknown[] = []
      room.channel('chat').on('message', (text) => messages.push(text))
      return messages
    })

    await bob.channel('chat').send('to both', { to: tabs[0]?.id ?? '' })

    for (const peer of bob.peers) {
      await bob.channel('chat').send(peer.connectionId, { to: peer })
    }

    await expect.poll(() => heard.map(({ length }) => length)).toEqual([2, 2])
    expect(heard.map(([first]) => first)).toEqual(['to both', 'to both'])
    expect(heard.map(([, second]) => second).sort()).toEqual(
      bob.peers.map(({ connectionId }) => connectionId).sort(),
    )

    await other.close()
    await expect.poll(() => bob.peers.length).toBe(1)
    rmSync(directory, { recursive: true })
  })
})

describe('a large room', () => {
  it('shows a new member the presence of all others, and delivers their messages', async () => {
    const people = Array.from({ length: 14 }, (_, i) => ({ name: `Person ${i}` }))
    const { name, rooms } = await openRoom<Person>(edge.url, people)
    const namesOf = (room: ReadyRoom<Person>) =>
      room.peers.map(({ presence }) => presence.name).sort()
    const waypost = await openClient(edge.url)
    const room = await waypost.room<Person>(name, { presence: { name: 'Ada' } }).ready
    await expect.poll(() => namesOf(room)).toEqual(people.map(({ name }) => name).sort())

    for (const other of rooms) {
      await expect.poll(() => namesOf(other)).toContain('Ada')
    }

    rooms[0]?.updatePresence({ cursor: { x: 1, y: 2 } })
    await expect.poll(() => room.peers.some(({ presence }) => presence.cursor?.y === 2)).toBe(true)
    const heard: unknown[] = []
    room.channel('chat').on('message', (text, { from }) => heard.push([from.presence.name, text]))
    await rooms[3]?.channel('chat').send('hello, everyone')
    await expect.poll(() => heard).toEqual([['Person 3', 'hello, everyone']])
  })
})

describe('a channel', () => {
  it('delivers typed values to all peers or to one', async () => {
    const { rooms } = await openRoom<Person>(edge.url, [
      { name: 'Ada' },
      { name: 'Bob' },
      { name: 'Cleo' },
    ])

    const heard = rooms.map((room) => {
      const messages: unknown[] = []
      room.channel('chat').on('message', (message, { from }) => {
        messages.push([from.presence.name, message])
      })

      return messages
    })

    const [ada, bob] = rooms as [ReadyRoom<Person>, ReadyRoom<Person>]
    const value = {
      at: new Date(0),
      tags: new Set(['a']),
      big: 2n ** 70n,
      bytes: new Uint8Array([1, 2]),
    }

    await ada.channel('chat').send(value)
    await ada
      .channel('chat')
      .send('for you', { to: ada.peers.find(({ presence }) => presence.name === 'Cleo')! })
    await expect
      .poll(() => heard[2])
      .toEqual([
        ['Ada', value],
        ['Ada', 'for you'],
      ])

    await bob.channel('chat').send('hello')
    await expect.poll(() => heard[0]).toEqual([['Bob', 'hello']])
    await expect.poll(() => heard[1]).toEqual([['Ada', value]])
  })

  it('resolves request() with the result of the peer’s listener', async () => {
    const { ada, bob } = await pair()
    const sums = ada.channel<[number, number], number>('sum')
    bob.channel<[number, number], number>('sum').on('message', ([a, b]) => a + b)
    expect(await sums.request([1, 2], { to: ada.peers[0]! })).toBe(3)
    bob.channel('later').on('message', async (text) => {
      await new Promise((resolve) => setTimeout(resolve, 50))
      return `${text}!`
    })
    expect(await ada.channel('later').request('done', { to: ada.peers[0]!.id })).toBe('done!')
  })

  it('buffers messages in order until the first listener is added', async () => {
    const { ada, bob } = await pair()
    for (const text of ['one', 'two', 'three']) {
      await ada.channel('chat').send(text)
    }

    const heard: unknown[] = []
    bob.channel('chat').on('message', (text) => heard.push(text))
    await expect.poll(() => heard).toEqual(['one', 'two', 'three'])
  })
})
