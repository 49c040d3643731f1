// Uses an edge as the router of an unmodified IPFS client. Helia's own client calls every route of
// the Delegated Routing V1 API.

import {
  type DelegatedRoutingV1HttpApiClient,
  delegatedRoutingV1HttpApiClient,
} from '@helia/delegated-routing-v1-http-api-client'
import { generateKeyPair } from '@libp2p/crypto/keys'
import { defaultLogger } from '@libp2p/logger'
import { createIPNSRecord, marshalIPNSRecord, unmarshalIPNSRecord } from 'ipns'
import { base36 } from 'multiformats/bases/base36'
import { base58btc } from 'multiformats/bases/base58'
import { CID } from 'multiformats/cid'
import { create } from 'multiformats/hashes/digest'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { chooseSuite } from '../../../protocol/core/crypto/suite-selector.ts'
import { identityFromSeed, type Signer } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { signProviderList } from '../../../protocol/dht/crypto/provider-list.ts'
import { signRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import { encodeAnnouncement } from '../../../protocol/dht/records/announcement.ts'
import { passFor } from '../../support/clients/passes.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const [RAW, LIBP2P_KEY, SHA2_256] = [0x55, 0x72, 0x12]
const ADDRESS = '/dns4/peer.example/tcp/443/wss'

const suite = await chooseSuite({
  subtle: crypto.subtle as unknown as Subtle,
  random: (length) => crypto.getRandomValues(new Uint8Array(length)),
})

let edge: LocalEdge
let router: DelegatedRoutingV1HttpApiClient

beforeAll(async () => {
  edge = await LocalEdge.start()
  router = delegatedRoutingV1HttpApiClient({ url: edge.url })({ logger: defaultLogger() } as never)
})
afterAll(() => edge.stop())

const randomKey = () => crypto.getRandomValues(new Uint8Array(32))
const cidOf = (digest: Uint8Array, codec = RAW) => CID.createV1(codec, create(SHA2_256, digest))

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = []
  for await (const item of items) {
    list.push(item)
  }

  return list
}

async function send(
  peer: Signer,
  path: string,
  method: string,
  type: string,
  body: Uint8Array,
): Promise<void> {
  const headers = { Authorization: `Bearer ${await passFor(peer.id)}`, 'Content-Type': type }
  const sent = await fetch(`${edge.url}${path}`, {
    method,
    headers,
    body: body as Uint8Array<ArrayBuffer>,
  })

  expect(sent.status).toBe(201)
}

async function newPeer(
  addresses: readonly string[],
  capabilities: readonly string[] = [],
): Promise<Signer> {
  const peer = await identityFromSeed(suite, randomKey())
  const value = encodeAnnouncement({
    addresses,
    capabilities,
    rooms: [],
    mailbox: false,
    region: '',
  })

  const terms = {
    kind: 'announcement',
    sequence: 1n,
    createdMs: Date.now(),
    ttlSeconds: 600,
    value,
  } as const

  const { bytes } = await signRecord(suite, peer, terms)
  await send(
    peer,
    `/v1/dht/records/${peerIdText(peer.id)}`,
    'PUT',
    'application/vnd.waypost.record',
    bytes,
  )

  return peer
}

async function provides(peer: Signer, key: Uint8Array): Promise<void> {
  const list = await signProviderList(peer, [key], {
    ttlSeconds: 600,
    region: '',
    createdMs: Date.now(),
  })

  await send(peer, '/v1/dht/providers', 'POST', 'application/octet-stream', list)
}

const digestOf = ({ ID }: { ID: CID }) => [...ID.multihash.digest]

describe('IPFS client', () => {
  it('finds the providers of a CID, and their addresses', async () => {
    const key = randomKey()
    const peer = await newPeer(
      [ADDRESS, 'https://not.a.multiaddr'],
      ['transport-ipfs-gateway-http'],
    )
    await provides(peer, key)
    const [found, ...more] = await all(router.getProviders(cidOf(key)))
    expect([digestOf(found as { ID: CID }), more]).toEqual([[...peer.id], []])
    expect(found?.Addrs.map(String)).toEqual([ADDRESS])
    expect(found?.Protocols).toEqual(['transport-ipfs-gateway-http'])
  })

  it('can filter providers by address and protocol', async () => {
    const key = randomKey()
    await provides(await newPeer([ADDRESS], ['transport-bitswap']), key)
    const count = async (filters: { filterAddrs?: string[]; filterProtocols?: string[] }) =>
      (await all(router.getProviders(cidOf(key), filters))).length
    expect(await count({ filterAddrs: ['wss'] })).toBe(1)
    expect(await count({ filterAddrs: ['quic-v1'] })).toBe(0)
    expect(await count({ filterAddrs: ['!wss'] })).toBe(0)
    expect(await count({ filterProtocols: ['transport-bitswap'] })).toBe(1)
    expect(await count({ filterProtocols: ['unknown'] })).toBe(0)
  })

  it('gets an empty list for unknown keys', async () => {
    expect(await all(router.getProviders(cidOf(randomKey())))).toEqual([])
    expect(await all(router.getPeers(cidOf(randomKey(), LIBP2P_KEY)))).toEqual([])
  })

  it('finds a peer, and the peers nearest to a key', async () => {
    const peer = await newPeer([ADDRESS])
    const [found] = await all(router.getPeers(cidOf(peer.id, LIBP2P_KEY)))
    expect([digestOf(found as { ID: CID }), found?.Addrs.map(String)]).toEqual([
      [...peer.id],
      [ADDRESS],
    ])
    const [nearest] = await all(router.getClosestPeers(cidOf(peer.id, LIBP2P_KEY)))
    expect(digestOf(nearest as { ID: CID })).toEqual([...peer.id])
  })

  it('gets an empty list for an IPFS peer, however its id is encoded', async () => {
    const { publicKey } = await generateKeyPair('Ed25519')
    const cid = publicKey.toCID()
    for (const id of [`${cid}`, cid.toString(base36), base58btc.baseEncode(cid.multihash.bytes)]) {
      const answer = await fetch(`${edge.url}/routing/v1/peers/${id}`)
      expect([answer.status, await answer.json()]).toEqual([200, { Peers: [] }])
    }
  })

  it('publishes and resolves an IPNS name, and cannot replace the record with an older one', async () => {
    const key = await generateKeyPair('Ed25519')
    const name = key.publicKey.toCID()
    const made = async (value: string, sequence: bigint, lifetimeMs = 3_600_000) =>
      marshalIPNSRecord(await createIPNSRecord(key, `/ipfs/${value}`, sequence, lifetimeMs))
    await expect(router.getIPNS(name)).rejects.toThrow('No matching records found')
    const [first, second] = [cidOf(randomKey()).toString(), cidOf(randomKey()).toString()]
    await router.putIPNS(name, await made(first, 1n))
    await router.putIPNS(name, await made(second, 2n))
    await expect(router.putIPNS(name, await made(first, 1n))).rejects.toThrow(
      'status other than 200',
    )
    expect(unmarshalIPNSRecord(await router.getIPNS(name)).value).toBe(`/ipfs/${second}`)
    const stranger = (await generateKeyPair('Ed25519')).publicKey.toCID()
    await expect(router.putIPNS(stranger, await made(second, 3n))).rejects.toThrow(
      'status other than 200',
    )
  })

  it('gets JSON by default, and an error with a code for an invalid CID', async () => {
    const asked = await fetch(`${edge.url}/routing/v1/providers/${cidOf(randomKey())}`)
    expect([asked.headers.get('Content-Type'), await asked.json()]).toEqual([
      'application/json',
      { Providers: [] },
    ])
    expect(asked.headers.get('Access-Control-Allow-Origin')).toBe('*')
    const wrong = await fetch(`${edge.url}/routing/v1/providers/nonsense`)
    expect([
      wrong.status,
      ((await wrong.json()) as { error: { code: string } }).error.code,
    ]).toEqual([422, 'unprocessable'])
  })
})
