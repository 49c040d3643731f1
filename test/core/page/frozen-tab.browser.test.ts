// Tells a frozen tab from a closed one, although browsers end the sockets of both with the same
// code. Playwright's pages cannot be frozen, so these tests use the browsers' own protocols.

import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { createClient } from '../../../client/index.ts'
import { newRoom } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { type Browser, launch } from '../../support/platforms/browsers.ts'
import { needs } from '../../support/requirements.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let site: TestBrowser

beforeAll(async () => {
  ;[edge, site] = await Promise.all([LocalEdge.start(), TestBrowser.launch({ asPublished: true })])
})
afterAll(async () => {
  await site?.close()
  await edge?.stop()
})

/** Opens a tab whose client shares a room with one in this process. */
async function meet(browser: Browser, place: 'page' | 'worker' = 'page') {
  const waypost = createClient({ edge: edge.url })
  onTestFinished(() => waypost.close())

  const room = await waypost.room(newRoom()).ready
  const events: string[] = []
  room.on('join', () => events.push('join'))
  room.on('leave', () => events.push('leave'))

  const script = `import('${site.url}waypost.js').then(({ createClient }) => {
    const room = createClient({ edge: '${edge.url}' }).room('${room.name}')
    globalThis.heard = []
    room.channel('chat').on('message', (message) => void heard.push(message))
    room.on('missed', () => heard.push('missed'))
  })`
  const scriptUrl = `URL.createObjectURL(new Blob([${JSON.stringify(script)}]))`

  const tab = await browser.open(site.url)
  await tab.evaluate(place === 'page' ? script : `globalThis.worker = new Worker(${scriptUrl})`)
  await expect.poll(() => events).toEqual(['join'])

  return { room, events, tab }
}

it('a frozen tab keeps its place, and then gets what was sent meanwhile', async () => {
  await using browser = await launch('Chromium')
  const { room, events, tab } = await meet(browser)

  const resume = await tab.freeze()
  await expect.poll(() => room.peers[0]?.state).not.toBe('connected')
  expect(events).toEqual(['join'])

  const messages = [1, 2, 3, 4, 5]
  await Promise.all(messages.map((message) => room.channel('chat').send(message)))
  await resume()

  await expect.poll(() => tab.evaluate('heard')).toEqual(messages)
  expect(events).toEqual(['join'])
})

// A poll gives up before the grace period of 30 seconds is over.
describe.each(['Chromium', 'Firefox'] as const)('in %s', (name) => {
  it('a tab that closes or navigates leaves at once, also from a worker', needs(name), async () => {
    await using browser = await launch(name)

    for (const place of ['page', 'worker'] as const) {
      const { events, tab } = await meet(browser, place)
      await tab.close()
      await expect.poll(() => events, { message: place }).toEqual(['join', 'leave'])
    }

    const { events, tab } = await meet(browser)
    await tab.goto(`${site.url}?next`)
    await expect.poll(() => events).toEqual(['join', 'leave'])
  })
})
