// Tests the DHT's HTTP API, which must store and return valid records and refuse invalid ones.

import { describe, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { blake3Of } from '../../../protocol/dht/crypto/blake3.ts'
import { verifyProvidedKey } from '../../../protocol/dht/crypto/provider-list.ts'
import { verifyRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import { compareDistance, rootPrefix } from '../../../protocol/dht/key-space.ts'
import { DHT_VALUE_BYTES_MAX } from '../../../protocol/dht/limits.ts'
import { tryDecodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { readSignedRecord } from '../../../protocol/dht/records/signed-record.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'
import {
  cidOf,
  cidText,
  fetchEdge,
  newPeer,
  postProviderList,
  putRecord,
  putValue,
  RECORD_TYPE,
  randomBytes,
  signAnnouncement,
  signName,
  suite,
} from './http.edge.ts'
import { shardObject } from './shard-objects.edge.ts'

const codeOf = async (response: Response) =>
  ((await response.json()) as { error: { code: string } }).error.code
const bytesOf = async (response: Response) => new Uint8Array(await response.arrayBuffer())

interface ProvidersBody {
  readonly heads: readonly string[]
  readonly providers: readonly {
    peer: string
    head: number
    index: number
    path: string
    expiresAt: number
  }[]
}

describe('DHT value over HTTP', () => {
  it('can be read by its CID without a pass, and cached until it expires', async () => {
    freezeClock()
    const [peer, bytes] = [await newPeer(), randomBytes(1_000)]
    const put = await putValue(peer, bytes, '?ttl=600')
    expect(put.status).toBe(201)
    const { expiresAt } = (await put.json()) as { expiresAt: number }
    expect(Math.abs(expiresAt - Date.now() - 600_000)).toBeLessThan(10_000)
    const got = await fetchEdge(`/v1/dht/records/${await cidOf(bytes)}`)
    expect(got.status).toBe(200)
    expect(got.headers.get('Cache-Control')).toMatch(/^public, max-age=(59\d|600), immutable$/)
    expect(await bytesOf(got)).toEqual(bytes)
  })

  it('has no body in the response to a conditional or HEAD request', async () => {
    const [peer, bytes] = [await newPeer(), randomBytes(1_000)]
    await putValue(peer, bytes)
    const path = `/v1/dht/records/${await cidOf(bytes)}`
    const head = await fetchEdge(path, { method: 'HEAD' })
    expect([head.status, head.headers.get('Content-Type')]).toEqual([
      200,
      'application/octet-stream',
    ])
    expect(await bytesOf(head)).toEqual(new Uint8Array())
    const tag = head.headers.get('ETag') ?? ''
    const again = await fetchEdge(path, { headers: { 'If-None-Match': `"another", W/${tag}` } })
    expect([again.status, again.headers.get('ETag')]).toEqual([304, tag])
    expect(again.headers.get('Cache-Control')).toMatch(/immutable$/)
    expect(await bytesOf(again)).toEqual(new Uint8Array())
    expect((await fetchEdge(path, { headers: { 'If-None-Match': '"another"' } })).status).toBe(200)
  })

  it('is not written again if it is already stored', async () => {
    const [peer, bytes] = [await newPeer(), randomBytes(100)]
    expect((await putValue(peer, bytes)).status).toBe(201)
    expect((await putValue(peer, bytes)).status).toBe(200)
  })

  it('can have a BLAKE3 CID', async () => {
    const [peer, bytes] = [await newPeer(), randomBytes(100)]
    const cid = cidText(blake3Of(bytes), 0x1e)
    const put = await fetchEdge(`/v1/dht/records/${cid}`, { as: peer, method: 'PUT', body: bytes })
    expect(put.status).toBe(201)
    expect(await bytesOf(await fetchEdge(`/v1/dht/records/${cid}`))).toEqual(bytes)
  })

  it('is not visible from another network', async () => {
    const [peer, bytes] = [await newPeer(), randomBytes(100)]
    await putValue(peer, bytes)
    const got = await fetchEdge(`/v1/dht/records/${await cidOf(bytes)}`, { network: 'another' })
    expect([got.status, await codeOf(got)]).toEqual([404, 'no-such-record'])
  })

  it('is refused with a wrong key, too many bytes or an invalid TTL', async () => {
    const peer = await newPeer()
    const put = (key: string, body: Uint8Array, query = '') =>
      fetchEdge(`/v1/dht/records/${key}${query}`, {
        as: peer,
        method: 'PUT',
        body: body as never,
      }).then(codeOf)
    const bytes = randomBytes(10)
    expect(await put(await cidOf(randomBytes(10)), bytes)).toBe('wrong-key')
    expect(await put(await cidOf(bytes), new Uint8Array(DHT_VALUE_BYTES_MAX + 1))).toBe('too-large')
    expect(await put(await cidOf(bytes), bytes, '?ttl=604801')).toBe('malformed')
    expect(await put(await cidOf(bytes), bytes, '?ttl=59')).toBe('expired')
    expect(await put('bafynonsense', bytes)).toBe('bad-name')
    expect(await put(cidText(randomBytes(20)), bytes)).toBe('bad-name')
  })
})

describe('DHT name over HTTP', () => {
  it('is returned in its latest version, exactly as its owner signed it', async () => {
    const peer = await newPeer()
    const [first, second] = [
      await signName(peer),
      await signName(peer, { sequence: 2n, value: utf8('new') }),
    ]
    expect((await putRecord(peer, first.key, first.bytes)).status).toBe(201)
    expect((await putRecord(peer, second.key, second.bytes)).status).toBe(201)
    const older = await putRecord(peer, first.key, first.bytes)
    expect([older.status, await codeOf(older)]).toEqual([409, 'stale'])
    const got = await fetchEdge(`/v1/dht/records/${peerIdText(first.key)}`)
    expect([got.headers.get('Content-Type'), got.headers.get('Cache-Control')]).toEqual([
      RECORD_TYPE,
      'no-cache',
    ])
    const record = await verifyRecord(suite, await bytesOf(got), first.key, Date.now())
    expect(record).toMatchObject({ kind: 'name', sequence: 2n, peer: peer.id })
  })

  it('is answered with 304 if the client already has the latest version', async () => {
    const peer = await newPeer()
    const [first, second] = [await signName(peer), await signName(peer, { sequence: 2n })]
    const path = `/v1/dht/records/${peerIdText(first.key)}`
    await putRecord(peer, first.key, first.bytes)
    const tag = (await fetchEdge(path)).headers.get('ETag') ?? ''
    const asks = async () => (await fetchEdge(path, { headers: { 'If-None-Match': tag } })).status
    expect(await asks()).toBe(304)
    await putRecord(peer, second.key, second.bytes)
    expect(await asks()).toBe(200)
  })

  it('is refused if another peer signed it, if it was altered, or if it expired', async () => {
    const [peer, other] = [await newPeer(), await newPeer()]
    const [own, others] = [await signName(peer), await signName(other)]
    const put = async (bytes: Uint8Array) => codeOf(await putRecord(peer, own.key, bytes))
    expect(await put(others.bytes)).toBe('wrong-key')
    const changed = own.bytes.with(own.bytes.length - 1, (own.bytes.at(-1) ?? 0) ^ 1)
    expect(await put(changed)).toBe('wrong-signature')
    expect(await put(own.bytes.slice(0, -1))).toBe('malformed')
    expect(await put((await signName(peer, { createdMs: Date.now() - 3_600_001 })).bytes)).toBe(
      'expired',
    )
    expect(await put((await signName(peer, { createdMs: Date.now() + 660_000 })).bytes)).toBe(
      'expired',
    )
  })

  it('is still found after its shard has split', async () => {
    const peer = await newPeer()
    const { key, bytes } = await signName(peer)
    expect((await putRecord(peer, key, bytes)).status).toBe(201)
    await shardObject('default', rootPrefix(key)).childSplit([rootPrefix(key)])
    expect(await bytesOf(await fetchEdge(`/v1/dht/records/${peerIdText(key)}`))).toEqual(bytes)
  })

  it('can be stored by a peer other than its owner', async () => {
    const [peer, friend] = [await newPeer(), await newPeer()]
    const { key, bytes } = await signName(peer)
    expect((await putRecord(friend, key, bytes)).status).toBe(201)
  })
})

describe('DHT peers over HTTP', () => {
  it('are listed closest to the target first, if they have announced themselves', async () => {
    const network = 'nearest'
    const peers = await Promise.all(Array.from({ length: 30 }, newPeer))
    for (const peer of peers) {
      const { key, bytes } = await signAnnouncement(peer, ['wss://peer.example'])
      const headers = { 'Content-Type': RECORD_TYPE }
      const put = { as: peer, network, method: 'PUT', headers, body: bytes as never }
      expect((await fetchEdge(`/v1/dht/records/${peerIdText(key)}`, put)).status).toBe(201)
    }

    const target = randomBytes(32)
    const got = await fetchEdge(`/v1/dht/peers/${peerIdText(target)}`, { network })
    const { peers: found } = (await got.json()) as {
      peers: readonly { id: string; record: string }[]
    }
    const nearest = peers.map(({ id }) => id).sort((a, b) => compareDistance(a, b, target))
    expect(found.map(({ id }) => id)).toEqual(nearest.slice(0, 20).map(peerIdText))
    const record = fromBase64url(found[0]?.record ?? '') as Uint8Array
    expect(
      tryDecodeAnnouncement(readSignedRecord(record)?.value ?? new Uint8Array())?.addresses,
    ).toEqual(['wss://peer.example'])
    const three = await fetchEdge(`/v1/dht/peers/${peerIdText(target)}?limit=3`, { network })
    expect(((await three.json()) as { peers: unknown[] }).peers.length).toBe(3)
    expect(
      (await fetchEdge(`/v1/dht/peers/${peerIdText(target)}?limit=0`, { network })).status,
    ).toBe(400)
  })
})

describe('DHT providers over HTTP', () => {
  it('can advertise 1,024 keys with one signature, and each key is served with its Merkle proof', async () => {
    const peer = await newPeer()
    const keys = Array.from({ length: 1_024 }, () => randomBytes(32))
    expect((await postProviderList(peer, keys)).status).toBe(201)

    for (const key of [keys[0], keys[511], keys[1_023]] as Uint8Array[]) {
      const got = await fetchEdge(`/v1/dht/providers/${cidText(key)}`)
      const { heads, providers } = (await got.json()) as ProvidersBody
      expect(providers.map(({ peer }) => parsePeerId(peer))).toEqual([peer.id])
      const [{ index, path }] = providers as [ProvidersBody['providers'][0]]
      const provided = { key, index, path: fromBase64url(path) as Uint8Array }
      const head = fromBase64url(heads[0] ?? '') as Uint8Array
      expect(await verifyProvidedKey(suite, head, provided, Date.now())).toMatchObject({
        peer: peer.id,
      })
    }
  })

  it('are listed with the providers in the requested region first', async () => {
    const key = randomBytes(32)
    const [here, there] = [await newPeer(), await newPeer()]
    await postProviderList(here, [key], 'weur')
    await postProviderList(there, [key], 'apac')
    const first = async (near: string) => {
      const got = await fetchEdge(`/v1/dht/providers/${cidText(key)}?near=${near}`)
      return ((await got.json()) as ProvidersBody).providers[0]?.peer
    }
    expect([await first('weur'), await first('apac')]).toEqual([
      peerIdText(here.id),
      peerIdText(there.id),
    ])
    expect((await fetchEdge(`/v1/dht/providers/${cidText(key)}?near=moon`)).status).toBe(400)
  })

  it("cannot submit another peer's list, or a list whose keys do not match its root", async () => {
    const [peer, other] = [await newPeer(), await newPeer()]
    const { signProviderList } = await import('../../../protocol/dht/crypto/provider-list.ts')
    const key = randomBytes(32)
    const body = (await signProviderList(peer, [key], {
      ttlSeconds: 600,
      region: '',
      createdMs: Date.now(),
    })) as Uint8Array<ArrayBuffer>

    const post = async (path: string, as: typeof peer, bytes: Uint8Array<ArrayBuffer>) =>
      codeOf(await fetchEdge(path, { as, method: 'POST', body: bytes }))
    expect(await post('/v1/dht/providers', other, body)).toBe('wrong-key')
    expect(await post(`/v1/dht/providers/${cidText(randomBytes(32))}`, peer, body)).toBe(
      'wrong-key',
    )
    const changed = body.slice()
    changed.set(randomBytes(32), body.length - 32)
    expect(await post('/v1/dht/providers', peer, changed)).toBe('wrong-key')
    expect(
      (await fetchEdge(`/v1/dht/providers/${cidText(key)}`, { as: peer, method: 'POST', body }))
        .status,
    ).toBe(201)
  })
})

describe('DHT passes', () => {
  it('are required for writes but not for reads', async () => {
    const bytes = randomBytes(10)
    const put = await fetchEdge(`/v1/dht/records/${await cidOf(bytes)}`, {
      method: 'PUT',
      body: bytes,
    })
    expect([put.status, await codeOf(put)]).toEqual([401, 'pass-missing'])
    const post = await fetchEdge('/v1/dht/providers', { method: 'POST', body: bytes })
    expect(await codeOf(post)).toBe('pass-missing')
    const remove = await fetchEdge(`/v1/dht/records/${await cidOf(bytes)}`, { method: 'DELETE' })
    expect([remove.status, remove.headers.get('Allow')]).toEqual([405, 'GET, HEAD, PUT, OPTIONS'])
  })
})
