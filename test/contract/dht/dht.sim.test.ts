// Tests that only the edge confirms a write or a record's absence, although peers form a mesh,
// and that a page joins that mesh only on request.

import { beforeAll, describe, expect, it } from 'vitest'
import type { Dht, DhtOptions } from '../../../client/dht.ts'
import { createdPeerConnections } from '../../sim/clients/platform/webrtc.ts'
import { errorCode, SECOND, startTeam, type Team } from '../../sim/clients/team.ts'
import { numbers } from '../members.ts'

const UNKNOWN_CID = 'bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy'
/** This is too large for the edge, although its CID looks like that of a small value. */
const LARGE = new Uint8Array(70_000)

type Peer = Awaited<ReturnType<typeof openPeer>>
type Call = (dht: Dht) => Promise<unknown>

async function openPeer(team: Team, userId: string, options: DhtOptions = { mesh: true }) {
  const tab = await team.device(userId).open({ identity: undefined, relayOnly: false })
  const dht = await tab.run((waypost) => team.sdk.openDht(waypost, options).ready)
  const run = <Result>(call: (dht: Dht) => Promise<Result>) => tab.run(() => call(dht))

  return { tab, id: tab.waypost.id, run }
}

/** Ada and Bob are neighbours in the mesh, which has Ada's name 'news'. */
async function startNeighbours(vars = {}) {
  const team = await startTeam({ vars })
  const ada = await openPeer(team, 'ada')
  await ada.run((dht) => dht.publish('early', 'only at the edge'))

  const bob = await openPeer(team, 'bob')
  await team.advance(30 * SECOND)
  await ada.run((dht) => dht.publish('news', 'old'))

  return { team, ada, bob }
}

describe('during an outage of the edge', () => {
  let team: Team
  let ada: Peer
  let bob: Peer
  let largeCid: string

  beforeAll(async () => {
    ;({ team, ada, bob } = await startNeighbours())
    largeCid = await ada.run((dht) => dht.put(LARGE))
    await ada.run((dht) => dht.announce({ capabilities: ['render'] }))

    // Cy has announced nothing.
    for (const { tab } of [ada, bob, await openPeer(team, 'cy', {})]) {
      await tab.run((waypost) => waypost.room('lobby').ready)
    }

    await team.advance(10 * SECOND)
    ada.tab.device.goOffline()
    bob.tab.device.goOffline()
  })

  it.each<[string, Call]>([
    ['put', (dht) => dht.put(new Uint8Array(100))],
    ['put of large content', (dht) => dht.put(LARGE.slice(1))],
    ['publish', (dht) => dht.publish('news', 'new')],
    ['provide', (dht) => dht.provide(largeCid)],
    ['register', (dht) => dht.register('servers')],
    ['announce', (dht) => dht.announce({ rooms: ['kitchen'] })],
  ])('rejects %s, although a neighbour could store it', async (_, write) => {
    expect(await errorCode(ada.run(write))).toBe('edge-unreachable')
  })

  it.each<[string, Call]>([
    ['get', (dht) => dht.get(UNKNOWN_CID)],
    ['resolve', (dht) => dht.resolve(ada.id, 'early')],
    ['findPeer', (dht) => dht.findPeer(bob.id)],
    ['providers', (dht) => dht.providers(UNKNOWN_CID)],
    ['discover', (dht) => dht.discover('anyone')],
    ['peers', (dht) => dht.peers({ capability: 'gpu' })],
  ])('does not let %s claim that there is nothing', async (_, read) => {
    expect(await errorCode(bob.run(read))).toBe('edge-unreachable')
  })

  it('does not return an empty sample of peers', async () => {
    expect(await errorCode(ada.run((dht) => dht.peers()))).toBe('edge-unreachable')
  })

  it('reads what the mesh has, which excludes rejected writes', async () => {
    await errorCode(ada.run((dht) => dht.publish('news', 'new')))
    await team.advance(5 * SECOND)

    expect(await bob.run((dht) => dht.resolve(ada.id, 'news'))).toMatchObject({ value: 'old' })
    expect(await bob.run((dht) => dht.get(largeCid))).toHaveLength(LARGE.length)
  })

  it('balances over the members whose announcements the mesh has', async () => {
    const { peers } = await bob.tab.run(
      (waypost) => team.sdk.openBalancer(waypost.room('lobby'), 'render').ready,
    )
    expect(peers).toEqual([ada.id])
  })
})

it('rejects with `quota` once the allowance is spent, and a visitor finds all earlier puts', async () => {
  const { team, ada } = await startNeighbours({ ALLOWANCE_SCALE: '0.01' })

  const cids: string[] = []
  const codes = new Set<string>()
  for (const index of numbers(40)) {
    const putting = ada.run(async (dht) => cids.push(await dht.put(Uint8Array.of(index))))
    codes.add(await errorCode(putting))
    await team.advance(SECOND)
  }

  expect([...codes]).toEqual(['none', 'quota'])

  const visitor = await openPeer(team, 'cy', {})
  await visitor.run((dht) => Promise.all(cids.map((cid) => dht.get(cid))))
  expect(await errorCode(visitor.run((dht) => dht.get(UNKNOWN_CID)))).toBe('not-found')
})

it('repeats an earlier announcement, if one whose answer was lost may have replaced it', async () => {
  const team = await startTeam()
  const ada = await openPeer(team, 'ada')
  const announce = (room: string) => ada.run((dht) => dht.announce({ rooms: [room] }))
  await announce('lobby')

  ada.tab.page.intercept = (_, forward) => forward().then(() => new Promise(() => {}))
  expect(await errorCode(announce('kitchen'))).toBe('edge-unreachable')
  ada.tab.page.intercept = undefined
  await announce('lobby')

  expect(await ada.run((dht) => dht.findPeer(ada.id))).toMatchObject({ rooms: ['lobby'] })
})

it('connects a page without the mesh to nobody but the provider of large content', async () => {
  const { team, ada } = await startNeighbours()
  await ada.tab.run((waypost) => waypost.room('library').ready)
  await ada.run((dht) => dht.announce({ rooms: ['library'] }))
  const largeCid = await ada.run((dht) => dht.put(LARGE))

  const visitor = await openPeer(team, 'cy', {})
  await visitor.run(async (dht) => dht.get(await dht.put(Uint8Array.of(1))))
  await visitor.run((dht) => dht.resolve(ada.id, 'news'))
  await team.advance(60 * SECOND)
  expect(createdPeerConnections(visitor.tab.page)).toBe(0)

  expect(await visitor.run((dht) => dht.get(largeCid))).toHaveLength(LARGE.length)
  expect(createdPeerConnections(visitor.tab.page)).toBeLessThanOrEqual(1)

  // A later handle can still join, and all handles then use the mesh.
  await ada.run((dht) => dht.publish('late', 'from a neighbour'))
  await visitor.tab.run((waypost) => team.sdk.openDht(waypost, { mesh: true }).ready)
  await team.advance(30 * SECOND)
  visitor.tab.device.goOffline()
  expect(await visitor.run((dht) => dht.resolve(ada.id, 'late'))).toMatchObject({ sequence: 1n })
})

it('opens no more connections once an idle mesh has settled', async () => {
  const team = await startTeam()
  const peers: Peer[] = []
  for (const index of numbers(8)) {
    peers.push(await openPeer(team, `user-${index}`))
  }

  const countConnections = () => peers.map(({ tab }) => createdPeerConnections(tab.page))
  await team.advance(45 * SECOND)
  const settled = countConnections()
  expect(Math.min(...settled)).toBeGreaterThanOrEqual(4)

  await team.advance(150 * SECOND)
  expect(countConnections()).toEqual(settled)
})
