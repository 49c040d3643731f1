// A call can be set up before the application listens for it: while the room still waits for a slow
// member, or while the user is being asked for the camera.

import type { Page } from 'playwright-core'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { newRoom } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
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

const join = (page: Page, name: string, relayOnly: boolean) =>
  page.evaluateHandle(
    async ([url, name, relayOnly]) => {
      const waypost = await sdk.connect(url, { relayOnly })
      return { waypost, call: await sdk.openCall(waypost.room(name)).ready }
    },
    [edge.url, name, relayOnly] as const,
  )

it.each([
  { event: 'stream', state: 'connected', relayOnly: false },
  { event: 'blocked', state: 'blocked', relayOnly: true },
] as const)(
  'the event $event waits for its first listener, and is emitted only once',
  async ({ event, state, relayOnly }) => {
    const name = newRoom()
    const ada = await join(await browser.page(), name, relayOnly)
    const bob = await join(await browser.page(), name, relayOnly)

    await ada.evaluate(async ({ call }) => {
      call.share(await navigator.mediaDevices.getUserMedia({ audio: true }))
    })
    await expect
      .poll(() => bob.evaluate(({ waypost }) => waypost.status().report))
      .toMatchObject({ media: [{ state }] })

    const listenersCalled = await bob.evaluate(async ({ call }, event) => {
      const called: string[] = []
      for (const listener of ['first', 'second']) {
        call.on(event, () => void called.push(listener))
        await new Promise((resolve) => setTimeout(resolve))
      }

      return called
    }, event)
    expect(listenersCalled).toEqual(['first'])
  },
)
