// Tests one long stream between two pages. During the transfer, the direct path breaks five times
// and the edge restarts once.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, openPair, type PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const BYTES = 21_000_000
const CUTS = 5
/** Number of path failures after which the edge is killed and restarted. */
const RESTART_AFTER_CUT = 3

interface Progress {
  bytes: number
  wrongAt: number | undefined
  ended: boolean
}
declare global {
  var progress: Progress
  var speech: { mayEnd: boolean; written: number; ended: Promise<void> }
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

function listen(peer: PageClient): Promise<void> {
  return peer.page.evaluate(() => {
    globalThis.progress = { bytes: 0, wrongAt: undefined, ended: false }
    tab.room.channel('long').on('stream', async (stream) => {
      for await (const chunk of stream.readable as unknown as AsyncIterable<Uint8Array>) {
        for (let i = 0; i < chunk.length; i++) {
          if (chunk[i] !== Math.imul(progress.bytes + i, 0x9e3779b1) >>> 24) {
            progress.wrongAt ??= progress.bytes + i
          }
        }

        progress.bytes += chunk.length
      }

      progress.ended = true
    })
  })
}

/** Writes at least `BYTES` bytes, and keeps writing until `mayEnd` is set. */
function speak(peer: PageClient, to: PageClient): Promise<void> {
  return peer.page.evaluate(
    async ([to, bytes]) => {
      const stream = await tab.room.channel('long').open({ to })
      const writer = stream.writable.getWriter()
      const speech = { mayEnd: false, written: 0, ended: Promise.resolve() }
      const write = async () => {
        while (speech.written < bytes || !speech.mayEnd) {
          const chunk = new Uint8Array(65_536)
          for (let i = 0; i < chunk.length; i++) {
            chunk[i] = Math.imul(speech.written + i, 0x9e3779b1) >>> 24
          }

          await writer.write(chunk)
          speech.written += chunk.length
        }

        await writer.close()
      }

      speech.ended = write()
      Object.assign(globalThis, { speech })
    },
    [to.id, BYTES] as const,
  )
}

/** Ends the stream. Resolves with its length when the peer has received everything. */
function endsSpeaking(peer: PageClient): Promise<number> {
  return peer.page.evaluate(async () => {
    speech.mayEnd = true
    await speech.ended
    return speech.written
  })
}

/** Silently drops everything that the page sends on data channels, or stops dropping it. */
function cut(peer: PageClient, isCut: boolean): Promise<void> {
  return peer.page.evaluate((isCut) => {
    const keep = globalThis as unknown as { realSend?: RTCDataChannel['send'] }
    keep.realSend ??= RTCDataChannel.prototype.send
    RTCDataChannel.prototype.send = isCut ? () => {} : keep.realSend
  }, isCut)
}

it('a stream of 21 MB arrives intact while the direct path breaks five times and the edge restarts', async () => {
  const [alice, bob] = await openPair(browser, edge.url)
  await areLinked(alice, bob, 'direct')
  await listen(bob)
  await speak(alice, bob)
  const arrived = async (bytes: number) => {
    try {
      await bob.page.waitForFunction((bytes) => progress.bytes >= bytes, bytes, { timeout: 45_000 })
    } catch (cause) {
      const reports = await Promise.all([alice, bob].map((peer) => peer.report()))
      throw new Error(`the stream has stopped: ${JSON.stringify(reports)}`, { cause })
    }
  }

  for (let done = 1; done <= CUTS; done++) {
    await arrived((BYTES * done) / (CUTS + 2))
    await Promise.all([cut(alice, true), cut(bob, true)])
    await alice.reaches(bob, 'relay', 10_000)
    const { bytes } = await bob.page.evaluate(() => progress)
    await arrived(bytes + 1_000_000) // these bytes arrive over the relay
    await Promise.all([cut(alice, false), cut(bob, false)])
    await alice.reaches(bob, 'direct', 40_000)

    if (done !== RESTART_AFTER_CUT) {
      continue
    }

    await edge.kill()
    await edge.up()
    await Promise.all([alice, bob].map((peer) => peer.isIn('online')))
  }

  const written = await endsSpeaking(alice)
  expect(written).toBeGreaterThanOrEqual(BYTES)
  await bob.page.waitForFunction(() => progress.ended)
  expect(await bob.page.evaluate(() => progress)).toEqual({
    bytes: written,
    wrongAt: undefined,
    ended: true,
  })
}, 400_000)
