// Tests names and peer-to-peer file transfers between real browsers.

import { CID } from 'multiformats/cid'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { TestBrowser } from '../support/pages/browser.ts'
import { PageClient } from '../support/pages/page-client.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { liar, wrongBlock } from './content/hostile-provider.ts'
import { FILE_BYTES, getFile, putFile, waitForProgress } from './content/provided-file.ts'

let edge: LocalEdge
let browser: TestBrowser

beforeAll(async () => {
  ;[edge, browser] = await Promise.all([
    LocalEdge.start(),
    TestBrowser.launch({ cheapNodeIds: true }),
  ])
})
afterEach(() => browser?.closePages())
afterAll(async () => {
  await browser?.close()
  await edge?.stop()
})

async function joins(room: string): Promise<PageClient> {
  return (await PageClient.open(browser)).joins(edge.url, room)
}

const streamsOf = async (peer: PageClient) =>
  (await peer.report()).links.map(({ streams }) => streams)

describe('DHT between two browsers', () => {
  it('resolves a name to what its owner published', async () => {
    const [alice, bob] = await Promise.all([joins('names'), joins('names')])
    const published = await alice.page.evaluate(async () =>
      (await sdk.openDht(tab.waypost).ready).publish('profile', 'I am here'),
    )
    const resolved = await bob.page.evaluate(
      async (id) => (await sdk.openDht(tab.waypost).ready).resolve(id, 'profile'),
      alice.id,
    )
    expect(resolved).toEqual({ value: 'I am here', ...published })
    expect(published.sequence).toBe(1n)
  })

  it('transfers and verifies 8 MB over a direct link', async () => {
    const [alice, bob] = [await joins('file'), await joins('file')]
    await Promise.all([alice.reaches(bob, 'direct'), bob.reaches(alice, 'direct')])
    const { cid, digest } = await putFile(alice)
    expect(CID.parse(cid).code).toBe(0x70)
    expect(await getFile(bob, cid)).toBe(digest)
    const events = await bob.events()
    expect(events.at(-1)).toBe(`${FILE_BYTES} of ${FILE_BYTES}`)

    // Late answers from the mesh are counted as `stale` drops, and resent messages as `duplicate`
    // drops. Both are normal.
    const { stale: _, duplicate: __, ...faults } = (await bob.report()).drops
    expect(faults).toEqual({})
    await expect.poll(() => streamsOf(alice)).toEqual([0])
  })

  it("transfers 8 MB from a peer in another room, without the peers appearing in each other's rooms", async () => {
    const [alice, bob] = [await joins('library'), await joins('lobby')]
    const { cid, digest } = await putFile(alice)
    await alice.page.evaluate(async () =>
      (await sdk.openDht(tab.waypost).ready).announce({ rooms: ['library'] }),
    )
    expect(await getFile(bob, cid)).toBe(digest)
    const { rooms } = await bob.report()
    expect(rooms.map(({ name }) => name)).toEqual(['lobby'])
    expect(await bob.page.evaluate(() => tab.room.peers.length)).toBe(0)
    await expect.poll(() => alice.page.evaluate(() => tab.room.peers.length)).toBe(0)
  })

  it('closes its streams when get() is aborted', async () => {
    const [alice, bob] = [await joins('stop'), await joins('stop')]
    const { cid } = await putFile(alice)
    const got = getFile(bob, cid)
    await waitForProgress(bob, 0.1)
    await bob.page.evaluate(() => stopping.abort())
    expect(await got).toBe('aborted')
    await expect.poll(() => streamsOf(alice), { timeout: 20_000 }).toEqual([0])
    await expect.poll(() => streamsOf(bob), { timeout: 20_000 }).toEqual([0])
  })
})

describe('DHT with several providers', () => {
  it('downloads from the honest provider when another sends corrupt blocks, and counts a drop', async () => {
    const [alice, bob] = [await joins('liar'), await joins('liar')]
    const { cid, digest } = await putFile(alice, 5_000_000)
    const mallory = await liar(edge.url, 'liar', cid, () => wrongBlock(100_000))
    await alice.sees(bob, mallory)
    await bob.sees(alice, mallory)
    expect(await getFile(bob, cid)).toBe(digest)
    expect(mallory.asked()).toBeGreaterThan(0)
    expect((await bob.report()).drops['wrong-key']).toBeGreaterThan(0)
    await mallory.waypost.close()
  })

  it('continues with the other provider when one closes during the transfer', async () => {
    const [alice, carol, bob] = [
      await joins('closed'),
      await joins('closed'),
      await joins('closed'),
    ]

    const { cid, digest } = await putFile(alice)
    expect(await getFile(carol, cid, true)).toBe(digest)
    const got = getFile(bob, cid)
    await waitForProgress(bob, 0.2)
    await alice.page.close()
    expect(await got).toBe(digest)
    const links = (await bob.report()).links.map(({ peer }) => peer)
    expect(links).toContain(carol.id)
  })
})
