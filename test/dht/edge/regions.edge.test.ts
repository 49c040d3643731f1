// Tests a DHT with three regions. Records written in one region must be readable in the others,
// even if some regions fail or lag behind.

import { env } from 'cloudflare:workers'
import { describe, expect, it } from 'vitest'
import type { Signer } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { parseShardName, rootPrefix, shardObjectName } from '../../../protocol/dht/key-space.ts'
import { readSignedRecord } from '../../../protocol/dht/records/signed-record.ts'
import type { Key, ShardRequest } from '../../../protocol/dht/types.ts'
import type { ShardNamespace } from '../../../workers/dht/shard-client.ts'
import { askWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../support/clients/passes.ts'
import {
  newPeer,
  ORIGIN,
  RECORD_TYPE,
  randomBytes,
  signAnnouncement,
  signName,
} from './http.edge.ts'

const DHT_REGIONS = 'weur, enam,apac'
type Site = '' | 'enam' | 'apac'
const EVERYWHERE: readonly Site[] = ['', 'enam', 'apac']

const shards = (env as unknown as { readonly SHARDS: ShardNamespace }).SHARDS

/** Returns the shard namespace with the given regions made unreachable. */
function without(...cut: readonly Site[]): ShardNamespace {
  return {
    getByName(name, options) {
      const region = parseShardName(name)?.region ?? ''
      if (cut.some((site) => site === region)) {
        throw new Error('the region is down')
      }

      return shards.getByName(name, options)
    },
  }
}

const CONTINENTS = { weur: ['EU', 2], enam: ['NA', -75], apac: ['AS', 100] } as const

interface Terms {
  readonly near?: keyof typeof CONTINENTS
  readonly through?: ShardNamespace
  readonly as?: Signer
  readonly body?: Uint8Array
  readonly regions?: string
}

let networks = 0
const newNetwork = () => `regions-${networks++}`

async function fetchEdge(network: string, path: string, asking: Terms = {}): Promise<Response> {
  const { near = 'weur', through = shards, as, body, regions = DHT_REGIONS } = asking
  const [continent, longitude] = CONTINENTS[near]
  const headers = {
    'Content-Type': RECORD_TYPE,
    ...(as && { Authorization: `Bearer ${await passFor(as.id, { network })}` }),
  }
  const init = {
    method: body ? 'PUT' : 'GET',
    headers,
    body,
    cf: { continent, longitude: `${longitude}` },
  }

  const url = `${ORIGIN}/v1/dht/${path}?network=${network}`
  return askWith({ SHARDS: through, DHT_REGIONS: regions }, url, init)
}

const put = (
  network: string,
  name: { key: Key; bytes: Uint8Array },
  as: Signer,
  asking: Terms = {},
) => fetchEdge(network, `records/${peerIdText(name.key)}`, { ...asking, as, body: name.bytes })

const get = (network: string, key: Key, asking: Terms = {}) =>
  fetchEdge(network, `records/${peerIdText(key)}`, asking)

async function keptIn(site: Site, network: string, key: Key): Promise<Uint8Array | undefined> {
  const request: ShardRequest = { kind: 'get', key }
  const [answer] = await shards
    .getByName(shardObjectName(network, rootPrefix(key), site))
    .execute([request], 'local')

  return answer?.kind === 'record' ? answer.bytes : undefined
}

async function sequenceOf(response: Response): Promise<bigint | undefined> {
  expect(response.status).toBe(200)
  return readSignedRecord(new Uint8Array(await response.arrayBuffer()))?.sequence
}

describe('DHT in three regions', () => {
  it('stores a record in every region', async () => {
    const [network, peer] = [newNetwork(), await newPeer()]
    const name = await signName(peer)
    expect((await put(network, name, peer, { near: 'enam' })).status).toBe(201)

    // The region that received the request stores the record before it answers.
    expect(await keptIn('enam', network, name.key)).toEqual(name.bytes)

    for (const site of EVERYWHERE) {
      await expect.poll(() => keptIn(site, network, name.key)).toEqual(name.bytes)
    }
  })

  it('finds a record in another region if the nearest one lacks it', async () => {
    const [network, peer] = [newNetwork(), await newPeer()]
    const name = await signName(peer)
    expect((await put(network, name, peer, { through: without('enam', 'apac') })).status).toBe(201)
    expect(await keptIn('apac', network, name.key)).toBeUndefined()
    expect(await sequenceOf(await get(network, name.key, { near: 'apac' }))).toBe(1n)
    expect((await get(network, randomBytes(32), { near: 'apac' })).status).toBe(404)
  })

  it('keeps reading and writing while one region is down', async () => {
    const [network, peer] = [newNetwork(), await newPeer()]
    const through = without('')
    const name = await signAnnouncement(peer)
    expect((await put(network, name, peer, { through })).status).toBe(201)
    expect(await keptIn('', network, name.key)).toBeUndefined()
    expect((await get(network, name.key, { through })).status).toBe(200)
    const { peers } = (await (
      await fetchEdge(network, `peers/${peerIdText(name.key)}`, { through })
    ).json()) as {
      peers: { id: string }[]
    }

    expect(peers.map(({ id }) => id)).toEqual([peerIdText(peer.id)])

    // The other regions answer that there is no such record.
    expect((await get(network, randomBytes(32), { through })).status).toBe(404)
    const all = without(...EVERYWHERE)
    expect((await get(network, randomBytes(32), { through: all })).status).toBe(500)
  })

  it('serves an old record from a lagging region until the owner writes again', async () => {
    const [network, peer] = [newNetwork(), await newPeer()]
    const [first, second] = [await signName(peer), await signName(peer, { sequence: 2n })]
    await put(network, first, peer)

    for (const site of EVERYWHERE) {
      await expect.poll(() => keptIn(site, network, first.key)).toEqual(first.bytes)
    }

    expect((await put(network, second, peer, { through: without('enam') })).status).toBe(201)
    expect(await sequenceOf(await get(network, first.key, { near: 'enam' }))).toBe(1n)

    // Sending the old record to the lagging region does not replace the newer record in the other
    // regions.
    expect((await put(network, first, peer, { near: 'enam' })).status).toBe(200)
    expect((await put(network, first, peer)).status).toBe(409)
    expect((await put(network, second, peer)).status).toBe(200)

    for (const site of EVERYWHERE) {
      await expect.poll(() => keptIn(site, network, first.key)).toEqual(second.bytes)
    }
  })

  it('accepts an empty DHT_REGIONS setting, and rejects an invalid one', async () => {
    const [network, peer] = [newNetwork(), await newPeer()]
    const name = await signName(peer)
    expect((await put(network, name, peer, { regions: '' })).status).toBe(201)
    expect(await keptIn('', network, name.key)).toEqual(name.bytes)

    for (const regions of ['weur,nowhere', 'weur,weur', ',']) {
      expect((await get(network, name.key, { regions })).status).toBe(500)
    }
  })
})
