// Tests streams between browser pages, both over a direct path and through the relay.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { ByteStream } from '../../../client/index.ts'
import { DEPARTED_GRACE_MS } from '../../../protocol/core/link/limits.ts'
import { STREAM_PENDING_BYTES_MAX } from '../../../protocol/core/streams/limits.ts'
import { STREAM_WINDOW_BYTES_MIN } from '../../../protocol/core/streams/stream.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, openPair, type PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

declare global {
  /** This page’s end of the most recently opened stream. */
  var stream: ByteStream | undefined
  var written: number
}

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

const WAYS = [{ via: 'direct' }, { via: 'relay' }] as const
const optionsOf = (via: string) => ({ room: `streams ${via}`, relayOnly: via === 'relay' })

/** Opens a stream, and stores each page's end of it in that page's global `stream`. */
async function openStream(from: PageClient, to: PageClient): Promise<void> {
  await to.page.evaluate(() => {
    globalThis.stream = undefined
    const stop = tab.room.channel('test').on('stream', (stream) => {
      globalThis.stream = stream
      stop()
    })
  })

  await from.page.evaluate(async (to) => {
    globalThis.stream = await tab.room.channel('test').open({ to })
  }, to.id)
  await to.page.waitForFunction(() => globalThis.stream !== undefined)
}

/** Resolves with the code of the error that ends the page's stream. */
const readError = ({ page }: PageClient) =>
  page.evaluate(() =>
    stream!.readable
      .getReader()
      .read()
      .then(
        () => 'none',
        (error: { code: string }) => error.code,
      ),
  )

describe.each(WAYS)('a stream over the $via path', ({ via }) => {
  let alice: PageClient
  let bob: PageClient
  beforeAll(async () => {
    ;[alice, bob] = await openPair(browser, edge.url, optionsOf(via))
    await areLinked(alice, bob, via)
    await bob.page.evaluate(() => {
      tab.room
        .channel('echo')
        .on('stream', ({ readable, writable }) => void readable.pipeTo(writable))
    })
  })

  afterAll(() => Promise.all([alice?.page.close(), bob?.page.close()]))

  /** Sends each text to Bob on its own stream, and returns the answers. */
  const echoes = (texts: readonly string[]) =>
    alice.page.evaluate(
      ([to, texts]) =>
        Promise.all(
          texts.map(async (text) => {
            const { readable, writable } = await tab.room.channel('echo').open({ to })
            void new Blob([text]).stream().pipeTo(writable)
            return new Response(readable).text()
          }),
        ),
      [bob.id, texts] as const,
    )

  it('is throttled to the speed of its reader, and delays no other stream', async () => {
    await openStream(alice, bob)
    const writing = alice.page.evaluate(async () => {
      globalThis.written = 0
      const writer = stream!.writable.getWriter()

      for (let i = 0; i < 400; i++) {
        await writer.write(new Uint8Array(10_000))
        globalThis.written += 10_000
      }

      await writer.close()
    })

    for (let i = 0; i < 5; i++) {
      expect(await echoes([`meanwhile ${i}`])).toEqual([`meanwhile ${i}`])
    }

    // The writer can have written at most the first window plus the send buffer.
    const most = STREAM_WINDOW_BYTES_MIN + STREAM_PENDING_BYTES_MAX + 10_000
    expect(await alice.page.evaluate(() => globalThis.written)).toBeLessThan(most)
    const read = await bob.page.evaluate(
      async () => (await new Response(stream!.readable).arrayBuffer()).byteLength,
    )
    expect(read).toBe(4_000_000)
    await writing
  })

  it('can be reset from both sides', async () => {
    for (const [first, second] of [
      [alice, bob],
      [bob, alice],
    ] as const) {
      await openStream(alice, bob)
      const errors = second.page.evaluate(() =>
        Promise.all(
          [stream!.readable.getReader().read(), stream!.writable.getWriter().closed].map((ending) =>
            (ending as Promise<unknown>).then(
              () => 'none',
              ({ code, cause }: { code: string; cause: number }) => [code, cause],
            ),
          ),
        ),
      )

      await first.page.evaluate(() => stream!.reset(17))
      expect(await errors).toEqual([
        ['reset', 17],
        ['reset', 17],
      ])
    }
  })

  it('can be half-closed by either side', async () => {
    for (const [first, second] of [
      [alice, bob],
      [bob, alice],
    ] as const) {
      await openStream(alice, bob)
      await first.page.evaluate(() => stream!.writable.close())
      const received = await second.page.evaluate(async () => {
        const text = await new Response(stream!.readable).text()
        await new Blob(['the answer']).stream().pipeTo(stream!.writable)
        return text
      })

      expect(received).toBe('')
      expect(await first.page.evaluate(() => new Response(stream!.readable).text())).toBe(
        'the answer',
      )
    }
  })

  it('works alongside a thousand other streams', async () => {
    // earlier tests left some streams half-open
    const before = (await alice.report()).links[0]?.streams
    const texts = Array.from({ length: 1_000 }, (_, i) => `hello ${i}`)
    expect(await echoes(texts)).toEqual(texts)

    for (const peer of [alice, bob]) {
      await expect.poll(async () => (await peer.report()).links[0]?.streams).toBe(before)
      expect((await peer.report()).drops['over-window']).toBeUndefined()
    }
  })
})

it('ends with an error as soon as a directly connected peer closes', async () => {
  const [alice, bob] = await openPair(browser, edge.url)
  await areLinked(alice, bob, 'direct')
  await openStream(alice, bob)
  const error = readError(alice)
  const beganAtMs = performance.now()
  await bob.leaves()
  expect(await error).toBe('peer-unreachable')
  expect(performance.now() - beganAtMs).toBeLessThan(DEPARTED_GRACE_MS / 2)
})

it('a stream ends with an error when the peer’s page crashes', async () => {
  // Tests both paths at once, because the client waits some time for a lost peer to return.
  const ends = await Promise.all(
    WAYS.map(async ({ via }) => {
      const [alice, bob] = await openPair(browser, edge.url, {
        ...optionsOf(via),
        room: `lost ${via}`,
      })
      await areLinked(alice, bob, via)
      await openStream(alice, bob)
      const error = readError(alice)
      await bob.dies()

      return [await error, (await alice.report()).links]
    }),
  )

  expect(ends).toEqual(WAYS.map(() => ['peer-unreachable', []]))
})
