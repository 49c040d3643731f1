// The unmodified PeerJS client in Chromium, against a real edge.

import type { Peer } from 'peerjs'
import type { Page } from 'playwright-core'
import { expect, it, onTestFinished } from 'vitest'
import { TestBrowser } from '../support/browser.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { pageScript } from '../support/page-script.ts'

declare const library: { Peer: typeof Peer }
declare const peer: Peer

/** Starts a peer that echoes data and answers calls. Resolves to its id. */
async function start(page: Page, port: number): Promise<string> {
  await page.addScriptTag({ content: await pageScript('library', "export { Peer } from 'peerjs'") })
  return page.evaluate(async (port) => {
    const stream = await navigator.mediaDevices.getUserMedia({ audio: true })
    const own = new library.Peer({
      host: '127.0.0.1',
      port,
      path: '/compat/peerjs',
      config: { iceServers: [] },
    })
    Object.assign(globalThis, { peer: own })
    own.on('connection', (connection) => connection.on('data', (data) => connection.send(data)))
    own.on('call', (call) => call.answer(stream))
    return new Promise<string>((resolve, reject) => own.on('open', resolve).on('error', reject))
  }, port)
}

function echo(id: string): Promise<unknown> {
  const connection = peer.connect(id)
  connection.on('open', () => connection.send('hello'))
  return new Promise((resolve) => connection.on('data', resolve))
}

async function call(id: string): Promise<number> {
  const media = peer.call(id, await navigator.mediaDevices.getUserMedia({ audio: true }))
  return new Promise((resolve) => media.on('stream', (stream) => resolve(stream.getAudioTracks().length)))
}

it('PeerJS clients: exchange data, make a call, and connect again after the edge is killed', async () => {
  const [edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  onTestFinished(() => browser.close().finally(() => edge.stop()))
  const [alice, bob] = await Promise.all([browser.page(), browser.page()])
  const [aliceId, bobId] = [await start(alice, edge.port), await start(bob, edge.port)]
  expect(await alice.evaluate(echo, bobId)).toBe('hello')
  expect(await alice.evaluate(call, bobId)).toBe(1)

  await edge.kill()
  await edge.up()
  for (const page of [alice, bob]) {
    await page.waitForFunction(() => peer.disconnected)
    await page.evaluate(() => peer.reconnect())
    await page.waitForFunction(() => peer.open)
  }
  expect(await bob.evaluate(echo, aliceId)).toBe('hello')
})
