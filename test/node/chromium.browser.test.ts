// Tests Node peers and real Chromium pages in the same room.

import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../support/browser.ts'
import { newRoom } from '../support/clients.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { PageClient } from '../support/page-client.ts'
import { areDirect, openNode, transportsOf } from './peers.ts'

let browser: TestBrowser
let edge: LocalEdge

beforeAll(async () => {
  ;[browser, edge] = await Promise.all([
    TestBrowser.launch(),
    LocalEdge.start({ vars: { ICE_SERVERS: '[]' } }),
  ])
})
afterEach(() => browser?.closePages())
afterAll(() => Promise.all([browser?.close(), edge?.stop()]))

it.each(['Node', 'the page'])(
  'connects Node and Chromium over WebRTC when %s joins first',
  async (first) => {
    const [node, page, name] = [await openNode(edge.url), await PageClient.open(browser), newRoom()]
    if (first === 'Node') {
      await node.room(name).ready
    }

    await page.joins(edge.url, name)
    const chat = (await node.room(name).ready).channel('chat')
    await areDirect('webrtc', node)
    await expect.poll(async () => (await chat.send('hello')).via).toBe('direct')
    await page.receives('hello')
    const onAddresses = new Promise((resolve) => chat.on('message', resolve))
    await page.sends('hello back')
    expect(await onAddresses).toBe('hello back')
    await page.leaves()
    await expect.poll(() => transportsOf(node)).toEqual([])
  },
)

it('reaches Chromium through the relay when WebRTC is off, and reports why', async () => {
  const [node, page, name] = [
    await openNode(edge.url, { webrtc: false }),
    await PageClient.open(browser),
    newRoom(),
  ]

  await page.joins(edge.url, name)
  expect(await (await node.room(name).ready).channel('chat').send('hello')).toMatchObject({
    via: 'relay',
  })
  await expect
    .poll(() => node.status().links)
    .toMatchObject([{ via: 'relay', notDirect: 'no-webrtc' }])
})
