// Measures vector averaging and distributed tasks across eight pages of one Chromium. The baseline
// is a ring all-reduce over data channels, with no additional encryption, group formation or fault
// tolerance. Larger groups run in the simulator.

import type { Page } from 'playwright-core'
import { allDirect, allMet, openComputeIn } from '../test/features/compute/pages.ts'
import { roundMs } from '../test/features/compute/scenarios.ts'
import { TestBrowser } from '../test/support/pages/browser.ts'
import { LocalEdge } from '../test/support/servers/local-edge.ts'
import { type Benchmark, type Row, row } from './benchmark.ts'
import { stopObservingNetwork } from './browser.ts'

const PAGES = 8
const LENGTH = 1_000_000
const COMPRESSIONS = [false, 'int8', 'top'] as const

declare global {
  var bareRing: Record<'next' | 'previous', { pc: RTCPeerConnection; channel: RTCDataChannel }>
  /** Number of bytes that the page has sent on data channels. */
  var channelBytes: number
  var vector: Float32Array<ArrayBuffer>
  var bareAverage: () => Promise<void>
}

/** Runs in each page to set up the baseline ring and to count the bytes sent. */
function prepare([index, count, length]: readonly [number, number, number]): void {
  const end = () => {
    const pc = new RTCPeerConnection()
    const channel = pc.createDataChannel('ring', { negotiated: true, id: 0 })
    return { pc, channel: Object.assign(channel, { binaryType: 'arraybuffer' }) }
  }

  globalThis.bareRing = { next: end(), previous: end() }
  globalThis.channelBytes = 0

  const { send } = RTCDataChannel.prototype
  RTCDataChannel.prototype.send = function (data: unknown) {
    globalThis.channelBytes += (data as Uint8Array).byteLength
    send.call(this, data as never)
  }

  const size = length / count
  const inbox: Float32Array[] = []
  let arrival = Promise.withResolvers<void>()
  bareRing.previous.channel.onmessage = ({ data }) => {
    inbox.push(new Float32Array(data))
    arrival.resolve()
    arrival = Promise.withResolvers()
  }

  globalThis.bareAverage = async () => {
    const mean = new Float32Array(length)
    for (let i = 0; i < length; i++) {
      mean[i] = vector[i]! / count
    }

    const segment = (step: number) =>
      mean.subarray(((index - step + 2 * count) % count) * size).subarray(0, size)

    for (let step = 0; step < 2 * (count - 1); step++) {
      for (let at = 0; at < size; at += 16_000) {
        bareRing.next.channel.send(segment(step).subarray(at, at + 16_000))
      }

      const target = segment(step + 1)
      for (let at = 0; at < size;) {
        if (inbox.length === 0) {
          await arrival.promise
        }

        const values = inbox.shift()!
        if (step >= count - 1) {
          target.set(values, at)
        } else {
          for (let i = 0; i < values.length; i++) {
            target[at + i]! += values[i]!
          }
        }

        at += values.length
      }
    }
  }
}

async function describe([side, remote]: readonly ['next' | 'previous', string?]): Promise<string> {
  const { pc } = bareRing[side]
  if (remote !== undefined) {
    await pc.setRemoteDescription(JSON.parse(remote))
  }

  if (pc.localDescription === null) {
    await pc.setLocalDescription()
  }

  while (!pc.localDescription?.sdp.includes('a=candidate')) {
    await new Promise((resolve) => setTimeout(resolve, 20))
  }

  return JSON.stringify(pc.localDescription)
}

async function connectRing(pages: readonly Page[]): Promise<void> {
  for (const [i, page] of pages.entries()) {
    await page.evaluate(prepare, [i, PAGES, LENGTH] as const)
  }

  for (const [i, page] of pages.entries()) {
    const offer = await page.evaluate(describe, ['next'] as const)
    const answer = await pages[(i + 1) % PAGES]!.evaluate(describe, ['previous', offer] as const)
    await page.evaluate(describe, ['next', answer] as const)
    await page.waitForFunction(() => bareRing.next.channel.readyState === 'open')
  }
}

/**
 * Returns how long it takes until all pages have the averaged vector, and the mean number of
 * megabytes sent per page.
 */
async function average(pages: readonly Page[], compress: 'bare' | 'int8' | 'top' | false) {
  const inAll = <Result>(work: (how: typeof compress) => Result) =>
    Promise.all(pages.map((page) => page.evaluate(work, compress)))
  await inAll(() => {
    globalThis.vector ??= new Float32Array(1_000_000)

    for (let i = 0; i < vector.length; i++) {
      vector[i] = Math.random() - 0.5
    }

    globalThis.channelBytes = 0
  })

  const startedMs = performance.now()
  await inAll(
    async (compress) =>
      void (await (compress === 'bare'
        ? bareAverage()
        : computing.compute.average(vector, { compress }))),
  )

  const ms = performance.now() - startedMs
  const sizes = await inAll(
    (compress) => compress === 'bare' || computing.rounds.at(-1)?.peers === 8,
  )
  if (sizes.includes(false)) {
    throw new Error('the pages did not form one group')
  }

  const bytes = await inAll(() => channelBytes)
  return { ms, megabytes: bytes.reduce((sum, each) => sum + each) / PAGES / 1e6 }
}

async function averages(pages: readonly Page[], rounds: number): Promise<Row[]> {
  const variants = ['bare', ...COMPRESSIONS] as const
  const results = new Map(
    variants.map((variant) => [variant, [] as Awaited<ReturnType<typeof average>>[]]),
  )

  // The first round opens the streams, and establishes the reference vector that `top` compression
  // needs.
  for (let round = 0; round <= rounds; round++) {
    for (const variant of variants) {
      results.get(variant)!.push(await average(pages, variant))
    }
  }

  const samples = (variant: (typeof variants)[number], metric: 'ms' | 'megabytes') => ({
    ours: results
      .get(variant)!
      .slice(1)
      .map((result) => result[metric]),
    bare: results
      .get('bare')!
      .slice(1)
      .map((result) => result[metric]),
  })

  return COMPRESSIONS.flatMap((compress) => [
    row(`compute/average/${compress || 'exact'}`, 'ms', samples(compress, 'ms')),
    row(
      `compute/average/${compress || 'exact'}/bytes`,
      'MB a peer',
      samples(compress, 'megabytes'),
    ),
  ])
}

async function tasks([page]: readonly Page[]): Promise<Row> {
  const map = (count: number) =>
    page!.evaluate(async (count) => {
      const startedMs = performance.now()
      await computing.compute.map(Array(count).fill([1, 50]), 'square', { copies: 1 })
      return performance.now() - startedMs
    }, count)

  await map(4 * PAGES) // Starts the workers.
  return row('compute/map', 'ms', { ours: [await map(1_000)], bare: [(1_000 * 50) / PAGES] })
}

const inPages: Benchmark = {
  name: 'compute/pages',
  async run({ rounds }) {
    const [edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
    try {
      const pages: Page[] = []
      for (let i = 0; i < PAGES; i++) {
        pages.push(await browser.page())
      }

      for (const page of pages) {
        await stopObservingNetwork(page)
        await openComputeIn(page, { edge: edge.url, room: 'bench' })
      }

      await allMet(pages)
      await allDirect(pages)
      await connectRing(pages)

      return [await tasks(pages), ...(await averages(pages, rounds))]
    } finally {
      await browser.close()
      await edge.stop()
    }
  },
}

const simulated: Benchmark = {
  name: 'compute/simulated',
  async run({ rounds }) {
    const seeds = Array.from({ length: rounds }, (_, seed) => seed)
    return (['int8', false] as const).flatMap((compress) => {
      const name = `compute/simulated/${compress || 'exact'}`
      const bare = seeds.map((seed) => roundMs(8, compress, LENGTH / 4, seed))

      // Each seed kills the peer at a different point in the round.
      const lost = seeds.map((seed) =>
        roundMs(8, compress, LENGTH / 4, seed, (bare[seed]! * (seed + 0.5)) / rounds),
      )
      const large = seeds.map((seed) => roundMs(64, compress, LENGTH / 4, seed))

      return [
        row(`${name}/lost-peer`, 'ms', { ours: lost, bare }),
        row(`${name}/64-peers`, 'ms', { ours: large, bare }),
      ]
    })
  },
}

export const compute = [inPages, simulated]
