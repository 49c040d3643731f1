// Tests channels without a network: the quota of messages that wait for a listener, and what a
// request leaves behind.

import { getEventListeners } from 'node:events'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Contact } from '../../../client/core/api.ts'
import { compress } from '../../../client/core/base/deflate.ts'
import type { Endpoint } from '../../../client/core/base/endpoint.ts'
import { SharedResource } from '../../../client/core/base/handles.ts'
import { Channels } from '../../../client/core/channels/channels.ts'
import { loadCompression } from '../../../client/core/channels/lazy-modules.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import { decodeMessage, type MessageBody } from '../../../protocol/core/channels/messages.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { flushPromises } from '../../sim/simulator.ts'

function endpointOf(number: number): Endpoint {
  return { id: peerIdText(new Uint8Array(32).fill(number)), connectionId: `tab ${number}` }
}

const bob = endpointOf(1)

function readyResource() {
  const resource = new SharedResource('the room', [], () => {})
  resource.setState('online')
  return resource
}

class Room {
  readonly sent: unknown[] = []
  #lastRequest = 0
  readonly channels = new Channels<Contact>({
    room: 'lobby',
    shared: readyResource(),
    send: async (bytes) => {
      const message = decodeMessage(bytes)
      this.sent.push(message)
      if (message?.kind === 'request') {
        this.#lastRequest = message.requestNumber
      }

      return 'relay'
    },
    findEndpoint: () => bob,
    assertMaySend: () => {},
    client: {
      openStream: () => Promise.reject(new Error('this room has no streams')),
      dropped: () => {},
    },
  })

  /** Receives messages until one is refused, and returns how many were accepted. */
  fill(from: Endpoint, channelOf = (_index: number) => 'chat', size = MIB): number {
    for (let index = 0; index < 10_000; index++) {
      const content = { channel: channelOf(index), id: new Uint8Array(16), value: 'hello' }
      if (!this.#receive(from, { kind: 'message', ...content, isCompressed: false }, size)) {
        return index
      }
    }

    throw new Error('no message was refused')
  }

  receiveRequest(from: Endpoint, requestNumber: number): void {
    const content = { channel: 'chat', id: new Uint8Array(16), value: 'hello', isCompressed: false }
    this.#receive(from, { kind: 'request', ...content, requestNumber }, 5)
  }

  receiveReply(from: Endpoint, reply: string): void {
    this.#receive(
      from,
      { kind: 'reply', requestNumber: this.#lastRequest, hasFailed: false, value: reply },
      reply.length,
    )
  }

  /** Listens until the waiting messages have been delivered, and returns their number. */
  async drain(name = 'chat'): Promise<number> {
    let delivered = 0
    const stop = this.channels.open(name).on('message', () => delivered++)
    await flushPromises()
    stop()

    return delivered
  }

  #receive(from: Endpoint, body: MessageBody, size: number): boolean {
    let isAccepted = true
    const reject = () => {
      isAccepted = false
    }

    this.channels.receive({
      from,
      endpoint: from,
      room: 'lobby',
      ...body,
      via: 'relay',
      size,
      handling: { accept: () => {}, finish: () => {}, reject },
    })

    return isAccepted
  }
}

const ISSUES = [{ message: 'nothing is valid' }]
const NOTHING_IS_VALID = { '~standard': { validate: () => ({ issues: ISSUES }) } }

function captureLog() {
  const log = vi.spyOn(console, 'error').mockImplementation(() => {})
  onTestFinished(() => log.mockRestore())
  return log
}

describe('what was acknowledged before its channel was opened, and then fails the schema', () => {
  it('is answered with a failure if it is a request', async () => {
    const room = new Room()
    room.receiveRequest(bob, 7)

    room.channels.open('chat', { schema: NOTHING_IS_VALID })
    expect(await room.drain()).toBe(0)
    expect(room.sent).toMatchObject([{ kind: 'reply', requestNumber: 7, hasFailed: true }])
  })

  it('is logged if it is a message, once for each channel', async () => {
    const log = captureLog()
    const room = new Room()
    room.fill(bob)

    room.channels.open('chat', { schema: NOTHING_IS_VALID })
    expect(await room.drain()).toBe(0)
    expect(log.mock.calls).toMatchObject([
      [{ code: 'declined', message: expect.stringContaining("'chat'"), cause: ISSUES }],
    ])
  })
})

describe('the quota of messages that wait for a listener', () => {
  it('is released for each peer and in total when the messages are delivered', async () => {
    const room = new Room()
    const peers = [1, 2, 3, 4].map(endpointOf)

    for (let round = 0; round < 2; round++) {
      expect(peers.map((peer) => room.fill(peer))).toEqual([19, 19, 19, 6])
      expect(await room.drain()).toBe(63)
    }
  })

  it('is released when a schema rejects the messages', async () => {
    const room = new Room()
    const capacity = room.fill(bob)

    captureLog()
    room.channels.open('chat', { schema: NOTHING_IS_VALID })
    expect(await room.drain()).toBe(0)

    expect(room.fill(bob, () => 'other')).toBe(capacity)
  })

  it('no longer includes a channel once the application has opened it', async () => {
    const room = new Room()
    const size = MIB / 16
    const capacity = room.fill(bob, (index) => `first ${index}`, size)

    // The message that was refused has named a channel too.
    for (let index = 0; index <= capacity; index++) {
      await room.drain(`first ${index}`)
    }

    expect(room.fill(bob, (index) => `second ${index}`, size)).toBe(capacity)
  })
})

describe('a request', () => {
  it('accepts a reply only from the endpoint that it was sent to', async () => {
    const room = new Room()
    const reply = room.channels.open('chat').request('hello', { to: bob.id })

    room.receiveReply({ ...bob, id: endpointOf(2).id }, 'from another peer')
    room.receiveReply({ ...bob, connectionId: 'another tab' }, 'from another tab')
    room.receiveReply(bob, 'from Bob')

    expect(await reply).toBe('from Bob')
  })

  it.each<[string, (room: Room) => void]>([
    ['it is answered', (room) => room.receiveReply(bob, 'hello')],
    ['it times out', () => vi.advanceTimersByTime(1_000)],
    ['the peer leaves', (room) => room.channels.requests.endpointLeft(bob)],
    ['the room closes', (room) => room.channels.close(new WaypostError('closed', 'closed'))],
  ])('releases its timer and its abort listener when %s', async (_, end) => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
    onTestFinished(() => void vi.useRealTimers())
    const room = new Room()
    const { signal } = new AbortController()
    const held = () => ({
      timers: vi.getTimerCount(),
      listeners: getEventListeners(signal, 'abort').length,
    })

    const reply = room.channels
      .open('chat')
      .request('hello', { to: bob.id, signal, timeoutMs: 500 })
    expect(held()).toEqual({ timers: 1, listeners: 1 })

    end(room)
    await Promise.allSettled([reply])
    expect(held()).toEqual({ timers: 0, listeners: 0 })
  })
})

it('does not acknowledge a compressed message if the client closes before its code loads', async () => {
  Object.assign(loadCompression, { promise: Promise.reject(new Error('the site is down')) })
  onTestFinished(() => {
    Object.assign(loadCompression, { promise: undefined })
  })

  const channels = new Channels<Contact>({
    room: '',
    shared: readyResource(),
    isClosed: true,
    send: async () => 'relay',
    findEndpoint: () => bob,
    assertMaySend: () => {},
    client: {
      openStream: () => Promise.reject(new Error('this client has no streams')),
      dropped: () => {},
    },
  })
  const handling = { accept: vi.fn(), finish: vi.fn(), reject: vi.fn() }

  channels.receive({
    kind: 'message',
    from: bob,
    endpoint: bob,
    room: '',
    channel: 'chat',
    id: new Uint8Array(16),
    value: new Uint8Array(8),
    isCompressed: true,
    via: 'relay',
    size: 8,
    handling,
  })
  await flushPromises()

  expect(handling.accept).not.toHaveBeenCalled()
  expect(handling.finish).not.toHaveBeenCalled()
})

it('validates a compressed message again after an earlier validation has decompressed it', async () => {
  // Each validation retries the download on its own timer, so the second can begin this late.
  const { decompressAndCheck } = await loadCompression()
  const text = 'a'.repeat(1_000)
  const value = await compress(encodeCbor([text], 'message'))
  const message = { endpoint: bob, value, size: 20, isCompressed: true }
  const validate = () => decompressAndCheck(message as never, (plain) => ({ value: plain }))

  expect([await validate(), await validate()]).toEqual([{ value: text }, { value: text }])
})
