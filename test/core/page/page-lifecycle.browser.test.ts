// Tests pages that are hidden, frozen or closed, and sockets that a page closes itself.

import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { openPair, PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const PRESENCE_TIMEOUT_MS = 4_000

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start({ vars: { PRESENCE_TIMEOUT_MS } }),
    TestBrowser.launch({ webrtcBlocked: true }),
  ])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

describe('a page', () => {
  it('is shown as reconnecting while the computer sleeps, and receives the missed messages after waking', async () => {
    const laptop = await TestBrowser.launch({ webrtcBlocked: true, ownProcess: true })
    try {
      const [alice, bob] = await Promise.all([PageClient.open(browser), PageClient.open(laptop)])
      await alice.joins(edge.url, 'asleep')
      await bob.joins(edge.url, 'asleep')
      await Promise.all([alice.sees(bob), bob.sees(alice)])
      const wake = await laptop.sleep()
      const sent = alice.sends('while you slept', { to: bob })
      await expect
        .poll(() => alice.page.evaluate(() => tab.room.peers[0]?.state))
        .toBe('reconnecting')
      wake()
      await Promise.all([alice.sees(bob), bob.sees(alice)])
      expect(await sent).toBe('relay')
      expect(await bob.sends('awake', { to: alice })).toBe('relay')
      expect(await bob.messages()).toEqual(['while you slept'])
      expect(await alice.events()).toEqual([
        `join ${bob.id}`,
        `update ${bob.id}`,
        `update ${bob.id}`,
      ])
    } finally {
      await laptop.close()
    }
  })

  it.each([
    ['is closed', ({ page }: PageClient) => page.close()],
    ['navigates away', ({ page }: PageClient) => page.goto('about:blank')],
  ])('leaves its room at once when it %s', async (_, end) => {
    const [alice, bob] = await openPair(browser, edge.url)
    await end(bob)
    await expect.poll(() => alice.events()).toEqual([`join ${bob.id}`, `leave ${bob.id}`])
  })

  it('stays in its room while it is hidden, although its timers do not run', async () => {
    const [alice, bob] = await openPair(browser, edge.url)
    await bob.page.evaluate(() => {
      // Simulates the strictest throttling that a browser applies to a tab that stays hidden.
      Object.defineProperty(document, 'hidden', { value: true })
      globalThis.setTimeout = (() => 0) as unknown as typeof setTimeout
      document.dispatchEvent(new Event('visibilitychange'))
    })

    // Only the timers of a Web Worker keep the page in the room.
    const untilMs = Date.now() + 3 * PRESENCE_TIMEOUT_MS
    while (Date.now() < untilMs) {
      expect(await bob.page.evaluate(() => tab.room.state)).toBe('online')
      await alice.page.waitForTimeout(500)
    }

    expect(await alice.events()).toEqual([`join ${bob.id}`])
    expect(await bob.sends('still here', { to: alice })).toBe('relay')
  })

  it('gets a clean close event immediately after it closes a socket', async () => {
    const page = await browser.page()
    const join = {
      kind: 'join',
      version: WIRE_VERSION,
      peer: crypto.getRandomValues(new Uint8Array(32)),
      session: crypto.getRandomValues(new Uint8Array(16)),
      hello: new Uint8Array(),
      metadata: new Uint8Array(),
    } as const

    const end = await page.evaluate(
      async ([url, protocols]) => {
        const socket = new WebSocket(url, protocols)
        await new Promise((resolve) => socket.addEventListener('open', resolve))
        const ended = new Promise<CloseEvent>((resolve) =>
          socket.addEventListener('close', resolve),
        )
        const beganAtMs = performance.now()
        socket.close()
        const { code, wasClean } = await ended

        return { code, wasClean, tookMs: performance.now() - beganAtMs }
      },
      [`${edge.url.replace('http', 'ws')}/v1/rooms/plain`, await createSubprotocols(join)] as const,
    )

    expect(end).toMatchObject({ wasClean: true })
    expect([1000, 1005]).toContain(end.code)
    expect(end.tookMs).toBeLessThan(1_000)
  })
})
