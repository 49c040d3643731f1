// Tests the data centre cache. The Worker puts a value there on its first read, so that later reads
// need no shard. Other kinds of record are never cached there.

import { beforeAll, describe, expect, it } from 'vitest'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { encodeValue } from '../../../protocol/dht/records/record.ts'
import { cacheIfValue, VALUE_CACHE, valueCacheUrl } from '../../../workers/dht/verified-requests.ts'
import { ORIGIN } from '../../support/edge/request.ts'
import {
  fetchEdge,
  newPeer,
  putRecord,
  putValue,
  randomBytes,
  signName,
  suite,
} from './http.edge.ts'

let cache: Cache
beforeAll(async () => {
  cache = await caches.open(VALUE_CACHE)
})

const bytesOf = async (response: Response) => new Uint8Array(await response.arrayBuffer())
const cachedAt = (network: string, key: Uint8Array) =>
  cache.match(valueCacheUrl(ORIGIN, network, key))

/** Puts a value in the cache without storing it in any shard. */
async function onlyCached(network: string, aheadMs = 600_000) {
  const value = randomBytes(300)
  const key = await suite.hash.sha256(value)
  const record = encodeValue({ code: 0x12, ttlSeconds: 600, value })
  const headers = {
    'Cache-Control': 'public, max-age=600',
    'X-Expires-At': `${Date.now() + aheadMs}`,
  }
  await cache.put(valueCacheUrl(ORIGIN, network, key), new Response(record, { headers }))
  const path = `/v1/dht/records/${peerIdText(key)}`

  return { key, value, path }
}

describe('value cache', () => {
  it('gives the same response for a value as its shard would', async () => {
    const { value, path } = await onlyCached('default')
    const head = await fetchEdge(`${path}?of=value`, { method: 'HEAD' })
    expect([head.status, await bytesOf(head)]).toEqual([200, new Uint8Array()])
    const tag = head.headers.get('ETag') ?? ''
    const got = await fetchEdge(`${path}?of=value`)
    expect([got.status, got.headers.get('ETag')]).toEqual([200, tag])
    expect(got.headers.get('Cache-Control')).toMatch(/^public, max-age=(5\d\d|600), immutable$/)
    expect(await bytesOf(got)).toEqual(value)
    const again = await fetchEdge(`${path}?of=value`, { headers: { 'If-None-Match': tag } })
    expect([again.status, await bytesOf(again)]).toEqual([304, new Uint8Array()])
  })

  it('is not used for signed records, for other networks, or after the value expired', async () => {
    const [{ path }, over] = [await onlyCached('default'), await onlyCached('default', -1)]
    const statusOf = async (path: string, network?: string) =>
      (await fetchEdge(path, network === undefined ? {} : { network })).status
    expect(await statusOf(`${path}?of=signed`)).toBe(404)
    expect(await statusOf(path)).toBe(404)
    expect(await statusOf(`${path}?of=value`, 'another')).toBe(404)
    expect(await statusOf(`${over.path}?of=value`)).toBe(404)
    expect(await statusOf(`${path}?of=anything`)).toBe(400)
  })

  it('stores a value after its first read, until it expires', async () => {
    const [peer, bytes] = [await newPeer(), randomBytes(500)]
    const key = await suite.hash.sha256(bytes)
    await putValue(peer, bytes, '?ttl=600')
    expect(await cachedAt('default', key)).toBeUndefined()
    const got = await fetchEdge(`/v1/dht/records/${peerIdText(key)}?of=value`)
    await expect.poll(async () => (await cachedAt('default', key))?.status).toBe(200)
    const kept = (await cachedAt('default', key)) as Response
    expect(kept.headers.get('Cache-Control')).toMatch(/^public, max-age=(59\d|600)$/)
    expect(kept.headers.get('X-Expires-At')).toBe(got.headers.get('X-Expires-At'))
    expect((await bytesOf(kept)).subarray(6)).toEqual(bytes)
    expect(await cachedAt('another', key)).toBeUndefined()
  })
})

it('the value cache never stores signed records', async () => {
  const peer = await newPeer()
  const name = await signName(peer)
  await putRecord(peer, name.key, name.bytes)

  for (const query of ['', '?of=signed']) {
    expect((await fetchEdge(`/v1/dht/records/${peerIdText(name.key)}${query}`)).status).toBe(200)
  }

  expect((await fetchEdge(`/v1/dht/records/${peerIdText(name.key)}?of=value`)).status).toBe(404)
  void cacheIfValue(
    valueCacheUrl(ORIGIN, 'default', name.key),
    { kind: 'record', bytes: name.bytes, expiresAtMs: Date.now() + 9e5 },
    Date.now(),
  )

  // Cache writes happen in order, so once this later value is cached, any write of the signed
  // record would have finished too.
  const { key } = await onlyCached('default')
  expect(await cachedAt('default', key)).toBeDefined()
  expect(await cachedAt('default', name.key)).toBeUndefined()
})
