// Tests the mesh with Node clients, in which peers answer DHT queries when the edge does not.

import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { openDht } from '../../../client/dht/index.ts'
import { DhtQueries, type DhtSource } from '../../../client/dht/queries.ts'
import type { DhtAnswer } from '../../../protocol/dht/types.ts'
import { codeOf } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { deviceClock } from '../../support/time/device-clock.ts'
import { type DhtPeer, openPeer, openPeers } from '../clients.ts'

let edge: LocalEdge
let away = false
const { fetch: real } = globalThis

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

// These clients have no direct links, so the edge must keep relaying. While `away` is true, only
// the edge's DHT routes are unreachable.
beforeEach(() => {
  globalThis.fetch = (input, init) => {
    const url = String(input instanceof Request ? input.url : input)
    return away && url.includes('/v1/dht/')
      ? Promise.reject(new TypeError('no network'))
      : real(input, init)
  }
})
afterEach(() => {
  away = false
  globalThis.fetch = real
})

const meshOf = ({ waypost }: DhtPeer) => reportOf(waypost).mesh

/** Opens peers in one room, and resolves when each has all the others as mesh neighbours. */
async function neighbours(count: number): Promise<DhtPeer[]> {
  const peers = await openPeers(edge.url, count)

  // A client in Node joins the mesh when it first uses the DHT.
  for (const { id, dht } of peers) {
    expect(await codeOf(dht.findPeer(id))).toBe('not-found')
  }

  for (const peer of peers) {
    await hasNeighbours(peer, count - 1)
  }

  return peers
}

async function hasNeighbours(peer: DhtPeer, count: number): Promise<void> {
  await expect.poll(() => meshOf(peer)?.neighbours, { timeout: 60_000 }).toBe(count)
}

describe("mesh while the edge's DHT is unreachable", () => {
  it('resolves a previously published name, even for peers that never looked it up', async () => {
    const [alice, bob, carol] = (await neighbours(3)) as [DhtPeer, DhtPeer, DhtPeer]
    await alice.dht.publish('news', 'the first')

    // Waits until a neighbour has stored the name.
    await expect
      .poll(() => (meshOf(bob)?.held ?? 0) + (meshOf(carol)?.held ?? 0))
      .toBeGreaterThan(0)
    away = true
    expect((await bob.dht.resolve(alice.id, 'news')).value).toBe('the first')
    expect((await carol.dht.resolve(alice.id, 'news')).value).toBe('the first')
  })

  it('still resolves a name that this client has seen, although no neighbour has it', async () => {
    const alice = await openPeer(edge.url)
    await alice.dht.publish('news', 'only at the edge')
    await alice.waypost.close()
    const [bob] = (await neighbours(2)) as [DhtPeer]
    await bob.dht.resolve(alice.id, 'news')
    away = true
    expect((await bob.dht.resolve(alice.id, 'news')).value).toBe('only at the edge')
  })

  it('finds a small value', async () => {
    const [alice, bob] = (await neighbours(2)) as [DhtPeer, DhtPeer]
    const bytes = crypto.getRandomValues(new Uint8Array(2_000))
    const cid = await alice.dht.put(bytes)
    away = true
    await expect.poll(() => bob.dht.get(cid)).toEqual(bytes)
  })

  it('finds providers without the edge', async () => {
    const [alice, bob] = (await neighbours(2)) as [DhtPeer, DhtPeer]
    const cid = 'bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy'
    await alice.dht.provide(cid)
    away = true
    await expect.poll(() => bob.dht.providers(cid)).toMatchObject([{ peer: alice.id }])
  })

  it('finds every provider when several peers provide the same CID', async () => {
    const [alice, bob, carol] = (await neighbours(3)) as [DhtPeer, DhtPeer, DhtPeer]
    const cid = 'bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy'
    await Promise.all([alice.dht.provide(cid), bob.dht.provide(cid)])
    away = true
    const providers = async () => (await carol.dht.providers(cid)).map(({ peer }) => peer).sort()
    await expect.poll(providers).toEqual([alice.id, bob.id].sort())
  })

  it('rejects an unknown name with `edge-unreachable`, with or without neighbours', async () => {
    const [alice, bob] = (await neighbours(2)) as [DhtPeer, DhtPeer]
    const alone = await openPeer(edge.url)
    away = true
    expect(await codeOf(alone.dht.resolve(alice.id, 'nothing'))).toBe('edge-unreachable')
    expect(await codeOf(bob.dht.resolve(alice.id, 'nothing'))).toBe('edge-unreachable')
  })
})

describe('mesh neighbours', () => {
  it('do not include a client in Node that passes `mesh: false`', async () => {
    const peer = await openPeer(edge.url)
    await (await openDht(peer.waypost, { mesh: false }).ready).publish('news', 'only at the edge')
    expect(meshOf(peer)).toBeUndefined()
  })

  it('are removed when they leave', async () => {
    const [alice, bob] = (await neighbours(2)) as [DhtPeer, DhtPeer]
    await bob.waypost.close()
    await hasNeighbours(alice, 0)
  })
})

describe('DHT search without a result', () => {
  const nothing: DhtAnswer = { kind: 'nothing' }

  /** Returns, for each query sent to the mesh, whether it was thorough. */
  const askMesh = async (
    edge: DhtAnswer | undefined,
    mesh: DhtAnswer | undefined,
    isThorough = false,
  ) => {
    const asked: boolean[] = []
    const sources = {
      edge: { query: async () => edge } satisfies DhtSource,
      mesh: {
        query: async (_, { isThorough = false }) => {
          asked.push(isThorough)
          return mesh
        },
      } satisfies DhtSource,
    }

    const host = {
      suite: await openSuite(),
      edge: { clock: deviceClock() },
      report: { dropped: () => {}, failure: () => () => undefined },
    }
    const queries = new DhtQueries(host, sources.edge, () => sources.mesh)
    await queries
      .findRecord(new Uint8Array(32), 'name', {
        signal: new AbortController().signal,
        isThorough,
      })
      .catch(() => {})

    return asked
  }

  it('is repeated as a thorough mesh lookup, unless the edge confirms that the record does not exist', async () => {
    expect(await askMesh(undefined, nothing)).toEqual([false, true])
    expect(await askMesh({ kind: 'refused', reason: 'busy', retryAfterMs: 0 }, nothing)).toEqual([
      false,
      true,
    ])
    expect(await askMesh(nothing, nothing)).toEqual([false])
    expect(await askMesh(undefined, undefined)).toEqual([false])
  })

  it('uses a thorough mesh lookup from the start if the application requests one', async () => {
    expect(await askMesh(nothing, nothing, true)).toEqual([true])
  })
})
