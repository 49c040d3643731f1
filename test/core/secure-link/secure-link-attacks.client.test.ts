// Tests attacks on a link with real cryptography. The room may lie about its members, or repeat,
// reorder or reflect messages. Other attackers intercept a direct connection or use a false
// identity.

import { afterEach, describe, expect, it } from 'vitest'
import { makeHello } from '../../../protocol/core/session/handshake/hello.ts'
import {
  expectUndisturbed,
  HONEST,
  identityOf,
  LinkPair,
  type Packet,
  pureSuite,
} from './link-pair.ts'

const suite = await pureSuite()
const [hello, old] = [await makeHello(suite), await makeHello(suite)]

let two: LinkPair
afterEach(() => two.close())

async function met(): Promise<LinkPair> {
  two = await LinkPair.of(suite)
  await two.meet()
  expect(await two.talk()).toBe(true)

  return two
}

async function connected(): Promise<LinkPair> {
  await met()
  two.connects()
  await two.settles()
  expect(await two.talk('direct')).toBe(true)

  return two
}

/** Connects both parties, reloads the page of party `a`, and connects them again. */
async function reloaded(): Promise<LinkPair> {
  await met()
  two.reloads(two.a)
  const lives = [3, HONEST.lives[1]] as const
  two.room({ ...HONEST, lives }, { ...HONEST, lives })
  two.a.link.requestKeys()
  await two.settles()
  expect(two.of('m3').length).toBe(2)
  expect(await two.talk()).toBe(true)

  return two
}

describe('a dishonest room', () => {
  it.each([
    ['to one peer about its own address', { ...HONEST, addresses: [12, 22] as const }, HONEST],
    ["to one peer about the other's address", HONEST, { ...HONEST, addresses: [12, 22] as const }],
    ['to one peer about a session', HONEST, { ...HONEST, lives: [9, 2] as const }],
    [
      'to both peers about their sessions',
      { ...HONEST, lives: [1, 9] as const },
      { ...HONEST, lives: [9, 2] as const },
    ],
  ])('blocks the handshake by lying %s, but only until it stops lying', async (_, toA, toB) => {
    two = await LinkPair.of(suite)
    two.room(toA, toB)
    two.a.link.requestKeys()
    two.b.link.requestKeys()
    await two.after(60_000)
    expect([two.a.up.size, two.b.up.size]).toEqual([0, 0])
    expect([...two.a.drops, ...two.b.drops]).toContain('unopened')
    two.room()
    await two.after(20_000)
    expect(await two.talk()).toBe(true)
  })
})

describe('an attacker on a direct connection', () => {
  it('is detected, so the connection is closed and the relay takes over', async () => {
    await met()
    two.connects(true)
    await two.after(10_000)
    expect([two.a.up.has('direct'), two.b.up.has('direct')]).toEqual([false, false])
    expect(two.a.givenUp + two.b.givenUp).toBe(1)
    expect(two.b.drops).toContain('mac')
    expect(two.carried.filter(({ path, kind }) => path === 'direct' && kind !== 'join')).toEqual([])
    expect(await two.talk()).toBe(true)
    two.connects()
    await two.settles()
    expect(await two.talk('direct')).toBe(true)
  })

  it('achieves nothing more than closing that connection by swapping two ordered records', async () => {
    await connected()
    const kept: Packet[] = []
    two.interceptor = (carried) => {
      kept.push(carried)
      return []
    }
    two.a.send('direct', 'bulk', '~1')
    await two.settles()
    two.a.send('direct', 'bulk', '~2')
    await two.settles()
    two.interceptor = (carried) => [carried]

    for (const carried of kept.reverse()) {
      two.arrives(carried)
    }

    await two.settles()
    expect([two.a.givenUp, two.b.givenUp]).toEqual([0, 1])
    expect(two.b.received).not.toContain('direct ~2')
    expect(await two.talk()).toBe(true)
  })

  it('cannot end the connection with late records from the previous session', async () => {
    await connected()
    const kept: Packet[] = []
    two.interceptor = (carried) => {
      if (carried.channel !== 'bulk') {
        return [carried]
      }

      kept.push(carried)
      return []
    }

    for (const party of [two.a, two.b]) {
      party.send('direct', 'bulk', '~left over')
    }

    await two.settles()
    two.a.link.restartHandshake()
    await two.after(2_000)
    expect(await two.talk('direct')).toBe(true)
    two.interceptor = (carried) => [carried]

    for (const carried of kept) {
      two.arrives(carried)
    }

    await two.settles()
    expect([two.a.givenUp, two.b.givenUp]).toEqual([0, 0])
    two.a.send('direct', 'bulk', '~new')
    await two.settles()
    expect(two.b.received.at(-1)).toBe('direct ~new')

    // Once a record from the new session has arrived, another old record does end the connection.
    two.arrives(kept[0] as Packet)
    await two.settles()
    expect(two.b.givenUp).toBe(1)
  })

  it('does no harm by dropping, swapping and repeating unordered records', async () => {
    await connected()
    two.interceptor = (carried) => (carried.path === 'direct' ? [] : [carried])

    for (const text of ['~1', '~2', '~3', '~4']) {
      two.a.send('direct', 'datagram', text)
      await two.settles()
    }

    const [one, , three, four] = two.carried.filter(
      ({ channel }) => channel === 'datagram',
    ) as Packet[]
    for (const carried of [four, one, three, one, four]) {
      two.arrives(carried as Packet)
    }

    await two.settles()
    expect(two.b.received.slice(-3)).toEqual(['direct ~4', 'direct ~1', 'direct ~3'])
    expect(two.b.givenUp).toBe(0)
  })
})

describe('a room that replays or reorders messages', () => {
  it.each([
    ['a handshake', met],
    ['a second handshake', reloaded],
  ])('cannot cause duplicates or an outage by replaying %s and its records', async (_, begin) => {
    await begin()
    const { length } = two.carried
    const heard = two.b.received.length + two.a.received.length
    const before = [two.a, two.b].map(({ downs }) => downs)

    for (const pauseMs of [0, 5_000, 30_000]) {
      await two.after(pauseMs)
      const old = two.carried.slice(0, length)
      for (const carried of [...old, ...old.reverse()]) {
        two.arrives(carried)
        await two.settles()
      }

      expect(await two.talk()).toBe(true)
    }

    expect([two.a, two.b].map(({ downs }) => downs)).toEqual(before)
    expect(two.a.received.length + two.b.received.length).toBe(heard + 6)

    // Replayed M1 messages are answered, but those handshakes never complete.
    expect(two.of('m3').length).toBeLessThanOrEqual(1 + 12)
  })

  it('does not keep the link from opening by sending each message twice', async () => {
    two = await LinkPair.of(suite)
    two.interceptor = (carried) => [carried, carried]
    await two.meet()
    expect(await two.talk()).toBe(true)
    two.connects()
    two.interceptor = (carried) => (carried.path === 'relay' ? [carried, carried] : [carried])
    await two.settles()
    expect(await two.talk('direct')).toBe(true)
    two.reloads(two.a)
    const lives = [3, 2] as const
    two.room({ ...HONEST, lives }, { ...HONEST, lives })
    two.a.link.requestKeys()
    await two.settles()
    expect(await two.talk()).toBe(true)
    expect(two.of('m1').length).toBe(2)
  })

  it('does not keep the link from opening by reflecting each message', async () => {
    two = await LinkPair.of(suite)
    two.interceptor = (carried) => [
      { ...carried, to: carried.from },
      carried,
      { ...carried, to: carried.from },
    ]

    await two.meet()
    expect(await two.talk()).toBe(true)
    expect(two.a.received.length + two.b.received.length).toBe(2)
    expectUndisturbed(two.a, two.b)
  })

  it('cannot cause lost or duplicated messages by reordering them', async () => {
    await met()
    const kept: Packet[] = []
    two.interceptor = (carried) => {
      kept.push(carried)
      return []
    }
    const texts = Array.from({ length: 30 }, (_, i) => `~word ${i}`)
    for (const text of texts) {
      two.a.send('relay', 'control', text)
      await two.settles()
    }

    for (const carried of kept.reverse()) {
      two.arrives(carried)
    }

    await two.settles()
    expect(two.b.received.slice(-30)).toEqual(texts.map((text) => `relay ${text}`).reverse())
    expectUndisturbed(two.a, two.b)
  })
})

/**
 * Makes party `a` join the room of party `b`. The room delivers the given messages to `b` as the
 * hello from `a`.
 */
async function greeted(heard: readonly Uint8Array[] = [hello.m1]): Promise<void> {
  two.hello = hello
  two.room()
  two.a.link.requestKeys()

  for (const bytes of heard) {
    gives(bytes)
  }

  await two.settles()
}

function gives(bytes: Uint8Array): void {
  two.arrives({ from: two.a, to: two.b, path: 'relay', channel: 'control', kind: 'm1', bytes })
}

function changedAt(at: number): Uint8Array {
  return hello.m1.map((byte, i) => (i === at ? byte ^ 1 : byte))
}

describe('a hello that is sent with the join', () => {
  it('is answered immediately, so no separate M1 message is sent', async () => {
    two = await LinkPair.of(suite)
    await greeted()
    expect(two.carried.slice(0, 3).map(({ kind }) => kind)).toEqual(['m2', 'm3', 'record'])
    expect(await two.talk()).toBe(true)
    await two.after(10_000)
    expect(two.of('m1')).toEqual([])
    expect([...two.a.drops, ...two.b.drops]).toEqual([])
  })

  it.each([
    ['is withheld', []],
    ['has a modified list of cipher suites', [changedAt(7)]],
    ['has a modified key', [changedAt(100)]],
    ['is replaced by an older hello', [old.m1]],
    ['is truncated', [hello.m1.subarray(1)]],
    ['is followed by an older hello', [hello.m1, old.m1]],
  ])('delays the handshake by only a second if it %s', async (_, heard) => {
    two = await LinkPair.of(suite)
    await greeted(heard)
    expect([two.a.up.size, two.b.up.size]).toEqual([0, 0])
    await two.after(1_100)
    expect(two.of('m1').map(({ bytes }) => bytes)).toEqual([hello.m1])
    expect(await two.talk()).toBe(true)
  })

  it('has no effect when the room repeats it later', async () => {
    two = await LinkPair.of(suite)
    await greeted()

    for (const pauseMs of [0, 5_000, 60_000]) {
      await two.after(pauseMs)
      gives(hello.m1)
      expect(await two.talk()).toBe(true)
    }

    expect(two.of('m3').length).toBe(1)
    expectUndisturbed(two.a, two.b)
  })

  it('does not reveal the initiator’s identity if the wrong peer answers it', async () => {
    two = await LinkPair.of(suite)
    two.reloads(two.b, await identityOf(suite, 3))
    await greeted()
    expect(two.a.drops).toContain('wrong-peer')
    expect(two.of('m3')).toEqual([])
  })
})

describe('an impostor', () => {
  it('cannot answer on behalf of a peer, or prevent that peer from answering', async () => {
    two = await LinkPair.of(suite)
    const thief = { id: two.b.identity.id, key: (await identityOf(suite, 3)).key }
    two.reloads(two.b, thief)
    await two.meet()
    expect(two.a.drops).toContain('wrong-peer')
    expect(two.of('m3')).toEqual([])
    two.reloads(two.b)
    two.room()
    two.a.link.requestKeys()
    await two.after(10_000)
    expect(await two.talk()).toBe(true)
  })

  it('cannot dial on behalf of a peer', async () => {
    two = await LinkPair.of(suite)
    two.reloads(two.a, await identityOf(suite, 3))
    await two.meet()
    await two.settles()
    expect(two.b.drops).toContain('wrong-peer')
    expect(two.b.up.size).toBe(0)
    two.reloads(two.a)
    two.room()
    two.a.link.requestKeys()
    await two.after(10_000)
    expect(await two.talk()).toBe(true)
  })
})

describe('a relay that drops the last handshake message, and is then replaced', () => {
  // A circuit is given up after 8 s, so a delay of 7 s leaves the next relay almost no time. That
  // is why `Circuit.close` renews the keys.
  it.each([
    [7, 'keeps its keys', false],
    [0, 'renews its keys', true],
  ])('delays the next relay by %i s if the link %s', async (seconds, _, renews) => {
    await met()
    two.interceptor = (carried) => (carried.kind === 'm3' ? [] : [carried])
    two.b.link.restartHandshake()
    await two.after(100)

    if (renews) {
      two.b.link.restartHandshake()
    }

    two.interceptor = (carried) => [carried]
    two.room()
    let waited = 0
    for (await two.after(100); waited < 10 && !(await two.talk()); waited++) {
      await two.after(1_000)
    }

    expect(waited).toBe(seconds)
  })
})
