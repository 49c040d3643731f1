// Tests the mesh between real browsers, where names must still resolve over direct links after the
// edge is killed.

import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { TestBrowser } from '../../support/pages/browser.ts'
import { PageClient } from '../../support/pages/page-client.ts'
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

async function enters(peer: PageClient): Promise<void> {
  await peer.page.evaluate(async () => void (await sdk.openDht(tab.waypost, { mesh: true }).ready))
}

async function hasNeighbours(peer: PageClient, count: number): Promise<void> {
  await expect
    .poll(async () => (await peer.report()).mesh?.neighbours, { timeout: 60_000 })
    .toBe(count)
}

const publishes = ({ page }: PageClient, text: string) =>
  page.evaluate(async (text) => (await sdk.openDht(tab.waypost).ready).publish('news', text), text)

const resolves = ({ page }: PageClient, owner: PageClient) =>
  page.evaluate(
    async (id) =>
      (await sdk.openDht(tab.waypost).ready).resolve(id, 'news').catch((error) => String(error)),
    owner.id,
  )

it('lets browsers resolve names without an edge, but not publish them', async () => {
  const peers = await Promise.all([1, 2, 3].map(() => PageClient.open(browser)))
  const [alice, bob, carol] = peers as [PageClient, PageClient, PageClient]
  await Promise.all(peers.map((peer) => peer.joins(edge.url, 'mesh')))

  for (const one of peers) {
    for (const other of peers) {
      if (one !== other) {
        await one.reaches(other, 'direct')
      }
    }
  }

  await Promise.all(peers.map(enters))
  await Promise.all(peers.map((peer) => hasNeighbours(peer, 2)))
  await publishes(alice, 'the first')
  const held = async () =>
    (await Promise.all([bob, carol].map((peer) => peer.report()))).map(({ mesh }) => mesh?.held)
  await expect.poll(async () => (await held()).some((records) => (records ?? 0) > 0)).toBe(true)
  await edge.kill()
  expect(await resolves(bob, alice)).toMatchObject({ value: 'the first', sequence: 1n })
  expect(await resolves(carol, alice)).toMatchObject({ value: 'the first', sequence: 1n })
  await expect(publishes(alice, 'the second')).rejects.toThrow('no answer from')
  await alice.dies()
  expect(await resolves(carol, alice)).toMatchObject({ value: 'the first', sequence: 1n })
})

it("lets browsers in different rooms become mesh neighbours without exposing them to each other's applications", async () => {
  await edge.up()
  const peers = await Promise.all([1, 2, 3].map(() => PageClient.open(browser)))
  const [alice, bob, carol] = peers as [PageClient, PageClient, PageClient]
  await Promise.all(
    peers.map((peer, i) => peer.joins(edge.url, `alone ${i}`, { network: 'strangers' })),
  )
  await Promise.all(peers.map(enters))
  await Promise.all(peers.map((peer) => hasNeighbours(peer, 2)))

  for (const [i, peer] of peers.entries()) {
    const { rooms, links } = await peer.report()
    expect(rooms).toMatchObject([{ name: `alone ${i}`, peers: 0 }])
    expect(links).toMatchObject([{ via: 'direct' }, { via: 'direct' }])
    expect(await peer.page.evaluate(() => tab.room.peers.length)).toBe(0)
  }

  await publishes(alice, 'to whoever asks')
  const held = async () =>
    (await Promise.all([bob, carol].map((peer) => peer.report()))).map(({ mesh }) => mesh?.held)
  await expect.poll(async () => (await held()).some((records) => (records ?? 0) > 0)).toBe(true)
  const sent = await bob.page.evaluate(
    (to) =>
      tab.waypost
        .channel('chat')
        .send('hello', { to })
        .catch((error) => (error as { code: string }).code),
    alice.id,
  )

  expect(sent).toBe('peer-unreachable')
  await edge.kill()
  expect(await resolves(bob, alice)).toMatchObject({ value: 'to whoever asks', sequence: 1n })
  expect(await resolves(carol, alice)).toMatchObject({ value: 'to whoever asks' })

  for (const peer of peers) {
    expect(await peer.page.evaluate(() => [tab.received, tab.events])).toEqual([[], []])
  }
})
