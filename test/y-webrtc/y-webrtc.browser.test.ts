// The unmodified y-webrtc client in Chromium, with a real edge as its signaling server.

import { expect, it, onTestFinished } from 'vitest'
import { TestBrowser } from '../support/browser.ts'
import { LocalEdge } from '../support/local-edge.ts'
import { pageScript } from '../support/page-script.ts'

const APP = `
import { Doc } from 'yjs'
import { WebrtcProvider } from 'y-webrtc'
const docs = {}
export function join(url, room, name, password) {
  docs[room] = new Doc()
  docs[room].getMap().set(name, true)
  new WebrtcProvider(room, docs[room], { signaling: [url], password, peerOpts: { config: { iceServers: [] } } })
}
export const names = (room) => [...docs[room].getMap().keys()].sort().join()
`

it('y-webrtc: pages sync two rooms over one socket, the second after a kill of the edge', async () => {
  const edge = await LocalEdge.start()
  onTestFinished(() => edge.stop())
  const browser = await TestBrowser.launch()
  onTestFinished(() => browser.close())
  const content = await pageScript('app', APP)
  const [alice, bob] = [await browser.page(), await browser.page()]
  let announcements = 0
  alice.on('websocket', (socket) =>
    socket.on('framereceived', ({ payload }) => {
      if (payload.includes('"topic":"second"')) announcements++
    }),
  )
  for (const page of [alice, bob]) await page.addScriptTag({ content })
  const url = `ws://127.0.0.1:${edge.port}/compat/y-webrtc`

  await alice.evaluate(`app.join('${url}', 'first', 'alice')`)
  await alice.evaluate(`app.join('${url}', 'second', 'alice', 'password')`)
  await expect.poll(() => announcements).toBeGreaterThan(0)
  await bob.evaluate(`app.join('${url}', 'first', 'bob')`)
  for (const page of [alice, bob])
    await expect.poll(() => page.evaluate(`app.names('first')`)).toBe('alice,bob')

  announcements = 0
  await edge.restart({})
  await expect.poll(() => announcements).toBeGreaterThan(0)
  await bob.evaluate(`app.join('${url}', 'second', 'bob', 'password')`)
  for (const page of [alice, bob])
    await expect.poll(() => page.evaluate(`app.names('second')`)).toBe('alice,bob')
})
