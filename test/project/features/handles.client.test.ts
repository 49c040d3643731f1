// Runs the same checks against every kind of handle, on a real edge. A new kind of handle belongs
// in the table below.

import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import * as Y from 'yjs'
import { openDht } from '../../../client/dht/index.ts'
import { openPrivateRoutes } from '../../../client/experimental/private/index.ts'
import { type OpenProposal, openAgreement } from '../../../client/features/agreement/index.ts'
import { openCompute } from '../../../client/features/compute/index.ts'
import { openDag } from '../../../client/features/dag/index.ts'
import { openFeed } from '../../../client/features/documents/feeds/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import type { Handle, ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { codeOf, newRoom, openClient, openRoom } from '../../support/clients/clients.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({
    vars: { AGREEMENT_ROOMS: 'room *', AGREEMENT_PASSWORD_ROOMS: 'room *' },
  })
})
afterAll(() => edge.stop())

const schemaOf = () => ({ '~standard': { validate: (value: unknown) => ({ value }) } })

interface Kind<Opened extends Handle> {
  open(waypost: ReadyWaypost, name: string, options?: object): Promise<Opened>
  /** An action that succeeds on an open handle. */
  use(handle: Opened): Promise<unknown>
  /** Options that conflict with the defaults. */
  readonly conflicting?: object
  /** The code of the error with which the handle stays offline on this edge, if it does. */
  readonly lacks?: string
}

const kind = <Opened extends Handle>(each: Kind<Opened>) => each as Kind<Handle>

const KINDS = {
  room: kind({
    open: async (waypost, name, options) => waypost.room(name, options).ready,
    use: (room) => room.channel('chat').send('hello'),
    conflicting: { password: 'another' },
  }),
  topic: kind({
    open: async (waypost, name, options) => openTopic(waypost, name, options).ready,
    use: (topic) => topic.send('hello'),
    conflicting: { schema: schemaOf() },
  }),
  document: kind({
    open: async (waypost, name, options) => openPrivateDocument(waypost, name, options).ready,
    use: (document) => document.members.invite('read'),
    conflicting: { version: 2 },
  }),
  feed: kind({
    open: async (waypost, name, options) =>
      openFeed(openPrivateDocument(waypost, name), 'chat', options).ready,
    use: (feed) => feed.post('hello'),
  }),
  agreement: kind({
    open: async (waypost, name, options) =>
      openAgreement(await waypost.room(name).ready, options).ready,
    use: (agreement) => agreement.propose(crypto.randomUUID(), 1),
  }),
  DAG: kind({
    open: async (waypost, name, options) =>
      openDag(await openAgreement(await waypost.room(name).ready).ready, 'log', options).ready,
    use: (dag) => dag.append(1),
    conflicting: { batchMs: 1 },
  }),
  compute: kind({
    open: async (waypost, name, options) =>
      openCompute(await waypost.room(name).ready, options).ready,
    use: (compute) => compute.map([], 'nothing'),
    conflicting: { workers: 1 },
  }),
  DHT: kind({
    open: async (waypost, _, options) => openDht(waypost, options).ready,
    use: (dht) => dht.peers(),
  }),
  'private routes': kind({
    open: async (waypost, _, options) =>
      openPrivateRoutes(waypost, { hop: false, ...options }).ready,
    // Sending needs a network of hops. An argument error shows that the call has passed the handle.
    use: (routes) => routes.channel('tips').send('hello', { to: 'nobody' }).catch(unlessRangeError),
    conflicting: { shareAddress: true },
    lacks: 'too-few-peers',
  }),
}

function unlessRangeError(error: unknown): void {
  if (!(error instanceof RangeError)) {
    throw error
  }
}

describe.each(Object.entries(KINDS))('a handle on a %s', (_, { open, use, conflicting, lacks }) => {
  const openState = lacks === undefined ? 'online' : 'offline'

  async function openTwo() {
    const [waypost, name] = [await openClient(edge.url), newRoom()]
    const [first, second] = await Promise.all([open(waypost, name), open(waypost, name)])
    await expect.poll(() => [first.state, second.state]).toEqual([openState, openState])

    return { waypost, name, first, second }
  }

  it('closes without affecting another one, and refuses to be used afterwards', async () => {
    const { first, second } = await openTwo()
    const [ofFirst, ofSecond] = [vi.fn(), vi.fn()]
    first.on('state', ofFirst)
    second.on('state', ofSecond)
    await Promise.all([first.close(), first[Symbol.asyncDispose]()])
    expect([first.state, first.error, first.signal.aborted]).toEqual(['closed', undefined, true])
    expect(await codeOf(use(first))).toBe('closed')
    await use(second)
    expect([ofFirst.mock.calls, ofSecond.mock.calls]).toEqual([[['closed', undefined]], []])
    expect([second.state, second.error?.code, second.signal.aborted]).toEqual([
      openState,
      lacks,
      false,
    ])
  })

  it('is released by the last close, and can be opened again while it is closing', async () => {
    const { waypost, name, first, second } = await openTwo()
    const closing = Promise.all([first.close(), second.close()])
    const again = await open(waypost, name)
    await closing
    await use(again)
    await again.close()

    // Options can only differ from the earlier ones if nothing is shared any more.
    await use(await open(waypost, name, conflicting))
  })

  if (conflicting) {
    it('rejects conflicting options, and leaves the open handles working', async () => {
      const { waypost, name, first } = await openTwo()
      await expect(open(waypost, name, conflicting)).rejects.toThrow(Object.keys(conflicting)[0])
      await use(first)
    })
  }

  it('can be aborted while it opens, without affecting another caller', async () => {
    const [waypost, name, abort] = [await openClient(edge.url), newRoom(), new AbortController()]
    const [aborted, wanted] = [open(waypost, name, { signal: abort.signal }), open(waypost, name)]
    abort.abort()
    expect(await codeOf(aborted)).toBe('aborted')
    await use(await wanted)
  })

  it('closes with the client', async () => {
    const { waypost, name, first, second } = await openTwo()
    const listener = vi.fn()
    first.on('state', listener)
    first.on('state', listener, { signal: AbortSignal.abort() })
    const closing = waypost.close()
    expect([first.state, second.state, first.error]).toEqual(['closed', 'closed', undefined])
    expect([await codeOf(use(first)), await codeOf(open(waypost, name))]).toEqual([
      'closed',
      'closed',
    ])
    await closing
    expect(listener.mock.calls).toEqual([['closed', undefined]])
  })
})

describe('handles on a room', () => {
  async function meet() {
    const { name, clients, rooms } = await openRoom(edge.url, [{}, {}])
    const [first, bob] = rooms as [ReadyRoom, ReadyRoom]
    return { first, second: await (clients[0] as ReadyWaypost).room(name).ready, bob }
  }

  it('have their own listeners, even for the same function, and leave with the last close', async () => {
    const { first, second, bob } = await meet()
    const listener = vi.fn()

    for (const room of [first, second]) {
      room.channel('chat').on('message', listener)
    }

    await bob.channel('chat').send(1)
    await expect.poll(() => listener.mock.calls.length).toBe(2)
    await first.close()
    await bob.channel('chat').send(2)
    await expect.poll(() => listener.mock.calls.map(([text]) => text)).toEqual([1, 1, 2])
    expect([first.peers.length, second.peers.length, bob.peers.length]).toEqual([0, 1, 1])
    await second.close()
    await expect.poll(() => bob.peers).toEqual([])
  })

  it('deliver a last message, and end a request that is not answered', async () => {
    const { first, second, bob } = await meet()
    const received = vi.fn()
    bob.channel('chat').on('message', received)
    const to = first.peers[0] as ReadyRoom['peers'][0]
    const calls = [first.channel('chat').send('bye'), first.channel('silent').request('?', { to })]
    const [codes] = await Promise.all([Promise.all(calls.map(codeOf)), first.close()])
    expect([codes, second.state]).toEqual([['none', 'closed'], 'online'])
    await expect.poll(() => received.mock.calls[0]?.[0]).toBe('bye')
  })

  it('share our presence, which a closed handle cannot change', async () => {
    const { first, second } = await meet()
    const listener = vi.fn()
    second.on('presence', listener)
    first.updatePresence({ x: 1 })
    await first.close()
    expect(() => first.updatePresence({ x: 2 })).toThrow(
      expect.objectContaining({ code: 'closed' }),
    )
    expect([second.presence, listener.mock.calls]).toEqual([{ x: 1 }, [[{ x: 1 }]]])
  })

  it('cannot validate one channel with two schemas', async () => {
    const { first, second } = await meet()
    first.channel('chat', { schema: schemaOf() })
    expect(() => second.channel('chat', { schema: schemaOf() })).toThrow('another `schema`')
    await first.close()
    second.channel('chat', { schema: schemaOf() })
  })

  it('close only what was opened through them', async () => {
    const { first, second } = await meet()
    const [closing, staying] = await Promise.all([
      openCompute(first).ready,
      openCompute(second).ready,
    ])
    await first.close()
    expect([closing.state, staying.state]).toEqual(['closed', 'online'])
  })
})

describe('handles on an agreement', () => {
  it('each check the id that their caller expects', async () => {
    const room = await (await openClient(edge.url)).room(newRoom()).ready
    const wrong = () => codeOf(openAgreement(room, { id: 'A'.repeat(43) }).ready)
    const [code, agreement] = await Promise.all([wrong(), openAgreement(room).ready])
    expect([code, await wrong(), agreement.state]).toEqual(['unverified', 'unverified', 'online'])
  })

  it('pass an open question on to the next approver, and never approve it by default', async () => {
    const { clients, rooms } = await openRoom(edge.url, [{}, {}])
    const [[ada, bob], members] = [rooms as [ReadyRoom, ReadyRoom], clients.map(({ id }) => id)]
    const [proposer] = await Promise.all([
      openAgreement(ada, { members }).ready,
      openAgreement(bob, { members }).ready,
    ])
    const asked: OpenProposal[] = []
    const dialog = await openAgreement(bob, {
      approve: (question) => new Promise(() => asked.push(question)),
    }).ready
    const outcome = codeOf(proposer.propose('lunch', 'soup'))
    await expect.poll(() => asked.length).toBe(1)
    await dialog.close()
    expect(asked[0]?.signal.aborted).toBe(true)
    await openAgreement(bob, { approve: () => false }).ready
    expect(await outcome).toBe('rejected')
  })
})

describe('handles on a document', () => {
  it('share one Y.Doc, whether they name it or use its URL', async () => {
    const waypost = await openClient(edge.url)
    const first = await openPrivateDocument(waypost, 'notes').ready
    const initial = (doc: Y.Doc) => doc.getText().insert(0, 'Hello')
    const others = [
      await openPrivateDocument(waypost, first.url).ready,
      await openPrivateDocument(waypost, 'notes', { initial }).ready,
    ]
    expect([others.map(({ doc }) => doc === first.doc), `${first.doc.getText()}`]).toEqual([
      [true, true],
      'Hello',
    ])
    expect(() => openPrivateDocument(waypost, 'notes', { doc: new Y.Doc() })).toThrow(
      'another `doc`',
    )
  })

  it('report an edit that comes too late to be saved', async () => {
    const reportError = vi.fn()
    vi.stubGlobal('reportError', reportError)
    onTestFinished(() => void vi.unstubAllGlobals())
    const document = await openPrivateDocument(await openClient(edge.url), 'notes').ready
    await document.close()

    for (const text of 'ab') {
      document.doc.getText().insert(0, text)
    }

    expect([document.saved, reportError.mock.calls]).toMatchObject([
      'memory',
      [[{ code: 'closed' }]],
    ])
  })

  it('close with the reason when the member is removed', async () => {
    const [ada, waypost] = [
      await openPrivateDocument(await openClient(edge.url), 'notes').ready,
      await openClient(edge.url),
    ]
    const bob = await openPrivateDocument(waypost, await ada.members.invite('write')).ready
    const listener = vi.fn()
    bob.on('state', listener)
    await ada.members.remove(waypost.id)
    await expect.poll(() => listener.mock.lastCall).toMatchObject(['closed', { code: 'removed' }])
    expect(bob.members.list().map(({ id }) => id)).not.toContain(waypost.id)
    await expect(bob.members.invite('read')).rejects.toBe(bob.error)
    const again = await openPrivateDocument(waypost, await ada.members.invite('write')).ready
    await expect.poll(() => [again.state, again.role]).toEqual(['online', 'write'])
  })
})

it('all handles with a connection report an outage and the recovery, and peers report their path', async () => {
  const { name, clients, rooms } = await openRoom(edge.url, [{}, {}])
  const [waypost, room] = [clients[0] as ReadyWaypost, rooms[0] as ReadyRoom]
  const { topic, document, agreement, compute } = KINDS
  const handles = await Promise.all(
    [KINDS.room, topic, document, agreement, compute].map(({ open }) => open(waypost, name)),
  )
  const areAll = (state: string) =>
    expect.poll(() => handles.map((each) => each.state)).toEqual(handles.map(() => state))
  await areAll('online')
  const listeners = handles.map((handle) => {
    const listener = vi.fn()
    handle.on('state', listener)
    return listener
  })

  const [before] = room.peers
  const updated = vi.fn()
  room.on('update', updated)
  await edge.kill()
  await areAll('offline')
  await expect.poll(() => updated.mock.lastCall?.[0]).toMatchObject({ via: undefined })
  expect(before?.via).toBe('relay')
  await edge.up()
  await areAll('online')
  await expect.poll(() => updated.mock.lastCall?.[0]).toMatchObject({ via: 'relay' })

  for (const { mock } of listeners) {
    expect(mock.calls.map(([state]) => state)).toEqual(['offline', 'online'])
  }
})
