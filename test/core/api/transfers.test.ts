// Tests the timeouts of files and streams, and how a receiver handles hostile senders. Two real
// `LinkStreams` instances communicate over a simulated link, in virtual time.

import { hash } from 'node:crypto'
import { afterEach, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import type { Endpoint } from '../../../client/core/base/endpoint.ts'
import { RANGE_BYTES_MAX } from '../../../client/core/channels/files/offer.ts'
import { PartialFile } from '../../../client/core/channels/files/partial-file.ts'
import { Download, Downloads, sendRequest } from '../../../client/core/channels/files/receive.ts'
import { sendFile } from '../../../client/core/channels/files/send.ts'
import {
  type IncomingStream,
  openStream,
  receiveStream,
} from '../../../client/core/channels/transfers.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { LinkStreams } from '../../../client/core/streams/link-streams.ts'
import type { FileOptions, IncomingFile, Transfer } from '../../../client/index.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { encodeCbor } from '../../../protocol/core/base/formats/cbor.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'

// Opening the suite takes real time too, so it happens before virtual time starts.
beforeAll(async () => void (await openSuite()))
beforeEach(
  () => void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'Date', 'performance'] }),
)
// The real function answers from another thread, for which virtual time does not wait.
beforeEach(
  () =>
    void vi
      .spyOn(crypto.subtle, 'digest')
      .mockImplementation(
        async (_, bytes) => new Uint8Array(hash('sha256', bytes as Uint8Array, 'buffer')).buffer,
      ),
)
afterEach(() => void vi.useRealTimers().restoreAllMocks())

const BOB = { id: 'bob', connectionId: 'bob' } as Endpoint
const pass = (ms: number) => vi.advanceTimersByTimeAsync(ms)
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/**
 * A simulated link from Ada to Bob. While it is up, it delivers messages in order at a configurable
 * rate.
 */
class Pair {
  /** In the state `silent`, nothing arrives but the link has not noticed the failure. */
  state: 'up' | 'silent' | 'reconnecting' = 'up'
  bytesPerMs = 10_000
  hasLeft = false
  /** The endpoint that Bob takes the streams to come from. */
  from = { id: 'ada', connectionId: 'ada' } as Endpoint
  /** Counts how often the link has given up. Messages from before are lost. */
  #epoch = 0
  readonly downloads = new Downloads(undefined)
  readonly incoming: (IncomingStream & { file?: IncomingFile })[] = []
  readonly ada: LinkStreams = this.#host(true, () => this.bob)
  readonly bob: LinkStreams = this.#host(false, () => this.ada)
  readonly #owner = {
    room: 'room',
    listEveryone: () => [BOB],
    findEndpoint: () => {
      if (this.state === 'reconnecting') {
        throw new WaypostError('peer-unreachable', 'Bob is not in the room')
      }

      return BOB
    },
    assertMaySend: () => {},
    client: { openStream: async () => this.ada.open('channel'), dropped: () => {} },
  }

  open(options: Transfer = {}) {
    return openStream(this.#owner, 'bytes', { to: 'bob', ...options })
  }

  send(contents: number | Uint8Array, options: FileOptions = {}) {
    const bytes = typeof contents === 'number' ? new Uint8Array(contents) : contents
    return this.sendBlob(fileOf(bytes), options)
  }

  sendBlob(file: Blob, options: FileOptions = {}) {
    return outcomeOf(sendFile(this.#owner, 'files', file, { to: 'bob', ...options }))
  }

  /** Both sides give up their messages and streams, as they do after the grace period. */
  giveUp(): void {
    this.state = 'reconnecting'
    this.#epoch++
    this.ada.failAll()
    this.bob.failAll()
  }

  async offer(): Promise<IncomingFile> {
    await pass(100)
    return this.incoming.shift()!.file!
  }

  async opened(options: Transfer = {}) {
    const opening = this.open(options)
    await pass(100)
    return [await opening, this.incoming.shift()!.stream] as const
  }

  #host(usesEvenIds: boolean, other: () => LinkStreams): LinkStreams {
    let queue = Promise.resolve()
    return new LinkStreams(
      { peer: BOB.id, usesEvenIds },
      {
        remote: {
          hasLeft: () => this.hasLeft,
          probe: async () => {
            while (this.state === 'silent') {
              await sleep(1_000)
            }

            return this.state === 'up'
          },
          listPeerEndpoints: () => [BOB],
        },
        send: (message) => {
          const epoch = this.#epoch
          queue = queue.then(async () => {
            await sleep(1 + message.length / this.bytesPerMs)

            while (this.state !== 'up') {
              await sleep(1_000)
            }

            if (epoch === this.#epoch) {
              other().receive(message)
            }
          })

          return queue.then(() => 'relay' as const)
        },
        extraConnections: { connect() {}, disconnect() {} },
        waitForBandwidth: () => undefined,
        isReachable: () => this.state !== 'reconnecting',
        onStream: (stream) =>
          receiveStream(stream, (offer) =>
            this.downloads.receiveOffer(stream, this.from, offer),
          ).then(
            (incoming) => {
              if (incoming.kind === 'resumption') {
                return incoming.resume()
              }

              stream.accept()
              this.incoming.push(incoming)
            },
            () => stream.refuse('malformed'),
          ),
        dropped: () => {},
      },
    )
  }
}

/** Returns a file that can be read without any real time passing. */
function fileOf(bytes: Uint8Array): Blob {
  const slice = (from: number, to: number) => ({
    arrayBuffer: async () => bytes.slice(from, to).buffer,
  })

  return Object.defineProperties(new Blob([]), {
    size: { value: bytes.length },
    slice: { value: slice },
  })
}

function streamOf(...chunks: Uint8Array[]): ReadableStream<Uint8Array> {
  return new ReadableStream({
    start: (controller) => {
      for (const chunk of chunks) {
        controller.enqueue(chunk)
      }

      controller.close()
    },
  })
}

/**
 * Tracks a promise. The field `is` holds 'pending', 'resolved', or the code of the WaypostError.
 */
function outcomeOf(promise: Promise<unknown>): { is: unknown } {
  const outcome: { is: unknown } = { is: 'pending' }
  promise.then(
    () => Object.assign(outcome, { is: 'resolved' }),
    (error) => Object.assign(outcome, { is: error instanceof WaypostError ? error.code : error }),
  )

  return outcome
}

const drain = (readable: ReadableStream<Uint8Array>, pauseMs = 0) =>
  outcomeOf(
    readable.pipeTo(
      new WritableStream({ write: async () => void (pauseMs && (await sleep(pauseMs))) }),
    ),
  )

describe('a file', () => {
  it('times out on both sides if nobody answers the offer', async () => {
    const pair = new Pair()
    const sending = pair.send(10)
    const offer = await pair.offer()
    await pass(DEFAULT_TIMEOUT_MS - 1_000)
    expect(sending.is).toBe('pending')
    await pass(1_000)
    expect(sending.is).toBe('timeout')
    await expect(offer.accept()).rejects.toMatchObject({ code: 'timeout' })
  })

  it('can be accepted at any time until the sender’s offerTimeoutMs has elapsed', async () => {
    const pair = new Pair()
    const sending = pair.send(10, { offerTimeoutMs: 300_000 })
    const offer = await pair.offer()
    await pass(299_000)
    const receiving = drain(offer.stream())
    await pass(100)
    expect([sending.is, receiving.is]).toEqual(['resolved', 'resolved'])
  })

  it('times out on both sides when the link goes silent, each after its own timeoutMs', async () => {
    const pair = new Pair()
    const sending = pair.send(1_000_000, { timeoutMs: 5_000 })
    const onProgress = () => Object.assign(pair, { state: 'silent' })
    const receiving = drain(
      (await pair.offer()).stream({ onProgress, timeoutMs: DEFAULT_TIMEOUT_MS }),
    )
    await pass(5_100)
    expect([sending.is, receiving.is]).toEqual(['timeout', 'pending'])
    await pass(DEFAULT_TIMEOUT_MS - 5_000)
    expect(receiving.is).toBe('timeout')
  })

  it('survives a reconnect that is noticed late and takes nearly the whole grace period', async () => {
    const pair = new Pair()
    const sending = pair.send(1_000_000)
    const onProgress = vi
      .fn()
      .mockImplementationOnce(() => Object.assign(pair, { state: 'silent' }))
    const receiving = drain((await pair.offer()).stream({ onProgress }))
    await pass(14_000)
    pair.state = 'reconnecting'
    await pass(29_000)
    pair.state = 'up'
    await pass(2_000)
    expect([sending.is, receiving.is]).toEqual(['resolved', 'resolved'])
  })

  it('does not time out while a slow receiver keeps reading, even after the flow-control window has grown', async () => {
    const pair = new Pair()
    const sending = pair.send(6_000_000)
    const receiving = drain((await pair.offer()).stream(), 10_000)
    await pass(3_000_000)
    expect([sending.is, receiving.is]).toEqual(['resolved', 'resolved'])
  })

  it('does not time out while it waits its turn behind other files on a slow link', async () => {
    const pair = new Pair()
    const outcomes = Array.from({ length: 30 }, () => pair.send(200_000))
    await pass(1_000)
    pair.bytesPerMs = 30
    outcomes.push(...pair.incoming.map(({ file }) => drain(file!.stream())))
    await pass(300_000)
    expect(outcomes.map(({ is }) => is)).toEqual(Array(60).fill('resolved'))
  })

  it('fails at the receiver too if the sender cannot read it', async () => {
    const pair = new Pair()
    const file = new Blob(['gone'])
    const sending = pair.sendBlob(file)
    await expect.poll(() => pair.incoming).toHaveLength(1)
    Object.assign(file, {
      slice: () => ({ arrayBuffer: () => Promise.reject(new Error('deleted')) }),
    })
    const receiving = outcomeOf((await pair.offer()).accept())
    await pass(100)
    expect([sending.is, receiving.is]).toEqual(['storage-failed', 'reset'])
  })

  it('times out on both sides if the receiver is connected, but has stopped reading', async () => {
    const pair = new Pair()
    const sending = pair.send(1_000_000)
    const readable = (await pair.offer()).stream()
    await pass(DEFAULT_TIMEOUT_MS + 2_000)
    const receiving = drain(readable)
    await pass(100)
    expect([sending.is, receiving.is]).toEqual(['timeout', 'timeout'])
  })

  it('cannot be accepted after an outage has ended its offer', async () => {
    const pair = new Pair()
    const sending = pair.send(10)
    const offer = await pair.offer()
    pair.giveUp()
    await expect(offer.accept()).rejects.toMatchObject({ code: 'peer-unreachable' })
    await pass(100)
    expect(sending.is).toBe('peer-unreachable')
  })
})

describe('a file that an outage interrupts', () => {
  const BYTES = Uint8Array.from({ length: 300_000 }, (_, i) => i % 251)
  const HOUR_MS = 3_600_000

  /**
   * The network goes silent when the receiver has `fraction` of the file, and the link gives up
   * after `silentMs`.
   */
  const interrupt = async ({ fraction = 0.3, silentMs = 50_000, send = {}, receive = {} } = {}) => {
    const pair = new Pair()
    const sending = pair.send(BYTES, send)
    const chunks: Uint8Array[] = []
    let isCut = false
    const onProgress = (now: number) => {
      if (now >= fraction && !isCut) {
        ;[pair.state, isCut] = ['silent', true]
      }
    }

    const readable = (await pair.offer()).stream({ onProgress, ...receive })
    const receiving = outcomeOf(
      readable.pipeTo(new WritableStream({ write: (bytes) => void chunks.push(bytes) })),
    )
    await pass(silentMs)
    pair.giveUp()
    const outcomesAfter = async (state: Pair['state'], ms: number) => {
      pair.state = state
      await pass(ms)
      return [sending.is, receiving.is]
    }

    return { pair, outcomesAfter, isIntact: () => Buffer.concat(chunks).equals(BYTES) }
  }

  it('continues after an hour without a second offer, even if the outage was noticed late', async () => {
    const { pair, outcomesAfter, isIntact } = await interrupt({ silentMs: 600_000 })
    expect(await outcomesAfter('reconnecting', HOUR_MS)).toEqual(['pending', 'pending'])
    expect(await outcomesAfter('up', 5_000)).toEqual(['resolved', 'resolved'])
    expect([isIntact(), pair.incoming, vi.getTimerCount()]).toEqual([true, [], 0])
  })

  it.each(['ada', 'bob'] as const)(
    'continues after %s has withdrawn its stream from a link that lives on',
    async (side) => {
      const pair = new Pair()
      const sending = pair.send(4_000_000)
      const receiving = drain((await pair.offer()).stream())
      await pass(50)

      pair.state = 'reconnecting'
      pair[side].withdraw(['room'], new WaypostError('peer-unreachable', 'the peer is away'))
      pair.state = 'up'
      await pass(5_000)

      expect([sending.is, receiving.is]).toEqual(['resolved', 'resolved'])
    },
  )

  it('succeeds at the sender if only the confirmation was lost', async () => {
    const { pair, outcomesAfter, isIntact } = await interrupt({ fraction: 1 })
    expect((await outcomesAfter('reconnecting', 1_000))[0]).toBe('pending')
    expect(await outcomesAfter('up', 5_000)).toEqual(['resolved', 'resolved'])
    expect([isIntact(), pair.incoming]).toEqual([true, []])
  })

  it('continues even if its beginning was still being compared', async () => {
    const pair = new Pair()
    const sending = pair.send(BYTES)
    const offer = await pair.offer()
    const chunks: Uint8Array[] = []

    const readable = offer.stream({ resumeFrom: fileOf(BYTES.subarray(0, 1_000)) })
    void readable.pipeTo(new WritableStream({ write: (bytes) => void chunks.push(bytes) }))

    // The request for the hash gets through, but its answer does not.
    await pass(3)
    pair.state = 'silent'
    await pass(50_000)
    expect(chunks).toEqual([])

    pair.giveUp()
    pair.state = 'up'
    await pass(5_000)

    expect(sending.is).toBe('resolved')
    expect(Buffer.concat(chunks).equals(BYTES.subarray(1_000))).toBe(true)
  })

  it('fails on both sides once the peer is known to have left', async () => {
    const { pair, outcomesAfter } = await interrupt()
    pair.hasLeft = true
    expect(await outcomesAfter('reconnecting', 32_000)).toEqual([
      'peer-unreachable',
      'peer-unreachable',
    ])
  })

  it('fails at an explicit timeoutMs', async () => {
    const limit = { timeoutMs: 120_000 }
    const { outcomesAfter } = await interrupt({ send: limit, receive: limit })
    expect(await outcomesAfter('reconnecting', 69_000)).toEqual(['pending', 'pending'])
    expect(await outcomesAfter('reconnecting', 3_000)).toEqual(['timeout', 'timeout'])
  })

  it.each([
    ['send', ['aborted', 'timeout']],
    ['receive', ['reset', 'aborted']],
  ])('fails on both sides if the call to %s it was aborted meanwhile', async (side, outcomes) => {
    const stop = new AbortController()
    const { pair, outcomesAfter } = await interrupt({ [side]: { signal: stop.signal } })
    stop.abort()
    expect(await outcomesAfter('up', 40_000)).toEqual(outcomes)
    expect(pair.incoming).toEqual([])
  })

  it('fails at the receiver when its room closes', async () => {
    const { pair, outcomesAfter } = await interrupt()
    pair.downloads.close(new WaypostError('closed', 'the room is closed'), 'room')
    expect(await outcomesAfter('reconnecting', 1)).toEqual(['pending', 'closed'])
  })

  it('cannot be continued by another peer that knows the whole offer', async () => {
    const { pair, outcomesAfter } = await interrupt()
    pair.from = { id: 'eve', connectionId: 'ada' } as Endpoint
    expect(await outcomesAfter('up', 5_000)).toEqual(['reset', 'pending'])
  })
})

describe('a stream', () => {
  it('does not open if the peer never answers', async () => {
    const pair = new Pair()
    pair.state = 'silent'
    const opening = outcomeOf(pair.open({ timeoutMs: 2_000 }))
    await pass(2_001)
    expect(opening.is).toBe('timeout')
  })

  it('stays open while it is idle, without keeping a timer running', async () => {
    const [ours, theirs] = await new Pair().opened({ timeoutMs: 1_000 })
    const receiving = drain(theirs.readable)
    await pass(3_600_000)
    expect(vi.getTimerCount()).toBe(0)
    const sending = outcomeOf(streamOf(new Uint8Array(5)).pipeTo(ours.writable))
    await pass(100)
    expect([sending.is, receiving.is]).toEqual(['resolved', 'resolved'])
  })

  it('times out in one direction when the reader stops reading, but data confirmed in the other direction stays readable', async () => {
    const [ours, theirs] = await new Pair().opened()
    const request = outcomeOf(streamOf(new Uint8Array(5)).pipeTo(ours.writable))
    theirs.timeoutMs = 60_000
    const answer = outcomeOf(streamOf(new Uint8Array(1_000_000)).pipeTo(theirs.writable))
    await pass(59_000)
    expect([request.is, answer.is]).toEqual(['resolved', 'pending'])
    await pass(2_000)
    expect(answer.is).toBe('timeout')
    await expect(ours.readable.getReader().read()).rejects.toMatchObject({ code: 'timeout' })
    expect((await theirs.readable.getReader().read()).value).toHaveLength(5)
  })

  it('makes close() reject if the peer resets the stream while the last bytes are in flight', async () => {
    const [ours, theirs] = await new Pair().opened()
    const writer = ours.writable.getWriter()
    await writer.write(new Uint8Array(5))
    const closing = outcomeOf(writer.close())
    theirs.reset()
    await pass(100)
    expect(closing.is).toBe('reset')
  })
})

describe('the first bytes of a file', () => {
  it('leave before the rest of it has been read', async () => {
    const [pair, size] = [new Pair(), 1_000_000_000]
    let readBytes = 0
    const slice = (start: number, end: number) => {
      readBytes += end - start
      return { arrayBuffer: async () => new ArrayBuffer(end - start) }
    }

    const properties = { size: { value: size }, slice: { value: slice } }
    pair.sendBlob(Object.defineProperties(new Blob([]), properties))
    const reading = outcomeOf((await pair.offer()).stream().getReader().read())
    await pass(10)

    expect(reading.is).toBe('resolved')
    expect(readBytes).toBeLessThan(3_000_000)
  })
})

describe('a hostile receiver', () => {
  it.each([
    ['beyond the end', { start: 0, end: 100_000_001 }],
    ['that runs backwards', { start: 2, end: 1 }],
    ['that takes too long to hash', { start: 0, end: RANGE_BYTES_MAX + 1 }],
  ])('cannot request a range %s', async (_, request) => {
    const pair = new Pair()
    const sending = pair.send(100_000_000)
    await pass(100)

    sendRequest(pair.incoming[0]!.stream, request)
    await pass(100)
    expect(sending.is).toBe('unverified')
  })
})

describe('a hostile sender', () => {
  const header = (...values: unknown[]) => {
    const bytes = encodeCbor(values, 'header')
    return Uint8Array.of(bytes.length >> 8, bytes.length & 255, ...bytes)
  }
  const announce = async (file: object, ...chunks: Uint8Array[]) => {
    const pair = new Pair()
    const writer = pair.ada.open('channel').writable.getWriter()
    await writer.write(header('room', 'files', { sample: '', call: 1, ...file }))
    const offer = await pair.offer()

    for (const chunk of chunks) {
      await writer.write(chunk)
    }

    outcomeOf(writer.close())
    await pass(100)
    return offer
  }

  it('cannot deliver more or fewer bytes than it announced', async () => {
    const accept = async (...lengths: number[]) =>
      (
        await announce(
          { name: 'a', type: '', size: 5 },
          ...lengths.map((length) => new Uint8Array(length)),
        )
      ).accept()

    expect((await accept(3, 2)).size).toBe(5)
    await expect(accept(3, 3)).rejects.toMatchObject({ code: 'unverified' })
    await expect(accept(4)).rejects.toMatchObject({ code: 'unverified' })
  })

  it('cannot include a directory in a file name', async () => {
    for (const name of ['../../etc/passwd', 'C:\\windows\\passwd', 'passwd']) {
      expect((await announce({ name, type: '', size: 0 })).name).toBe('passwd')
    }
  })

  it.each([
    ['no header', Uint8Array.of(0)],
    ['an oversized header', new Uint8Array(5_000).fill(255)],
    ['a header that is not valid CBOR', Uint8Array.of(0, 2, 255, 255)],
    ['a file without a size', header('room', 'files', { name: 'a', type: '' })],
    ['a negative file size', header('room', 'files', { name: 'a', type: '', size: -1 })],
    ['a room name that is not a string', header(1, 'files')],
  ])(
    'is refused if its stream has %s, although the link acknowledges all bytes',
    async (_, bytes) => {
      const pair = new Pair()
      const sending = outcomeOf(streamOf(bytes).pipeTo(pair.ada.open('channel').writable))
      await pass(100)
      expect([sending.is, pair.incoming, pair.bob.size]).toEqual(['declined', [], 0])
    },
  )
})

describe('a failure on our own side', () => {
  it('resets a stream to which something other than bytes was written', async () => {
    const [ours, theirs] = await new Pair().opened()
    const reading = drain(theirs.readable)

    await expect(ours.writable.getWriter().write('text' as never)).rejects.toThrow(TypeError)
    await pass(100)
    expect(reading.is).toBe('reset')
  })

  it('cancels a file whose bytes cannot be collected', async () => {
    const error = new RangeError('out of memory')
    vi.spyOn(PartialFile.prototype, 'append').mockRejectedValue(error)
    const pair = new Pair()
    const sending = pair.send(1_000_000)

    const receiving = outcomeOf((await pair.offer()).accept())
    await pass(100)
    expect([sending.is, receiving.is]).toEqual(['reset', error])
  })

  it('ends a download only once, although its pending read fails too', async () => {
    const [, stream] = await new Pair().opened()
    const onEnd = vi.fn()
    const beginning = { contents: new Blob([]), truncate() {} }
    const download = new Download(stream, { size: 10, beginning, options: {}, onEnd })
    download.start()
    const readable = download.readable()
    await pass(100)

    await readable.cancel()
    await pass(100)
    expect(onEnd.mock.calls).toEqual([['failed']])
  })
})
