// Tests the DHT with Node clients and a real edge. Records travel over HTTP, and content travels
// between peers over relayed links.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { blake3 } from '@noble/hashes/blake3.js'
import { CID } from 'multiformats/cid'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { identitiesIn } from '../../client/core/identity/identities.ts'
import { createCid, RAW } from '../../client/dht/content/cids.ts'
import { openDht } from '../../client/dht.ts'
import { createClient } from '../../client/index.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../protocol/core/crypto/webcrypto.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../protocol/core/identity/peer-id-codec.ts'
import { nameKey } from '../../protocol/dht/crypto/record-signature.ts'
import { codeOf, newRoom } from '../support/clients/clients.ts'
import { reportOf } from '../support/clients/report.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'
import { type DhtPeer, openPeer, openPeers } from './clients.ts'
import { noise, same } from './content/random-content.ts'

const hash = nativeHash(crypto.subtle as unknown as Subtle)
let edge: LocalEdge
let directory = ''

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'waypost-dht-'))
})
afterEach(() => rmSync(directory, { recursive: true, force: true }))

const MINUTE = 60_000
const HOUR = 60 * MINUTE
/** The CID of content that no test stores. */
const NOBODYS = 'bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy'
const loosely = (value: unknown) => value as never

const connectPeer = () => openPeer(edge.url)

it('starts an idle client for a call, although nobody has awaited `ready`', async () => {
  await using waypost = createClient({ edge: edge.url })
  const dht = openDht(waypost, { mesh: false })

  expect(await dht.get(await dht.put(Uint8Array.of(1)))).toEqual(Uint8Array.of(1))
})

it('lists a peer under the name that it registered, with the TTL that it requested', async () => {
  const [ada, bob] = [await connectPeer(), await connectPeer()]
  const { expiresAt } = await ada.dht.register('game-hosts', { ttlMs: MINUTE })
  expect(expiresAt).toBeLessThanOrEqual(Date.now() + MINUTE)
  expect(await bob.dht.discover('game-hosts')).toMatchObject([{ peer: ada.id }])
  expect(await bob.dht.discover('other')).toEqual([])
  await expect(ada.dht.register('game-hosts', { ttlMs: 1 })).rejects.toThrow(/^register: ttlMs/)
})
const connectsAs = (identity: string) => openPeer(edge.url, { identity, directory })

/** Returns the key of a name in the form used in URLs. */
async function nameOf({ id }: DhtPeer, name: string): Promise<string> {
  return peerIdText(await nameKey(hash, parsePeerId(id), new TextEncoder().encode(name)))
}

function watchHttp() {
  const fetched: string[] = []
  const real = globalThis.fetch
  globalThis.fetch = (input, init) => {
    const url = String(input instanceof Request ? input.url : input)
    if (url.includes('/v1/dht/')) {
      fetched.push(url)
    }

    return real(input, init)
  }

  return { fetched, stop: () => Object.assign(globalThis, { fetch: real }) }
}

describe('DHT', () => {
  it('lets one peer get() the bytes that another peer has put()', async () => {
    const alice = await connectPeer()
    const bytes = noise(40_000, 9)
    const cid = await alice.dht.put(bytes)
    expect(CID.parse(cid).code).toBe(0x55)
    const bob = await connectPeer()
    const progressEvents: unknown[] = []
    expect(
      same(
        await bob.dht.get(cid, { onProgress: (_, progress) => progressEvents.push(progress) }),
        bytes,
      ),
    ).toBe(true)
    expect(progressEvents).toEqual([{ bytes: 40_000, total: 40_000 }])
    expect(same(await alice.dht.get(CID.parse(cid)), bytes)).toBe(true)
  })

  it('makes BLAKE3 CIDs for a single value, a single block and a tree of blocks, which another peer can get()', async () => {
    const [alice, bob] = (await openPeers(edge.url, 2)) as [DhtPeer, DhtPeer]
    for (const length of [1_000, 100_000, 600_000]) {
      const bytes = noise(length, 33)
      const cid = CID.parse(await alice.dht.put(bytes, { hash: 'blake3' }))
      expect(cid.multihash.code).toBe(0x1e)

      if (cid.code === 0x55) {
        expect(same(cid.multihash.digest, blake3(bytes))).toBe(true)
      }

      expect(same(await bob.dht.get(cid), bytes)).toBe(true)
    }

    await expect(alice.dht.put(noise(1, 1), { hash: loosely('md5') })).rejects.toThrow(/put: hash/)
  })

  it('finds other peers by capability, until they withdraw it', async () => {
    const [alice, bob, carol] = [await connectPeer(), await connectPeer(), await connectPeer()]
    const find = async (capability: string) =>
      (await carol.dht.peers({ capability })).map(({ peer }) => peer).sort()
    await alice.dht.announce({ capabilities: ['gpu', 'cache/1'], rooms: ['farm'] })
    await bob.dht.announce({ capabilities: ['gpu'] })
    await carol.dht.announce({ capabilities: ['gpu'] })
    expect(await find('gpu')).toEqual([alice.id, bob.id].sort())
    expect(await carol.dht.peers({ capability: 'gpu', limit: 1 })).toHaveLength(1)
    expect(await carol.dht.peers({ capability: 'cache/1' })).toMatchObject([
      { peer: alice.id, rooms: ['farm'] },
    ])
    expect(await find('unheard-of')).toEqual([])
    await alice.dht.announce({ capabilities: ['cache/1'] })

    // The edge's Worker isolate caches the announcement for a few seconds.
    await expect.poll(() => find('gpu')).toEqual([bob.id])
    await expect(find('GPU')).rejects.toThrow(RangeError)
  })

  it('skips a peer that is listed under a capability but has no announcement', async () => {
    const [alice, mallory, carol] = [await connectPeer(), await connectPeer(), await connectPeer()]
    await alice.dht.announce({ capabilities: ['archive'] })
    const listing = createCid(
      RAW,
      await hash.sha256(new TextEncoder().encode('waypost/1 capability archive')),
    )
    await mallory.dht.provide(listing)
    expect(await carol.dht.providers(listing)).toHaveLength(2)
    expect(await carol.dht.peers({ capability: 'archive' })).toMatchObject([{ peer: alice.id }])
  })

  it('rejects lookups of unknown keys with `not-found`, and lists no providers for them', async () => {
    const alice = await connectPeer()
    const cid = NOBODYS
    expect(await codeOf(alice.dht.get(cid))).toBe('not-found')
    expect(await codeOf(alice.dht.resolve(alice.id, 'nothing'))).toBe('not-found')
    expect(await codeOf(alice.dht.findPeer(alice.id))).toBe('not-found')
    expect(await alice.dht.providers(cid)).toEqual([])
  })

  it('resolves a name to the text or bytes that its owner last published', async () => {
    const alice = await connectPeer()
    const bob = await connectPeer()
    const startMs = Date.now()
    const first = await alice.dht.publish('profile', 'hello', { ttlMs: HOUR })
    expect(first.sequence).toBe(1n)
    expect(Math.abs(first.expiresAt - startMs - HOUR)).toBeLessThan(MINUTE)
    expect(await bob.dht.resolve(alice.id, 'profile')).toEqual({ value: 'hello', ...first })
    const bytes = Uint8Array.of(0, 1, 2)
    const [second, third] = await Promise.all([
      alice.dht.publish('profile', bytes),
      alice.dht.publish('other', 'apart'),
    ])
    expect([second.sequence, third.sequence]).toEqual([2n, 1n])
    expect((await alice.dht.resolve(alice.id, 'profile')).value).toEqual(bytes)
    expect((await bob.dht.resolve(alice.id, 'other')).value).toBe('apart')
  })

  it("returns a peer's announcement, and does not rewrite an unchanged announcement", async () => {
    const alice = await connectPeer()
    const about = {
      addresses: ['https://example.com/alice'],
      capabilities: ['chat/1'],
      rooms: ['lobby'],
      mailbox: true,
      region: 'weur',
    }

    const announced = await alice.dht.announce(about)
    const bob = await connectPeer()
    expect(await bob.dht.findPeer(alice.id)).toEqual({ ...about, ...announced })
    expect(await alice.dht.announce(about)).toEqual(announced)
    expect((await alice.dht.announce({ ...about, rooms: [] })).sequence).toBe(
      announced.sequence + 1n,
    )
  })

  it('lists a peer as the provider of every CID that it provided in one call', async () => {
    const alice = await connectPeer()
    const cids = await Promise.all(
      Array.from({ length: 5 }, async (_, i) => {
        const digest = new Uint8Array(await crypto.subtle.digest('SHA-256', noise(10, i + 900)))
        return CID.createV1(0x55, (await import('multiformats/hashes/digest')).create(0x12, digest))
      }),
    )

    const { expiresAt } = await alice.dht.provide([...cids, `${cids[0]}`], { ttlMs: HOUR })
    const bob = await connectPeer()

    for (const cid of cids) {
      expect(await bob.dht.providers(cid)).toEqual([{ peer: alice.id, region: '', expiresAt }])
    }
  })
})

describe('DHT with a persistent identity', () => {
  it('continues the sequence numbers of its names after a restart, and on another device', async () => {
    const before = await connectsAs('carol')
    await before.dht.publish('page', 'one')
    await before.dht.publish('page', 'two')
    await before.waypost.close()
    const again = await connectsAs('carol')
    expect((await again.dht.publish('page', 'three')).sequence).toBe(3n)
    await again.waypost.close()
    const backup = await identitiesIn(directory).export('carol', 'a passphrase')
    const elsewhere = join(directory, 'elsewhere')
    await identitiesIn(elsewhere).import('carol', backup, 'a passphrase')
    const other = await openPeer(edge.url, { identity: 'carol', directory: elsewhere })
    expect(other.id).toBe(again.id)
    expect((await other.dht.publish('page', 'four')).sequence).toBe(4n)
    expect((await other.dht.publish('page', 'five')).sequence).toBe(5n)
    await other.waypost.close()

    // The first device learns the latest sequence number from the edge.
    const first = await connectsAs('carol')
    expect((await first.dht.publish('page', 'six')).sequence).toBe(6n)
  })

  it('re-advertises all its stored content in one request when it first uses the DHT after a restart', async () => {
    const before = await connectsAs('frank')
    for (const seed of [21, 22]) {
      await before.dht.put(noise(80_000, seed))
    }

    await before.waypost.close()
    const watch = watchHttp()
    const again = await connectsAs('frank')
    expect(await codeOf(again.dht.resolve(again.id, 'nothing'))).toBe('not-found')
    const provided = () =>
      watch.fetched.filter((url) => new URL(url).pathname === '/v1/dht/providers')
    await expect.poll(provided).toHaveLength(1)
    watch.stop()
  })

  it('rejects a version of a name that is older than one it saw before a restart', async () => {
    const [alice, before] = [await connectPeer(), await connectsAs('erin')]
    await alice.dht.publish('name', 'before')
    expect((await connectPeer().then(({ dht }) => dht.resolve(alice.id, 'name'))).value).toBe(
      'before',
    )
    const url = `${edge.url}/v1/dht/records/${await nameOf(alice, 'name')}`
    const old = await fetch(url)
    expect(old.status).toBe(200)
    await alice.dht.publish('name', 'after')
    await expect
      .poll(async () => (await before.dht.resolve(alice.id, 'name')).value, { timeout: 20_000 })
      .toBe('after')
    await before.waypost.close()
    const again = await connectsAs('erin')
    const real = globalThis.fetch
    globalThis.fetch = async (input, init) =>
      String(input).startsWith(url) ? old.clone() : real(input, init)
    const code = await codeOf(again.dht.resolve(alice.id, 'name')).finally(() => {
      globalThis.fetch = real
    })
    expect(code).toBe('unverified')
    expect(reportOf(again.waypost).drops).toEqual({ stale: 1 })
    expect((await again.dht.resolve(alice.id, 'name')).value).toBe('after')
  })

  it('serves stored content after a restart, until forget() is called', async () => {
    const room = newRoom()
    const bytes = noise(600_000)
    const before = await connectsAs('dora')
    const cid = await before.dht.put(bytes)
    await before.waypost.close()
    const again = await connectsAs('dora')
    expect(same(await again.dht.get(cid), bytes)).toBe(true)
    const bob = await connectPeer()
    await Promise.all([again.waypost.room(room).ready, bob.waypost.room(room).ready])
    expect(same(await bob.dht.get(cid), bytes)).toBe(true)
    await again.dht.forget(cid)
    const carol = await connectPeer()
    await carol.waypost.room(room).ready
    expect(await codeOf(carol.dht.get(cid))).toBe('not-found')
  })
})

describe('DHT content of several blocks', () => {
  it('is fetched from its providers, and a reader can become a provider', async () => {
    const bytes = noise(1_500_000, 7)
    const [alice, bob, carol] = (await openPeers(edge.url, 3)) as [DhtPeer, DhtPeer, DhtPeer]
    const progressEvents: unknown[] = []
    const cid = await alice.dht.put(bytes, {
      onProgress: (_, progress) => progressEvents.push(progress),
    })
    expect(progressEvents.at(-1)).toEqual({ bytes: bytes.length, total: bytes.length })
    expect(CID.parse(cid).code).toBe(0x70)
    expect(same(await bob.dht.get(cid, { provide: true }), bytes)).toBe(true)
    expect((await carol.dht.providers(cid)).map(({ peer }) => peer).sort()).toEqual(
      [alice.id, bob.id].sort(),
    )
    await alice.waypost.close()
    expect(same(await carol.dht.get(cid), bytes)).toBe(true)
    await expect
      .poll(() => reportOf(carol.waypost).links.map(({ streams }) => streams))
      .toEqual([0, 0])
  })

  it('arrives when twelve files are fetched at once', async () => {
    const [alice, bob] = (await openPeers(edge.url, 2)) as [DhtPeer, DhtPeer]
    const files = Array.from({ length: 12 }, (_, i) => noise(280_000, 100 + i))
    const cids = await Promise.all(files.map((bytes) => alice.dht.put(bytes)))
    const got = await Promise.all(cids.map((cid) => bob.dht.get(cid)))
    expect(got.every((bytes, i) => same(bytes, files[i] as Uint8Array))).toBe(true)
  })

  it('comes from its provider when it is a single block that is too large for the edge', async () => {
    const [alice, bob] = (await openPeers(edge.url, 2)) as [DhtPeer, DhtPeer]
    const bytes = noise(100_000, 9)
    const cid = await alice.dht.put(bytes)
    expect(CID.parse(cid).code).toBe(0x55)
    expect(same(await bob.dht.get(cid), bytes)).toBe(true)
  })

  it('fails with `peer-unreachable` if its provider shares no room with the reader', async () => {
    const [alice, bob] = await Promise.all([connectPeer(), connectPeer()])
    const cid = await alice.dht.put(noise(300_000, 11))
    expect(await codeOf(bob.dht.get(cid))).toBe('peer-unreachable')
  })

  it('stops downloading when the signal is aborted', async () => {
    const [alice, bob] = (await openPeers(edge.url, 2)) as [DhtPeer, DhtPeer]
    const cid = await alice.dht.put(noise(4_000_000, 13))
    const stop = new AbortController()
    const got = bob.dht.get(cid, {
      signal: stop.signal,
      onProgress: (_, { bytes }) => bytes > 500_000 && stop.abort('enough'),
    })
    const error = await got.catch((problem: unknown) => problem)
    expect(error).toMatchObject({ code: 'aborted', cause: 'enough' })
    await expect.poll(() => reportOf(alice.waypost).links[0]?.streams).toBe(0)
  })
})

describe('DHT argument errors', () => {
  it.each<[string, (peer: DhtPeer) => Promise<unknown>, new () => Error, RegExp]>([
    [
      'content that is not bytes',
      ({ dht }) => dht.put(loosely('text')),
      TypeError,
      /put: the content must be/,
    ],
    [
      'a misspelt option',
      ({ dht }) => dht.put(new Uint8Array(1), loosely({ ttl: 1 })),
      TypeError,
      /put: unknown option 'ttl'/,
    ],
    [
      'a TTL that is too long',
      ({ dht }) => dht.publish('a', 'b', { ttlMs: 49 * HOUR }),
      RangeError,
      /publish: ttlMs/,
    ],
    [
      'a TTL that is too short',
      ({ dht }) => dht.publish('a', 'b', { ttlMs: 1_000 }),
      RangeError,
      /publish: ttlMs must be at least/,
    ],
    ['an empty name', ({ dht }) => dht.publish('', 'b'), RangeError, /publish: the name/],
    [
      'a long name',
      ({ dht }) => dht.resolve('b', 'é'.repeat(33)),
      RangeError,
      /a peer id|resolve: the name/,
    ],
    [
      'a value of the wrong type',
      ({ dht }) => dht.publish('a', loosely(7)),
      TypeError,
      /publish: the value/,
    ],
    ['a malformed CID', ({ dht }) => dht.get('nonsense'), RangeError, /get: not a CID/],
    ['a number for a CID', ({ dht }) => dht.get(loosely(7)), TypeError, /get: a CID must be/],
    [
      'a CID with an unsupported hash',
      ({ dht }) => dht.providers('bafkqaaa'),
      RangeError,
      /providers: the CID's hash/,
    ],
    [
      'a CID that does not refer to a file',
      ({ dht }) => dht.get('bafyreigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi'),
      RangeError,
      /get: the CID must refer to/,
    ],
    ['an empty list of CIDs', ({ dht }) => dht.provide([]), RangeError, /provide: expected 1 to/],
    [
      'a limit of zero',
      ({ dht }) => dht.providers(NOBODYS, { limit: 0 }),
      RangeError,
      /providers: limit/,
    ],
    ['a malformed peer id', ({ dht }) => dht.findPeer('bob'), RangeError, /a peer id/],
    [
      'a signal that is not an AbortSignal',
      ({ id, dht }) => dht.findPeer(id, { signal: loosely({}) }),
      TypeError,
      /findPeer: signal/,
    ],
    [
      'an unknown announcement field',
      ({ dht }) => dht.announce(loosely({ name: 'x' })),
      TypeError,
      /announce: unknown option 'name'/,
    ],
    ['an empty room name', ({ dht }) => dht.announce({ rooms: [''] }), RangeError, /announcement/],
    [
      'a callback that is not a function',
      ({ dht, id }) => dht.get(loosely(id), { onProgress: loosely(1) }),
      TypeError,
      /get: onProgress/,
    ],
  ])('are thrown for an invalid argument (%s)', async (_, act, kind, message) => {
    const error = await act(await connectPeer()).catch((problem: unknown) => problem)
    expect(error).toBeInstanceOf(kind)
    expect((error as Error).message).toMatch(message)
  })

  it('use specific error codes for oversized values, aborted signals and closed clients', async () => {
    const { id, waypost, dht } = await connectPeer()
    expect(await codeOf(dht.publish('a', 'x'.repeat(4_096)))).toBe('too-large')
    expect(await codeOf(dht.put(new Uint8Array(64 * 2 ** 20 + 1)))).toBe('too-large')
    expect(await codeOf(dht.get(NOBODYS, { signal: AbortSignal.abort() }))).toBe('aborted')
    await waypost.close()
    expect(await codeOf(dht.resolve(id, 'a'))).toBe('closed')
  })
})
