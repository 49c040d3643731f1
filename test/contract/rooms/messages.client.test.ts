// Tests ordering, limits and failed deliveries of channel messages, with Node clients and a real
// edge.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { openCall } from '../../../client/calls.ts'
import type { Channel, PeerId, ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { codeOf, newRoom, openClient, openRoom } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { ROOM_PEERS_MAX: 40 } })
})
afterAll(() => edge.stop())

const loosely = (value: unknown) => value as never
const MIB = 2 ** 20

async function pair() {
  const { clients, rooms, name } = await openRoom(edge.url, [{}, {}])
  const [ada, bob] = rooms as [ReadyRoom, ReadyRoom]
  return { ada, bob, name, clients: clients as [ReadyWaypost, ReadyWaypost] }
}

describe('a message', () => {
  it('carries its sender, its route, and the id that send() returned', async () => {
    const { ada, bob, clients } = await pair()
    const heard: unknown[] = []
    bob
      .channel('chat')
      .on('message', (message, { from, id, via }) => heard.push([message, from.id, id, via]))
    const receipt = await ada.channel('chat').send('hello')
    await expect.poll(() => heard).toEqual([['hello', clients[0].id, receipt.id, 'relay']])
    expect(receipt.via).toBe('relay')
  })

  it('arrives once and in order on each channel', async () => {
    const { ada, bob } = await pair()
    const heard: Record<string, unknown[]> = { chat: [], moves: [] }

    for (const name of ['chat', 'moves']) {
      bob.channel(name).on('message', (i) => heard[name]?.push(i))
    }

    const numbers = Array.from({ length: 500 }, (_, i) => i)
    const sending = numbers.flatMap((i) => [
      ada.channel('chat').send(i),
      ada.channel('moves').send(i),
    ])
    await Promise.all(sending)
    await expect.poll(() => heard).toEqual({ chat: numbers, moves: numbers })
  })

  it('can be sent in unreliable mode, unless it is too large for that mode', async () => {
    const { ada, bob } = await pair()
    const heard: unknown[] = []
    bob.channel('moves').on('message', (move) => heard.push(move))
    await ada.channel('moves').send({ x: 1 }, { reliable: false })
    await expect.poll(() => heard).toEqual([{ x: 1 }])
    const large = ada.channel('moves').send(new Uint8Array(17_000), { reliable: false })
    expect(await codeOf(large)).toBe('too-large')
  })

  it('reaches only the tab given in `to` when it is sent as a request on a client-level channel', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'waypost-tabs-'))
    const name = newRoom()
    const ada = await openClient(edge.url)
    const room = await ada.room(name).ready

    for (const tab of [1, 2]) {
      const bob = await openClient(edge.url, { identity: 'bob', directory })
      bob.channel('which').on('message', () => tab)
      await bob.room(name, { presence: { tab } }).ready
    }

    await expect.poll(() => room.peers.map(({ presence }) => presence.tab).sort()).toEqual([1, 2])

    for (const to of room.peers) {
      expect(await ada.channel('which').request('', { to })).toBe(to.presence.tab)
    }

    rmSync(directory, { recursive: true, force: true })
  })

  it('is rejected if `to` is undefined, instead of being sent to all peers', async () => {
    const { ada } = await pair()
    const to = ada.peers.find(({ presence }) => presence.name === 'Zoe')
    const chat = ada.channel('chat')
    for (const sending of [
      chat.send('secret', { to } as never),
      chat.sendFile(new File([], 'secret'), { to } as never),
    ]) {
      await expect(sending).rejects.toThrow('`to` is undefined')
    }

    expect(() => openCall(ada).share(undefined as never, { to } as never)).toThrow(
      '`to` is undefined',
    )
    await expect(chat.request('secret', undefined as never)).rejects.toThrow('`to` is missing')
    await expect(chat.open(undefined as never)).rejects.toThrow('`to` is missing')
  })

  it('is rejected with an error that explains the mistake when the API is misused', async () => {
    const { ada } = await pair()
    const chat = ada.channel('chat')
    await expect(chat.send({ onClick: () => 1 })).rejects.toThrow('message.onClick is a function')
    await expect(chat.send('x', { priority: loosely('fast') })).rejects.toThrow(/'fast'/)
    await expect(chat.send('x', loosely({ prioritty: 'high' }))).rejects.toThrow(
      "Did you mean 'priority'?",
    )
    await expect(chat.send('x', loosely({ confirmations: 2 }))).rejects.toThrow(
      "'confirmations'. Known: ",
    )
    await expect(chat.send('x', { timeoutMs: -1 })).rejects.toThrow(/timeoutMs/)
    expect(() =>
      chat.on(
        loosely('mesage'),
        loosely(() => {}),
      ),
    ).toThrow("Did you mean 'message'?")

    await expect(chat.send({ photo: new Blob() })).rejects.toThrow('`sendFile`')
    expect(() => openCall(ada).share(loosely({}), { metadata: 'x'.repeat(3_000) })).toThrow(
      'at most 3000 bytes',
    )
    expect(() => ada.channel('')).toThrow(RangeError)
    expect(() => ada.channel('chat', { compress: loosely('no') })).toThrow(
      'compress must be a boolean',
    )
  })

  it('is rejected with a specific error code if it cannot be sent', async () => {
    const { ada, bob, clients } = await pair()
    const chat = ada.channel('chat')
    const stranger = await openClient(edge.url)
    expect(await codeOf(chat.send('x', { to: stranger.id }))).toBe('peer-unreachable')
    expect(await codeOf(clients[0].channel('mail').send('x', { to: stranger.id }))).toBe(
      'peer-unreachable',
    )
    expect(await codeOf(chat.send(new Uint8Array(16 * MIB)))).toBe('too-large')
    expect(await codeOf(chat.send('x', { signal: AbortSignal.abort() }))).toBe('aborted')
    await bob.close()
    await expect.poll(() => ada.peers.length).toBe(0)
    expect(await codeOf(chat.send('to nobody'))).toBe('none')
  })

  it('can be aborted without affecting the next message', async () => {
    const { ada } = await pair()
    const chat = ada.channel('chat')
    const abort = new AbortController()
    const large = codeOf(chat.send(new Uint8Array(8 * MIB), { signal: abort.signal }))
    const after = codeOf(chat.send('after'))
    abort.abort()
    expect([await large, await after]).toEqual(['aborted', 'none'])
  })

  it('is rejected if it does not match the schema of its channel', async () => {
    const { ada, bob, clients } = await pair()
    const schema = {
      '~standard': {
        validate: async (value: unknown) =>
          typeof value === 'string'
            ? { value: value.trim() }
            : { issues: [{ message: 'no text' }] },
        types: { output: '' },
      },
    }

    const heard: string[] = []
    bob.channel('chat', { schema }).on('message', (text) => heard.push(text))
    const to = clients[1].id
    await expect(ada.channel('chat').send({ text: 'hello' }, { to })).rejects.toMatchObject({
      code: 'declined',
    })
    await ada.channel('chat').send(' hello ')
    await expect.poll(() => heard).toEqual(['hello'])
    expect(clients[1].status().report).toMatchObject({ drops: { malformed: 1 } })
  })
})

describe('messages that wait for a listener', () => {
  it('stay in order if an asynchronous schema is added to the channel while they wait', async () => {
    const { ada, bob } = await pair()
    const heard: unknown[] = []

    for (const number of [1, 2]) {
      await ada.channel('late').send(number)
    }

    bob.channel('late', {
      schema: { '~standard': { validate: async (value: unknown) => ({ value }) } },
    })
    await ada.channel('late').send(3)
    bob.channel('late').on('message', (number) => void heard.push(number))
    await expect.poll(() => heard).toEqual([1, 2, 3])
  })

  it('do not block other channels after a listener has removed itself', async () => {
    const { ada, bob } = await pair()
    const gate = Promise.withResolvers<void>()
    const validate = (value: unknown) =>
      value === 'first' ? gate.promise.then(() => ({ value })) : { value }
    const remove: () => void = bob
      .channel('once', { schema: { '~standard': { validate } } })
      .on('message', () => remove())
    const sending = ['first', new Uint8Array(1e6), new Uint8Array(1e6)].map((value) =>
      ada.channel('once').send(value),
    )
    await setTimeout(200) // Gives the later messages time to be validated before the first.
    gate.resolve()
    await Promise.all([...sending, ada.channel('other').send(new Uint8Array(1e6))])
  })

  it('are rejected once their sender exceeds its share of the buffer, which leaves room for other senders', async () => {
    const { rooms, clients } = await openRoom(edge.url, [{}, {}, {}])
    const to = clients[0]!.id
    const flood = Array.from({ length: 2_500 }, (_, name) =>
      codeOf(rooms[1]!.channel(`${name}`).send(0, { to })),
    )
    expect(new Set(await Promise.all(flood))).toEqual(new Set(['none', 'declined']))
    expect(await codeOf(rooms[2]!.channel('honest').send(0, { to }))).toBe('none')

    for (const name of [0, 1]) {
      rooms[0]!.channel(`${name}`)
    }

    expect(await codeOf(rooms[1]!.channel('further').send(0, { to }))).toBe('none')
  })
})

describe('a request', () => {
  it('gets its response even if the listener that sent it is still handling a large message', async () => {
    const { ada, bob } = await pair()
    ada.channel('question').on('message', () => 'answer')
    bob
      .channel('large')
      .on('message', (_, { from }) => bob.channel('question').request('', { to: from }))
    expect(await ada.channel('large').request(new Uint8Array(3e6), { to: ada.peers[0]! })).toBe(
      'answer',
    )
  })

  it('rejects with `declined` if the listener fails, which Node logs and survives', async () => {
    const { ada, bob } = await pair()
    const log = vi.spyOn(console, 'error').mockImplementation(() => {})
    onTestFinished(() => log.mockRestore())

    const mistake = new Error('a mistake of the application')
    const listeners = {
      throws() {
        throw mistake
      },
      rejects: () => Promise.reject(mistake),
      returnsFunction: () => () => {},
    }

    for (const [name, listener] of Object.entries(listeners)) {
      bob.channel(name).on('message', listener)
      expect(await codeOf(ada.channel(name).request(1, { to: ada.peers[0]! }))).toBe('declined')
    }

    expect(log.mock.calls).toEqual([[mistake], [mistake], [expect.any(Error)]])
  })

  it('rejects if it times out, is aborted, or the peer leaves', async () => {
    const { ada, bob } = await pair()
    const sum = ada.channel('sum')
    const to = ada.peers[0]!
    expect(await codeOf(sum.request(1, { to, timeoutMs: 100 }))).toBe('timeout')
    expect(await codeOf(sum.request(1, { to, signal: AbortSignal.timeout(50) }))).toBe('aborted')
    const asking = codeOf(sum.request(1, { to }))
    await bob.close()
    expect(await asking).toBe('peer-unreachable')
  })
})

describe('the signal of a request’s listener', () => {
  /**
   * Resolves to the signal of the first request. The listener rejects when it is aborted, which
   * must not be an uncaught error.
   */
  const signalOn = (channel: Pick<Channel, 'on'>) =>
    new Promise<AbortSignal>((resolve) =>
      channel.on('message', (_, { signal }) => {
        resolve(signal)
        return setTimeout(600_000, undefined, { signal })
      }),
    )

  it.for(['room', 'client'])(
    'is aborted when the sender cancels on a %s’s channel, even if the request is large',
    async (kind) => {
      const { ada, bob, clients } = await pair()
      const [sender, receiver] = kind === 'room' ? [ada, bob] : clients
      const abort = new AbortController()
      const asking = codeOf(
        sender
          .channel('quiz')
          .request(new Uint8Array(2 * MIB), { to: clients[1].id, signal: abort.signal }),
      )

      const signal = await signalOn(receiver.channel('quiz'))
      expect(signal.aborted).toBe(false)
      abort.abort()
      expect(await asking).toBe('aborted')
      await expect.poll(() => signal.reason?.code).toBe('aborted')
    },
  )

  it('is aborted when the request times out', async () => {
    const { ada, bob } = await pair()
    let signal: AbortSignal | undefined
    void signalOn(bob.channel('quiz')).then((first) => {
      signal = first
    })

    // On a slow machine, a request can expire before it has arrived.
    for (let timeoutMs = 100; signal === undefined; timeoutMs *= 2) {
      expect(await codeOf(ada.channel('quiz').request(1, { to: ada.peers[0]!, timeoutMs }))).toBe(
        'timeout',
      )
    }

    await expect.poll(() => signal?.reason?.code).toBe('aborted')
  })

  it('is aborted on both sides when a room closes', async () => {
    const { ada, bob } = await pair()
    const rooms = [ada, bob]
    const asking = rooms.map((room) =>
      codeOf(room.channel('quiz').request(1, { to: room.peers[0]! })),
    )
    const signals = await Promise.all(rooms.map((room) => signalOn(room.channel('quiz'))))
    await ada.close()

    expect(await Promise.all(asking)).toEqual(['closed', 'peer-unreachable'])
    expect(signals.map(({ reason }) => reason?.code)).toEqual(['closed', 'peer-unreachable'])
  })

  it('is not aborted once the request has been answered, or for a plain message', async () => {
    const { ada, bob } = await pair()
    const signals: AbortSignal[] = []
    bob.channel('quiz').on('message', (_, { signal }) => signals.push(signal))
    await ada.channel('quiz').send(1)
    await ada.channel('quiz').request(2, { to: ada.peers[0]! })
    await bob.close()
    expect(signals.map(({ aborted }) => aborted)).toEqual([false, false])
  })
})

describe('closing', () => {
  it('a room waits for messages that are being sent', async () => {
    const { ada, bob } = await pair()
    const heard: unknown[] = []
    bob.channel('chat').on('message', (text) => heard.push(text))

    // Closing waits for only a second, in which a busy machine may not exchange keys as well.
    // closing.sim.test.ts covers a first message.
    await ada.channel('chat').send('hello')
    void ada.channel('chat').send('goodbye')
    await ada.close()
    await expect.poll(() => bob.peers.length).toBe(0)
    await expect.poll(() => heard).toEqual(['hello', 'goodbye'])
  })

  it('a large room waits for broadcasts that are being sent', async () => {
    const { rooms } = await openRoom(
      edge.url,
      Array.from({ length: 12 }, () => ({})),
    )
    const [speaker, ...others] = rooms as [ReadyRoom, ...ReadyRoom[]]
    const heard = others.map((room) => {
      const texts: unknown[] = []
      room.channel('chat').on('message', (text) => texts.push(text))
      return texts
    })

    await speaker.channel('chat').send('hello')
    await expect.poll(() => heard).toEqual(others.map(() => ['hello']))
    void speaker.channel('chat').send('goodbye')
    await speaker.close()
    await expect.poll(() => heard).toEqual(others.map(() => ['hello', 'goodbye']))
  })

  it('a client closes all its rooms and rejects its pending messages', async () => {
    const { ada, bob, clients } = await pair()
    const sending = codeOf(ada.channel('chat').send(new Uint8Array(15 * MIB)))
    await clients[0].close()
    await clients[0].close()
    expect([await sending, ada.state, ada.peers]).toEqual(['closed', 'closed', []])
    await expect.poll(() => bob.peers.length).toBe(0)
    expect(await codeOf(ada.channel('chat').send('x'))).toBe('closed')
    expect(await codeOf(clients[0].room('x').ready)).toBe('closed')
  })

  it('happens automatically at the end of the block if a client or room is declared with `await using`', async () => {
    const { bob, name } = await pair()
    {
      await using guest = await openClient(edge.url)
      await using room = await guest.room(name).ready
      await expect.poll(() => bob.peers.length).toBe(2)
      await expect.poll(() => room.peers.length).toBe(2)
    }

    await expect.poll(() => bob.peers.length).toBe(1)
  })
})

it('an unreliable message for one peer reaches no other member of the room', async () => {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}, {}])
  const cursor = rooms[0]!.channel('cursor')
  const atBob: unknown[] = []
  const atCarol: unknown[] = []
  rooms[1]!.channel('cursor').on('message', (message) => atBob.push(message))
  rooms[2]!.channel('cursor').on('message', (message) => atCarol.push(message))
  await cursor.send('first')

  // Unreliable messages may be dropped, so we repeat each one until it has arrived.
  const repeat = (message: string, to: PeerId, received: unknown[]) =>
    expect
      .poll(() => cursor.send(message, { to, reliable: false }).then(() => received))
      .toContain(message)
  await repeat('for Bob', clients[1]!.id, atBob)
  await repeat('for Carol', clients[2]!.id, atCarol)

  expect(atCarol).not.toContain('for Bob')
})
