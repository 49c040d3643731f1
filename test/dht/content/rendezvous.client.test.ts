// Tests downloads from peers in other rooms. The client temporarily joins the rooms that such a
// peer has announced, and hides those rooms from the application. Also tests the region and node id
// in an announcement.

import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import {
  PROVIDER_ROOM_LINGER_MS,
  PROVIDER_ROOMS_MAX,
} from '../../../client/dht/content/download.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { verifyNodeClaim } from '../../../protocol/dht/mesh/crypto/node-id.ts'
import { tryDecodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { readSignedRecord } from '../../../protocol/dht/records/signed-record.ts'
import { codeOf, newRoom } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { type DhtPeer, openPeer } from '../clients.ts'
import { noise, same } from './random-content.ts'

const hash = nativeHash(crypto.subtle as unknown as Subtle)
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge.stop())

const peersIn = ({ waypost }: DhtPeer) => reportOf(waypost).rooms.map(({ peers }) => peers)

describe('content of a peer that shares no room with the reader', () => {
  it('is fetched by temporarily joining a room that the provider announced, which stays hidden from the application', async () => {
    const room = newRoom()
    const [alice, bob] = [await openPeer(edge.url), await openPeer(edge.url)]
    await alice.waypost.room(room).ready
    const bytes = noise(1_500_000, 21)
    const cid = await alice.dht.put(bytes)

    // The first room is reserved for the mesh and the second is empty, so the client must try the
    // third.
    await alice.dht.announce({ rooms: ['waypost/mesh', newRoom(), room] })
    const got = bob.dht.get(cid)
    await expect.poll(() => peersIn(alice)).toEqual([1])
    expect(peersIn(bob)).toEqual([])
    expect(await codeOf(bob.waypost.channel('chat').send('hello', { to: alice.id }))).toBe(
      'peer-unreachable',
    )
    expect(same(await got, bytes)).toBe(true)
    await expect.poll(() => peersIn(alice)).toEqual([0])
  })

  it('does not make the client leave a room that the application has joined in the meantime', async () => {
    const room = newRoom()
    const [alice, bob] = [await openPeer(edge.url), await openPeer(edge.url)]
    const library = await alice.waypost.room(room).ready
    const cid = await alice.dht.put(noise(1_500_000, 23))
    await alice.dht.announce({ rooms: [room] })
    const got = bob.dht.get(cid)
    await expect.poll(() => peersIn(alice)).toEqual([1])
    const ours = await bob.waypost.room(room, { presence: { name: 'a reader' } }).ready
    await got

    // After this delay, the client leaves any room that only the DHT was using.
    await new Promise((resolve) => setTimeout(resolve, PROVIDER_ROOM_LINGER_MS + 500))
    expect(ours.state).toBe('online')
    await expect.poll(() => ours.peers.map(({ id }) => id)).toEqual([alice.id])
    await expect
      .poll(() => library.peers)
      .toMatchObject([{ id: bob.id, presence: { name: 'a reader' } }])
    const heard: unknown[] = []
    library.channel('chat').on('message', (text) => heard.push(text))
    await ours.channel('chat').send('thank you')
    await expect.poll(() => heard).toEqual(['thank you'])
  })

  it(`is looked for in at most ${PROVIDER_ROOMS_MAX} rooms`, async () => {
    const rooms = Array.from({ length: PROVIDER_ROOMS_MAX + 1 }, newRoom)
    const [alice, bob, host] = [
      await openPeer(edge.url),
      await openPeer(edge.url),
      await openPeer(edge.url),
    ]

    await alice.waypost.room(rooms.at(-1) as string).ready

    for (const room of rooms) {
      await host.waypost.room(room).ready
    }

    const cid = await alice.dht.put(noise(300_000, 25))
    await alice.dht.announce({ rooms })
    const code = codeOf(bob.dht.get(cid))

    // Alice is only in the last room, which is beyond the limit.
    const visited = rooms.map(() => 1)
    await expect.poll(() => peersIn(host)).toEqual(visited)
    expect(await code).toBe('peer-unreachable')
    await expect.poll(() => peersIn(host)).toEqual([...visited.fill(0, 0, -1)])
  })
})

describe('announcement', () => {
  it("includes the region that the edge detected, and the peer's node id", async () => {
    const real = globalThis.fetch
    globalThis.fetch = async (input, init) => {
      const response = await real(input, init)
      if (!String(input).includes('/v1/bootstrap')) {
        return response
      }

      return Response.json({ ...((await response.json()) as object), region: 'weur' })
    }

    const alice = await openPeer(edge.url)
    await alice.dht.announce({ capabilities: ['chat'] }).finally(() => {
      globalThis.fetch = real
    })
    const bob = await openPeer(edge.url)
    expect(await bob.dht.findPeer(alice.id, { thorough: true })).toMatchObject({ region: 'weur' })
    const { signed } = await recordOf(edge.url, alice.id)
    const claim = tryDecodeAnnouncement(signed.value)?.node
    expect(
      claim && (await verifyNodeClaim(hash, parsePeerId(alice.id), claim, Date.now())),
    ).toHaveLength(32)
    const cid = 'bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy'
    await alice.dht.provide(cid)
    expect(await bob.dht.providers(cid)).toMatchObject([{ peer: alice.id, region: 'weur' }])

    // A region that the application specifies takes precedence.
    const rooms = Array.from({ length: 15 }, (_, i) => `${i}`.padStart(124, 'x'))
    await alice.dht.announce({ rooms, region: 'apac' })

    // The edge's Worker isolate caches the record for a few seconds.
    await expect.poll(() => bob.dht.findPeer(alice.id)).toMatchObject({ rooms, region: 'apac' })
  })
})

async function recordOf(url: string, peer: string) {
  const response = await fetch(`${url}/v1/dht/records/${peer}`)
  const signed = readSignedRecord(new Uint8Array(await response.arrayBuffer()))
  if (signed === undefined) {
    throw new Error(`the edge returned no valid record (status ${response.status})`)
  }

  return { signed }
}
