// A Chromium tab meets visitors one after another. Chromium allows a page 500 `RTCPeerConnection`s,
// and counts closed ones until it collects them, so each visitor must cost about one.
//
// The visitors are separate clients in a second page. Half of them close their client, and the
// others only leave the room, so that their end of the connection stays open.

import type { Page } from 'playwright-core'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { DEPARTED_GRACE_MS } from '../../../protocol/core/link/limits.ts'
import type { LongRun } from '../../support/long-run.ts'
import { TestBrowser } from '../../support/pages/browser.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

declare global {
  var meeting: { readonly waypost: ReadyWaypost; readonly room: ReadyRoom }
  var connectionCounts: { created: number; open: number }
}

/** The visitors' page is reloaded this often, so that it does not reach the limit itself. */
const VISITORS_PER_PAGE = 80
const polling = 20

export const meetVisitors: LongRun['run'] = async (count, { print }) => {
  const [edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])

  try {
    const [host, visitors] = await Promise.all([browser.page(), browser.page()])
    await host.evaluate(countConnections)
    await join(host, edge.url)

    for (let visitor = 1; visitor <= count; visitor++) {
      await visit(host, visitors, edge.url, visitor % 2 === 0 ? 'waypost' : 'room')

      if (visitor % VISITORS_PER_PAGE === 0) {
        const { created, open } = await host.evaluate(() => connectionCounts)
        print(`${visitor} visitors: ${created} connections created, ${open} open`)
        await visitors.reload()
        await visitors.waitForFunction('globalThis.ready === true')
      }
    }

    await host.waitForFunction(() => meeting.waypost.status().links.length === 0, undefined, {
      polling: 500,
      timeout: 3 * DEPARTED_GRACE_MS,
    })
    const { created, open } = await host.evaluate(() => connectionCounts)
    await visit(host, visitors, edge.url, 'waypost')

    return {
      faults: open === 0 ? [] : [`${open} connections have outlived their links`],
      counts: { 'direct visitors': count, 'connections created': created },
    }
  } finally {
    await browser.close()
    await edge.stop()
  }
}

/** Rejects unless the visitor becomes connected directly. */
async function visit(host: Page, visitors: Page, edge: string, closes: 'room' | 'waypost') {
  const id = await join(visitors, edge)
  await host.waitForFunction(
    (id) => meeting.room.peers.some((peer) => peer.id === id && peer.via === 'direct'),
    id,
    { polling },
  )

  await host.evaluate((to) => meeting.room.channel('chat').send('welcome', { to }), id)
  await visitors.evaluate((closes) => meeting[closes].close(), closes)
}

function join(page: Page, edge: string): Promise<string> {
  return page.evaluate(async (edge) => {
    const waypost = await sdk.connect(edge)
    globalThis.meeting = { waypost, room: await waypost.room('reception').ready }
    return waypost.id
  }, edge)
}

/** Runs in the page. It keeps no reference to a connection, which would prevent its collection. */
function countConnections(): void {
  globalThis.connectionCounts = { created: 0, open: 0 }
  globalThis.RTCPeerConnection = class extends RTCPeerConnection {
    constructor(configuration?: RTCConfiguration) {
      super(configuration)
      connectionCounts.created++
      connectionCounts.open++
    }

    override close(): void {
      connectionCounts.open -= this.signalingState === 'closed' ? 0 : 1
      super.close()
    }
  }
}
