// Tests many large messages between two pages. They must arrive intact, use bounded memory, and be
// throttled to the speed of the listener.

import type { Page } from 'playwright-core'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { LINK_WINDOW_BYTES } from '../../../protocol/core/link/limits.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, openPair, type PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const MIB = 2 ** 20

let edge: LocalEdge
let browser: TestBrowser
let alice: PageClient
let bob: PageClient

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  ;[alice, bob] = await openPair(browser, edge.url)
  await areLinked(alice, bob, 'direct')
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

/**
 * Returns a function that measures the page's heap plus its array buffers, which are stored outside
 * the heap.
 */
async function memoryOf(page: Page): Promise<() => Promise<number>> {
  const session = await page.context().newCDPSession(page)
  return async () => {
    await session.send('HeapProfiler.collectGarbage')
    const usage = (await session.send('Runtime.getHeapUsage')) as {
      usedSize: number
      backingStorageSize?: number
    }

    return usage.usedSize + (usage.backingStorageSize ?? 0)
  }
}

describe('two pages', () => {
  it('transfer 50 MB intact over a data channel, with limited memory', async () => {
    const memories = await Promise.all([memoryOf(alice.page), memoryOf(bob.page)])
    const before = await Promise.all(memories.map((memory) => memory()))
    let most = 0
    let moving = true
    const watching = (async () => {
      while (moving) {
        for (const [i, memory] of memories.entries()) {
          most = Math.max(most, (await memory()) - (before[i] ?? 0))
        }

        // Each measurement triggers garbage collection, which takes as long as the transfer itself.
        await alice.page.waitForTimeout(250)
      }
    })()

    await bob.page.evaluate(() => {
      const sums = { bytes: 0, sum: 0, direct: 0 }
      Object.assign(globalThis, { sums })
      tab.room.channel<Uint8Array>('transfer').on('message', (bytes, { via }) => {
        sums.bytes += bytes.length

        for (const byte of bytes) {
          sums.sum = (Math.imul(sums.sum, 31) + byte) | 0
        }

        if (via === 'direct') {
          sums.direct += bytes.length
        }
      })
    })

    const sum = await alice.page.evaluate(async (to) => {
      const chunk = 256 * 1024
      const chunks = (50 * 2 ** 20) / chunk
      let sum = 0
      let next = 0
      const worker = async () => {
        while (next < chunks) {
          const n = next++
          const bytes = new Uint8Array(chunk)

          for (let i = 0; i < chunk; i++) {
            bytes[i] = (n * 31 + i * 7 + (i >> 8)) & 255
          }

          for (const byte of bytes) {
            sum = (Math.imul(sum, 31) + byte) | 0
          }

          await tab.room.channel('transfer').send(bytes, { to })
        }
      }

      await Promise.all(Array.from({ length: 8 }, worker))
      return sum
    }, bob.id)

    moving = false
    await watching
    const got = await bob.page.evaluate(() => {
      const { sums } = globalThis as unknown as {
        sums: { bytes: number; sum: number; direct: number }
      }
      return sums
    })

    expect(got).toMatchObject({ bytes: 50 * MIB, sum })

    // On a busy machine, the direct path sometimes goes silent briefly and the relay takes over.
    expect(got.direct).toBeGreaterThan(25 * MIB)

    // The limit allows for eight messages of 256 KiB, the window, and the browser's buffers.
    expect(most).toBeLessThan(32 * MIB)
  })

  it('transfer data only as fast as the listener consumes it', async () => {
    const page = bob.page
    await page.evaluate(() => {
      const slow = { reading: 0, release: () => {} }
      const released = new Promise<void>((resolve) => {
        slow.release = resolve
      })
      Object.assign(globalThis, { slow })
      tab.room.channel('slow').on('message', () => {
        slow.reading++
        return released
      })
    })

    const total = 200
    const sent = alice.page.evaluate(
      async ([to, total]) => {
        const sends = Array.from({ length: total }, () =>
          tab.room.channel('slow').send(new Uint8Array(64 * 1024), { to }),
        )
        return (await Promise.all(sends)).length
      },
      [bob.id, total] as const,
    )

    const reading = () =>
      page.evaluate(() => (globalThis as unknown as { slow: { reading: number } }).slow.reading)

    // Number of messages that fit into the window.
    const most = LINK_WINDOW_BYTES / (64 * 1024)
    await expect.poll(reading).toBeGreaterThanOrEqual(most - 1)
    const [link] = (await alice.report()).links
    expect(link?.unacknowledgedBytes).toBeLessThan(2 * LINK_WINDOW_BYTES)
    expect(await reading()).toBeLessThan(most + 4)
    expect((await alice.report()).links[0]?.waitingMessages).toBeGreaterThan(total / 2)
    await page.evaluate(() =>
      (globalThis as unknown as { slow: { release: () => void } }).slow.release(),
    )
    expect(await sent).toBe(total)
    expect(await reading()).toBe(total)
  })
})
