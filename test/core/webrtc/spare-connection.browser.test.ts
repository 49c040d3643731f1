// Tests a first connection whose peer appears while the browser is still preparing it.

import { expect, it, onTestFinished } from 'vitest'
import { newRoom } from '../../support/clients/clients.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { areLinked, PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

/** The fault is a race inside the browser, so one meeting would rarely show it. */
const MEETINGS = 30

/** Runs in a page. Returns a list that receives the ICE component of each of its candidates. */
function recordComponents(): (string | null)[] {
  const components: (string | null)[] = []

  globalThis.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(configuration?: RTCConfiguration) {
      super(configuration)
      this.addEventListener('icecandidate', ({ candidate }) => {
        if (candidate?.candidate) {
          components.push(candidate.component)
        }
      })
    }
  }

  return components
}

it('pages that join at the same moment have only valid candidates', async () => {
  const [edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  onTestFinished(async () => {
    await browser.close()
    await edge.stop()
  })

  const [ada, bob] = await Promise.all([PageClient.open(browser), PageClient.open(browser)])
  const recordings = await Promise.all(
    [ada, bob].map(({ page }) => page.evaluateHandle(recordComponents)),
  )

  for (let count = 0; count < MEETINGS; count++) {
    const room = newRoom()
    await Promise.all([ada.joins(edge.url, room), bob.joins(edge.url, room)])
    await areLinked(ada, bob, 'direct')
    await Promise.all([ada, bob].map(({ page }) => page.evaluate(() => tab.waypost.close())))
  }

  const components = await Promise.all(recordings.map((recording) => recording.jsonValue()))
  expect(components.flat()).toContain('rtp')
  expect(components.flat().filter((component) => component !== 'rtp')).toEqual([])
})
