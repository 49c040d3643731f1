// Tests Node peers and real Chromium pages in the same room.

import { createHash, randomBytes } from 'node:crypto'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { newRoom } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { PageClient } from '../../support/pages/page-client.ts'
import { pageScript } from '../../support/pages/page-script.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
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

it('exchanges large files with Chromium, and declines its extra connections', async () => {
  const digestOf = (bytes: Uint8Array) => createHash('sha256').update(bytes).digest().join()
  const [node, page, name] = [await openNode(edge.url), await browser.page(), newRoom()]
  const room = await node.room(name).ready
  const files = room.channel('files')

  const script = await pageScript('app', `export * from './test/core/streams/file-page.ts'`)
  const pageState = () => expect.poll(() => page.evaluate('app.state()'), { timeout: 30_000 })
  await page.evaluate(`${script}; app.join('${edge.url}', '${name}')`)
  await pageState().toMatchObject({ via: 'direct' })

  const received = new Promise<File>((resolve) =>
    files.on('file', (offer) => resolve(offer.accept())),
  )
  const sentDigest = await page.evaluate('app.sendFile(128)')
  expect(digestOf(await (await received).bytes())).toBe(sentDigest)

  const bytes = randomBytes(8_000_000)
  await files.sendFile(new Blob([bytes]), { to: room.peers[0]! })
  expect(await page.evaluate('app.received()')).toBe(digestOf(bytes))
  await pageState().toMatchObject({ via: 'direct', extraConnectionsMax: 0, open: 1 })
})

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
