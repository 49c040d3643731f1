// Tests the block server's per-peer and total stream limits, its eviction of idle streams, and its
// handling of bad frames.

import { describe, expect, it } from 'vitest'
import {
  BLOCK_STREAMS_MAX,
  BlockServer,
  STREAMS_PER_PEER_MAX,
} from '../../../client/dht/content/content-provider.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import {
  type BlockAnswer,
  createAnswerReader,
  encodeWant,
} from '../../../protocol/dht/block-exchange/frames.ts'
import { SHA2_256 } from '../../../protocol/dht/types.ts'

const digest = (n: number) => new Uint8Array(32).fill(n)
const want = (n: number) => encodeWant({ code: SHA2_256, digest: digest(n) })

function pair(peer: string) {
  const [there, back] = [
    new TransformStream<Uint8Array<ArrayBuffer>, Uint8Array<ArrayBuffer>>(undefined, {
      highWaterMark: 100,
    }),
    new TransformStream<Uint8Array, Uint8Array>(),
  ]

  const end = { resets: 0, writer: there.writable.getWriter(), reader: back.readable.getReader() }
  const stream: Parameters<BlockServer['accept']>[0] = {
    peer: peer as PeerId,
    label: 'waypost/blocks',
    share: 'bulk',
    timeoutMs: 30_000,
    readable: there.readable,
    writable: back.writable,
    reset: () => {
      end.resets++
      // A reset fails both directions of a stream.
      end.writer.abort('reset').catch(() => {})
    },
  }

  return { stream, end }
}

function serving(find: (first: number) => Promise<Uint8Array | undefined>) {
  const drops: string[] = []
  const all = new BlockServer(
    ({ digest: [first] }) => find(first as number),
    (reason) => drops.push(reason),
  )

  return { drops, all }
}

type End = ReturnType<typeof pair>['end']

async function answers({ reader }: End, count: number): Promise<readonly BlockAnswer[]> {
  const [frames, from] = [[] as BlockAnswer[], createAnswerReader()]
  while (frames.length < count) {
    const { value } = await reader.read()
    const read = from(value as Uint8Array)
    if (typeof read === 'string') {
      throw new Error(read)
    }

    frames.push(...read)
  }

  return frames
}

describe('block server', () => {
  it('answers in request order, including for missing blocks', async () => {
    const { drops, all } = serving(async (n) => (n === 2 ? undefined : new Uint8Array(n)))
    const { stream, end } = pair('a')
    all.accept(stream)

    for (const n of [1, 2, 3]) {
      void end.writer.write(want(n))
    }

    expect(await answers(end, 3)).toEqual([
      { kind: 'block', bytes: new Uint8Array(1) },
      { kind: 'missing' },
      { kind: 'block', bytes: new Uint8Array(3) },
    ])

    await end.writer.close()
    expect((await end.reader.read()).done).toBe(true)
    expect(drops).toEqual([])
  })

  it('resets a stream that sends an undecodable request', async () => {
    const { drops, all } = serving(async () => undefined)
    const { stream, end } = pair('a')
    all.accept(stream)
    void end.writer.write(Uint8Array.of(9)).catch(() => {})
    await expect.poll(() => end.resets).toBe(1)
    expect(drops).toEqual(['malformed'])
  })

  it(`serves at most ${STREAMS_PER_PEER_MAX} streams per peer`, () => {
    const { drops, all } = serving(async () => undefined)
    const ends = Array.from({ length: STREAMS_PER_PEER_MAX + 1 }, () => pair('a'))
    for (const { stream } of ends) {
      all.accept(stream)
    }

    expect(ends.map(({ end }) => end.resets)).toEqual([...Array(STREAMS_PER_PEER_MAX).fill(0), 1])
    expect(drops).toEqual(['rate-limited'])
  })

  it('resets the longest-idle stream when there are too many, but never one that is waiting for a block', async () => {
    // The first two streams are waiting for a block, the third has received its answer, and the
    // fourth never sent a request.
    const { drops, all } = serving((n) =>
      n === 1 ? new Promise(() => {}) : Promise.resolve(undefined),
    )
    const ends = Array.from({ length: BLOCK_STREAMS_MAX }, (_, i) => pair(`peer ${i}`))
    for (const { stream } of ends) {
      all.accept(stream)
    }

    for (const at of [0, 1]) {
      await ends[at]?.end.writer.write(want(1))
    }

    const third = ends[2]?.end as End
    void third.writer.write(want(2))
    await answers(third, 1)
    all.accept(pair('another').stream)
    await expect.poll(() => ends.findIndex(({ end }) => end.resets > 0)).toBe(3)
    expect(ends.filter(({ end }) => end.resets > 0)).toHaveLength(1)
    expect(drops).toEqual([])
  })
})
