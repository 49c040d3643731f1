// Tests channel streams between Node clients, through the relay. They must behave like Web Streams.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { ByteStream, ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { DEPARTED_GRACE_MS } from '../../../protocol/core/link/limits.ts'
import { STREAM_PENDING_BYTES_MAX } from '../../../protocol/core/streams/limits.ts'
import { STREAM_WINDOW_BYTES_MIN } from '../../../protocol/core/streams/stream.ts'
import { codeOf, openRoom } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

interface Member {
  readonly waypost: ReadyWaypost
  readonly room: ReadyRoom
}

async function pair(): Promise<{ alice: Member; bob: Member }> {
  const { clients, rooms } = await openRoom(edge.url, [{}, {}])
  const [alice, bob] = clients.map((waypost, i) => ({ waypost, room: rooms[i] as ReadyRoom }))
  return { alice: alice as Member, bob: bob as Member }
}

const open = (from: Member, to: Member, options = {}) =>
  from.room.channel('test').open({ to: to.waypost.id, ...options })

async function opened(from: Member, to: Member): Promise<[ByteStream, ByteStream]> {
  const theirs = new Promise<ByteStream>((resolve) => {
    const stop = to.room.channel('test').on('stream', (stream) => {
      stop()
      resolve(stream)
    })
  })

  return [await open(from, to), await theirs]
}

const openStreams = ({ waypost }: Member) => reportOf(waypost).links[0]?.streams

async function allOf(readable: ReadableStream<Uint8Array>): Promise<Uint8Array> {
  const chunks: Uint8Array[] = []
  for await (const chunk of readable) {
    chunks.push(chunk)
  }

  return new Uint8Array(Buffer.concat(chunks))
}

const numbered = (length: number) =>
  Uint8Array.from({ length }, (_, i) => (i * 31 + (i >> 8)) & 255)

async function failureOf(failing: Promise<unknown>): Promise<{ code: unknown; cause: unknown }> {
  try {
    await failing
  } catch (error) {
    const { code, cause } = error as { code: unknown; cause: unknown }
    return { code, cause }
  }

  return { code: 'none', cause: undefined }
}

describe('a stream', () => {
  it('lets the writer reuse a Buffer after its write has resolved', async () => {
    const { alice, bob } = await pair()
    const [ours, theirs] = await opened(alice, bob)
    const writer = ours.writable.getWriter()
    const buffer = Buffer.alloc(20_000, 1)
    await writer.write(buffer)
    buffer.fill(2)
    const [received] = await Promise.all([allOf(theirs.readable), writer.close()])
    expect(Buffer.compare(received, Buffer.alloc(20_000, 1))).toBe(0)
  })

  it('carries bytes in both directions', async () => {
    const { alice, bob } = await pair()
    bob.room.channel('test').on('stream', async ({ readable, writable }, { from }) => {
      expect(from.id).toBe(alice.waypost.id)
      await readable.pipeTo(writable)
    })
    const stream = await open(alice, bob)
    const answer = allOf(stream.readable)
    const writer = stream.writable.getWriter()
    const sent = numbered(300_000)
    for (let i = 0; i < sent.length; i += 70_000) {
      await writer.write(sent.subarray(i, i + 70_000))
    }

    await writer.close()
    expect(Buffer.compare(await answer, sent)).toBe(0)
    await expect.poll(() => openStreams(alice)).toBe(0)
    await expect.poll(() => openStreams(bob)).toBe(0)
    expect([alice, bob].map(({ waypost }) => reportOf(waypost).drops)).toEqual([{}, {}])
  })

  it('lets the writer reuse an array after its write has resolved', async () => {
    const { alice, bob } = await pair()
    const [mine, theirs] = await opened(alice, bob)
    const received = allOf(theirs.readable)
    const writer = mine.writable.getWriter()
    const array = new Uint8Array(100_000)

    for (let i = 0; i < 8; i++) {
      array.fill(i + 1)
      await writer.write(array)
      array.fill(0)
    }

    await writer.close()
    const bytes = await received

    for (let i = 0; i < 8; i++) {
      expect(bytes.subarray(i * 100_000, (i + 1) * 100_000).every((byte) => byte === i + 1)).toBe(
        true,
      )
    }
  })

  it('ends each direction separately', async () => {
    const { alice, bob } = await pair()
    const [mine, theirs] = await opened(alice, bob)
    await mine.writable.close()
    expect((await allOf(theirs.readable)).length).toBe(0)
    const writer = theirs.writable.getWriter()
    await writer.write(numbered(50))
    expect(openStreams(alice)).toBe(1)
    await writer.close()
    expect(await allOf(mine.readable)).toEqual(numbered(50))
    await expect.poll(() => openStreams(alice)).toBe(0)
  })

  it('is throttled to the speed of its reader, and delays no other stream', async () => {
    const { alice, bob } = await pair()
    const [slow, unread] = await opened(alice, bob)
    const writer = slow.writable.getWriter()
    let written = 0
    const writing = (async () => {
      for (let i = 0; i < 100; i++) {
        await writer.write(new Uint8Array(10_000))
        written += 10_000
      }

      await writer.close()
    })()

    const [fast, read] = await opened(alice, bob)
    const all = allOf(read.readable)
    await new Blob([new Uint8Array(2_000_000)]).stream().pipeTo(fast.writable)
    expect((await all).length).toBe(2_000_000)
    expect(written).toBeLessThan(STREAM_WINDOW_BYTES_MIN + STREAM_PENDING_BYTES_MAX + 10_000)
    expect((await allOf(unread.readable)).length).toBe(1_000_000)
    await writing
  })

  it('fails at the reader when it is aborted, while the other direction continues', async () => {
    const { alice, bob } = await pair()
    const [mine, theirs] = await opened(alice, bob)
    await mine.writable.abort(42)
    expect(await failureOf(allOf(theirs.readable))).toEqual({ code: 'reset', cause: 42 })
    const writer = theirs.writable.getWriter()
    await writer.write(numbered(9))
    await writer.close()
    expect(await allOf(mine.readable)).toEqual(numbered(9))
  })

  it('fails at the writer with the reader’s code when it is cancelled', async () => {
    const { alice, bob } = await pair()
    const [mine, theirs] = await opened(alice, bob)
    const writer = mine.writable.getWriter()
    const closed = failureOf(writer.closed)
    await theirs.readable.cancel(7)
    expect(await closed).toEqual({ code: 'reset', cause: 7 })
    expect((await failureOf(writer.write(numbered(1)))).code).toBe('reset')
  })

  it('fails in both directions at both ends when it is reset', async () => {
    const { alice, bob } = await pair()
    const [mine, theirs] = await opened(alice, bob)
    const ends = [mine, theirs].map(({ readable, writable }) =>
      Promise.all([failureOf(readable.getReader().read()), failureOf(writable.getWriter().closed)]),
    )
    mine.reset(5)
    const failure = { code: 'reset', cause: 5 }
    expect(await Promise.all(ends)).toEqual([
      [failure, failure],
      [failure, failure],
    ])
    expect(() => mine.reset(-1)).toThrow(RangeError)
    await expect.poll(() => openStreams(bob)).toBe(0)
  })

  it('waits for the first listener of its channel', async () => {
    const { alice, bob } = await pair()
    const stream = await open(alice, bob)
    await new Blob(['early']).stream().pipeTo(stream.writable)
    const received = new Promise<ByteStream>((resolve) =>
      bob.room.channel('test').on('stream', resolve),
    )
    expect(await new Response((await received).readable).text()).toBe('early')
  })

  it('ends when its signal is aborted', async () => {
    const { alice, bob } = await pair()
    const controller = new AbortController()
    const stream = await open(alice, bob, { signal: controller.signal })
    const read = failureOf(stream.readable.getReader().read())
    controller.abort('enough')
    expect(await read).toEqual({ code: 'aborted', cause: 'enough' })
  })

  it('does not open with an aborted signal', async () => {
    const { alice, bob } = await pair()
    expect(await codeOf(open(alice, bob, { signal: AbortSignal.abort() }))).toBe('aborted')
  })

  it('fails immediately when the peer closes its client, unless all the stream’s bytes have already arrived', async () => {
    const { alice, bob } = await pair()
    const [mine, theirs] = await opened(alice, bob)
    const writer = theirs.writable.getWriter()
    await writer.write(numbered(5_000))
    await writer.close()
    const [unfinished, openAtBob] = await opened(alice, bob)
    await openAtBob.writable.getWriter().write(numbered(3))
    const beganMs = performance.now()
    const failing = failureOf(allOf(unfinished.readable))
    await bob.waypost.close()
    expect(await failing).toMatchObject({ code: 'peer-unreachable' })

    // A peer that merely disappears may return, so in that case the failure takes longer.
    expect(performance.now() - beganMs).toBeLessThan(DEPARTED_GRACE_MS / 2)
    expect(await failureOf(mine.writable.getWriter().write(numbered(3)))).toMatchObject({
      code: 'peer-unreachable',
    })
    expect(await allOf(mine.readable)).toEqual(numbered(5_000))
    expect(reportOf(alice.waypost).links.every(({ streams }) => streams === 0)).toBe(true)
  })

  it('fails with `closed` when the local client is closed', async () => {
    const { alice, bob } = await pair()
    const [mine] = await opened(alice, bob)
    const read = failureOf(mine.readable.getReader().read())
    await alice.waypost.close()
    expect((await read).code).toBe('closed')
  })
})

describe('many streams', () => {
  it('work concurrently, with each of a thousand streams getting its own echo', async () => {
    const { alice, bob } = await pair()
    bob.room
      .channel('test')
      .on('stream', ({ readable, writable }) => void readable.pipeTo(writable))
    const echoes = await Promise.all(
      Array.from({ length: 1_000 }, async (_, i) => {
        const stream = await open(alice, bob)
        const writer = stream.writable.getWriter()
        void writer.write(new TextEncoder().encode(`hello ${i}`))
        void writer.close()

        return new TextDecoder().decode(await allOf(stream.readable))
      }),
    )

    expect(echoes).toEqual(echoes.map((_, i) => `hello ${i}`))

    for (const each of [alice, bob]) {
      await expect.poll(() => openStreams(each)).toBe(0)
    }
  })
})

describe('misuse', () => {
  it('of open() by omitting the peer throws an error that names `to`', async () => {
    const { alice } = await pair()
    await expect(alice.room.channel('test').open({} as never)).rejects.toThrow('`to`')
  })

  it('of a stream throws an error that explains the problem', async () => {
    const { alice, bob } = await pair()
    const channel = alice.room.channel('test')
    await expect(open(alice, bob, { prioritty: 1 })).rejects.toThrow("unknown option 'prioritty'")
    expect(await codeOf(channel.open({ to: alice.waypost.id }))).toBe('peer-unreachable')
    const [mine] = await opened(alice, bob)
    await expect(mine.writable.getWriter().write('text' as never)).rejects.toThrow('takes bytes')
  })
})
