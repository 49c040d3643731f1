// Tests that clients learn about edges and peers from each other. A client that was configured with
// only one edge can therefore switch to a second edge when the first fails.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import type { ReadyWaypost } from '../../../client/index.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { type DhtPeer, openPeer } from '../../dht/clients.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

/** The second edge has its own pass secret, because it is an independent deployment. */
const OTHER_SECRET = { PASS_SECRET: toBase64url(crypto.getRandomValues(new Uint8Array(32))) }

let first: LocalEdge
let second: LocalEdge
let directory = ''

beforeAll(async () => {
  ;[first, second] = [await LocalEdge.start(), await LocalEdge.start({ vars: OTHER_SECRET })]
})
afterAll(async () => {
  await first?.stop()
  await second?.stop()
})
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'waypost-introductions-'))
})
afterEach(() => rmSync(directory, { recursive: true, force: true }))

const as = (identity: string) => ({ identity, directory })
const both = () => [first.url, second.url]

/** Returns the edges that peers recommended. */
const recommendedEdges = (waypost: ReadyWaypost) =>
  (reportOf(waypost).edges ?? []).flatMap(({ url, discovered, inUse }) =>
    discovered ? [{ url, inUse }] : [],
  )

const uses = (waypost: ReadyWaypost, edge: LocalEdge) =>
  expect.poll(() => waypost.status().edge, { timeout: 30_000 }).toBe(`${edge.url}/`)

describe('a client that is configured with one edge', () => {
  it('connects through a recommended edge after a restart', {
    timeout: 120_000,
  }, async () => {
    const [alice, bob] = [await openClient(first.url, as('alice')), await openClient(both())]
    const room = newRoom()
    await Promise.all([alice.room(room).ready, bob.room(room).ready])
    await expect
      .poll(() => recommendedEdges(alice))
      .toEqual([{ url: `${second.url}/`, inUse: false }])
    await alice.close()
    await first.kill()

    try {
      const again = await openClient(first.url, as('alice'))
      expect(again.id).toBe(alice.id)
      await uses(again, second)
      const [here] = await Promise.all([again.room(room).ready, uses(bob, second)])
      await expect
        .poll(() => here.peers.some(({ id }) => id === bob.id), { timeout: 30_000 })
        .toBe(true)
      const heard: unknown[] = []
      bob.channel('chat').on('message', (text) => heard.push(text))
      await again.channel('chat').send('by the other edge', { to: bob.id })
      await expect.poll(() => heard).toEqual(['by the other edge'])

      // A new client does not know about the second edge, so it cannot join.
      const stranger = await openClient(first.url)
      expect(await codeOf(stranger.room(room, { timeoutMs: 1_500 }).ready)).toBe('edge-unreachable')
    } finally {
      await first.up()
    }
  })

  it('switches to a recommended edge when its configured edge fails, and switches back when that edge recovers', {
    timeout: 180_000,
  }, async () => {
    const [alice, bob] = [await openClient(first.url), await openClient(both())]
    const room = newRoom()
    const [here] = await Promise.all([alice.room(room).ready, bob.room(room).ready])
    await expect.poll(() => recommendedEdges(alice).length).toBe(1)
    await first.kill()

    try {
      await Promise.all([uses(alice, second), uses(bob, second)])
      expect((await here.channel('chat').send('under way')).via).toBe('relay')
      expect(here.state).toBe('online')
    } finally {
      await first.up()
    }

    await expect.poll(() => alice.status().edge, { timeout: 90_000 }).toBe(`${first.url}/`)
  })
})

describe('peers()', () => {
  it('returns announced peers that are known to other peers or to the edge', async () => {
    const clients = [await openPeer(first.url), await openPeer(both()), await openPeer(first.url)]
    const [alice, bob, carol] = clients as [DhtPeer, DhtPeer, DhtPeer]
    const room = newRoom()
    await carol.dht.announce({ rooms: [room], region: 'apac', mailbox: true })
    await bob.dht.announce({ rooms: [room], region: 'weur' })
    await Promise.all([bob.waypost.room(room).ready, carol.waypost.room(room).ready])

    // Carol sends Bob her own announcement.
    await expect
      .poll(async () => (await bob.dht.peers()).map(({ peer }) => peer), {
        timeout: 45_000,
        interval: 1_000,
      })
      .toContain(carol.id)

    const real = globalThis.fetch
    globalThis.fetch = (input, init) =>
      String(input instanceof Request ? input.url : input).includes('peers=1')
        ? Promise.reject(new TypeError('no network'))
        : real(input, init)

    try {
      await alice.waypost.room(room).ready
      await expect
        .poll(async () => (await alice.dht.peers()).map(({ peer }) => peer).sort(), {
          timeout: 20_000,
        })
        .toEqual([bob.id, carol.id].sort())
    } finally {
      globalThis.fetch = real
    }

    const found = (await alice.dht.peers()).find(({ peer }) => peer === bob.id)
    expect(found).toMatchObject({ region: 'weur', rooms: [room], mailbox: false })
    expect(found?.edges).toEqual([`${first.url}/`, `${second.url}/`])

    // Dave is in no room, so he gets the peers from the edge.
    const dave = await openPeer(first.url)
    const known = (await dave.dht.peers({ limit: 64 })).map(({ peer }) => peer)
    expect(known).toEqual(expect.arrayContaining([bob.id, carol.id]))
    await expect(dave.dht.peers({ limit: 0 })).rejects.toThrow(RangeError)
    await expect(dave.dht.peers({ most: 1 } as never)).rejects.toThrow(TypeError)
  })
})
