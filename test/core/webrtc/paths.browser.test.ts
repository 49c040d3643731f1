// Tests paths that fail while messages are being sent. No message is lost or delivered twice, and
// the direct path opens again.

import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { goesOffline, TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, openPair, type PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

async function openDirectPair(): Promise<[PageClient, PageClient]> {
  const [alice, bob] = await openPair(browser, edge.url)
  await areLinked(alice, bob, 'direct')
  return [alice, bob]
}

/** Silently drops everything that the page sends on data channels, or stops dropping it. */
function muteDirectPath(peer: PageClient, muted: boolean): Promise<void> {
  return peer.page.evaluate((muted) => {
    const keep = globalThis as unknown as { realSend?: RTCDataChannel['send'] }
    keep.realSend ??= RTCDataChannel.prototype.send
    RTCDataChannel.prototype.send = muted ? () => {} : keep.realSend
  }, muted)
}

/**
 * Makes Alice send numbers to Bob. The returned function stops her, and resolves with the count
 * once Bob has received them all.
 */
function startCounting(alice: PageClient, bob: PageClient): Promise<() => Promise<number>> {
  return alice.page
    .evaluate((to) => {
      const counting = { on: true, sends: [] as Promise<unknown>[], n: 0 }
      Object.assign(globalThis, { counting })
      const next = () => {
        if (!counting.on) {
          return
        }

        counting.sends.push(tab.room.channel('chat').send(counting.n++, { to }))
        setTimeout(next, 20)
      }

      next()
    }, bob.id)
    .then(
      () => () =>
        alice.page.evaluate(async () => {
          const { counting } = globalThis as unknown as {
            counting: { on: boolean; sends: Promise<unknown>[]; n: number }
          }
          counting.on = false
          await Promise.all(counting.sends)

          return counting.n
        }),
    )
}

async function expectCounted(bob: PageClient, stop: () => Promise<number>): Promise<void> {
  await bob.receives(20)
  const count = await stop()
  expect(await bob.messages()).toEqual(Array.from({ length: count }, (_, n) => n))
}

describe('a direct path', () => {
  it('is replaced by the relay while it is silent, and used again when it works', async () => {
    const [alice, bob] = await openDirectPair()
    const stop = await startCounting(alice, bob)
    await bob.receives(10)
    await Promise.all([muteDirectPath(alice, true), muteDirectPath(bob, true)])
    await alice.reaches(bob, 'relay', 10_000)
    const heard = (await bob.received()).length
    await bob.receives(heard + 10)
    await Promise.all([muteDirectPath(alice, false), muteDirectPath(bob, false)])
    await alice.reaches(bob, 'direct', 20_000)
    await expectCounted(bob, stop)
  })

  it('is replaced by the faster relay while it is slow, and used again when it is fast', async () => {
    const [alice, bob] = await openDirectPair()
    const stop = await startCounting(alice, bob)

    // This test uses no datagrams or streams, so a single delay queue is enough to preserve the
    // order.
    await bob.page.evaluate(() => {
      const { send } = RTCDataChannel.prototype
      const line = { delayMs: 250, last: Promise.resolve() }
      Object.assign(globalThis, { line })
      RTCDataChannel.prototype.send = function (this: RTCDataChannel, data: unknown) {
        const due = new Promise((resolve) => setTimeout(resolve, line.delayMs))
        line.last = line.last.then(() => due).then(() => send.call(this, data as never))
      }
    })

    await expect
      .poll(() => alice.page.evaluate(() => tab.waypost.status().links), { timeout: 30_000 })
      .toMatchObject([{ via: 'relay', notDirect: 'relay-better' }])
    await bob.page.evaluate('line.delayMs = 0')
    await alice.reaches(bob, 'direct')
    await expectCounted(bob, stop)
  })

  it('is opened again after it has closed', async () => {
    const [alice, bob] = await openDirectPair()
    const stop = await startCounting(alice, bob)
    await bob.receives(10)

    // Bob's data channels close on their next send, as they do when the browser gives up on a
    // connection.
    await bob.page.evaluate(() => {
      const real = RTCDataChannel.prototype.send
      RTCDataChannel.prototype.send = function (this: RTCDataChannel) {
        this.close()
        this.addEventListener('close', () => {
          RTCDataChannel.prototype.send = real
        })
      }
    })

    await alice.reaches(bob, 'relay', 10_000)
    await alice.reaches(bob, 'direct', 20_000)
    await expectCounted(bob, stop)
  })

  it('keeps working while the edge is unreachable, and the client rejoins the room afterwards', async () => {
    const [alice, bob] = await openDirectPair()
    const before = await alice.events() // The change to the direct path has caused an `update`.
    await goesOffline(alice.page)
    await alice.isIn('offline')
    expect(await alice.sends('still here', { to: bob })).toBe('direct')
    await alice.page.context().setOffline(false)
    await alice.isIn('online')
    await alice.sees(bob)
    await alice.sends('back')
    await bob.receives('back')
    expect(await alice.events()).toEqual(before)
  })
})
