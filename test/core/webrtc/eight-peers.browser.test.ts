// Tests eight pages in one room. The edge is killed and restarted, and one page crashes.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { TestBrowser } from '../../support/pages/browser.ts'
import { PageClient } from '../../support/pages/page-client.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let browser: TestBrowser
let peers: PageClient[]

const others = (peer: PageClient) => peers.filter((other) => other !== peer)
const each = <T>(work: (peer: PageClient, index: number) => Promise<T>) =>
  Promise.all(peers.map(work))

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([LocalEdge.start(), TestBrowser.launch()])
  peers = []

  for (let i = 0; i < 8; i++) {
    peers.push(await PageClient.open(browser))
  }

  for (const peer of peers) {
    await peer.joins(edge.url, 'eight')
  }

  await each((peer) => peer.sees(...others(peer)))
})
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

describe('eight pages', () => {
  it('connect directly, and receive each other’s messages', async () => {
    await each((peer) =>
      Promise.all(others(peer).map((other) => peer.reaches(other, 'direct', 90_000))),
    )
    await each((peer, i) =>
      Promise.all(others(peer).map((other) => peer.sends(`from ${i}`, { to: other }))),
    )
    await each((peer, i) => peer.sends(`to all from ${i}`))

    for (const [i, peer] of peers.entries()) {
      for (const [j] of peers.entries()) {
        if (i === j) {
          continue
        }

        expect((await peer.receives(`from ${j}`)).via).toBe('direct')
        await peer.receives(`to all from ${j}`)
      }
    }
  })

  it('rejoin after a restart of the edge, and receive each message once', async () => {
    const before = await each(async (peer) => (await peer.received()).length)
    let sending = true

    // Meanwhile each page sends to its neighbour.
    const talks = each(async (peer, i) => {
      const to = peers[(i + 1) % peers.length] as PageClient
      let n = 0
      while (sending || n < 10) {
        await peer.sends(`${i}:${n++}`, { to })
      }

      return n
    })

    await edge.kill()
    await each((peer) => peer.isIn('offline'))
    await edge.up()
    await each((peer) => peer.isIn('online'))
    await each((peer) => peer.sees(...others(peer)))
    sending = false
    const counts = await talks
    for (const [i, count] of counts.entries()) {
      const to = (i + 1) % peers.length
      const heard = (await (peers[to] as PageClient).received()).slice(before[to])
      const fromUs = heard.filter(({ from }) => from === peers[i]?.id).map(({ message }) => message)
      expect(fromUs).toEqual(Array.from({ length: count }, (_, n) => `${i}:${n}`))
    }

    // The restarted edge has lost its members, but no page reports a leave.
    expect((await peers[0]?.events())?.filter((event) => event.startsWith('leave'))).toEqual([])
    await peers[0]?.sends('after the restart')

    for (const peer of others(peers[0] as PageClient)) {
      await peer.receives('after the restart')
    }
  })

  it('see a crashed page leave within 45 seconds, and see no other page leave', async () => {
    const crashed = peers.pop() as PageClient
    const beganAtMs = performance.now()
    await crashed.dies()
    await each((peer) => peer.sees(...others(peer)))
    expect(performance.now() - beganAtMs).toBeLessThan(45_000)

    for (const peer of peers) {
      expect((await peer.events()).at(-1)).toBe(`leave ${crashed.id}`)
    }
  })
})
