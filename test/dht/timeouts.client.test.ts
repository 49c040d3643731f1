// Tests that every DHT call settles even though the edge never answers.

import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { DhtCallOptions } from '../../client/dht/index.ts'
import { createDhtReader } from '../../client/dht/reader.ts'
import { codeOf } from '../support/clients/clients.ts'
import { type DhtPeer, openPeer } from './clients.ts'

const CID = 'bafkreigh2akiscaildcqabsyg3dfr6chu3fgpregiymsck7e7aqa4s52zy'
const silentEdge = createServer(() => {})

beforeAll(() => new Promise<void>((resolve) => silentEdge.listen(0, '127.0.0.1', resolve)))
afterAll(() => void silentEdge.close().closeAllConnections())

const silentUrl = () => `http://127.0.0.1:${(silentEdge.address() as AddressInfo).port}`
const openSilentPeer = () => openPeer(silentUrl())

async function codesOf({ id, dht }: DhtPeer, options: DhtCallOptions): Promise<string[]> {
  const calls = [
    dht.put(new Uint8Array(1), options),
    dht.get(CID, options),
    dht.publish('name', 'value', options),
    dht.resolve(id, 'name', options),
    dht.provide(CID, options),
    dht.providers(CID, options),
    dht.register('name', options),
    dht.discover('name', options),
    dht.findPeer(id, options),
    dht.announce({}, options),
    dht.peers(options),
  ]

  return [...new Set(await Promise.all(calls.map(codeOf)))]
}

it('rejects every DHT call once its timeoutMs has passed', async () => {
  expect(await codesOf(await openSilentPeer(), { timeoutMs: 50 })).toEqual(['timeout'])
})

it('rejects every DHT call when its signal is aborted', async () => {
  expect(await codesOf(await openSilentPeer(), { signal: AbortSignal.timeout(50) })).toEqual([
    'aborted',
  ])
})

it('rejects every DHT call when the client closes', async () => {
  const peer = await openSilentPeer()
  const codes = codesOf(peer, {})
  await peer.waypost.close()
  expect(await codes).toEqual(['closed'])
})

it('applies the timeout and the signal to a read without a client', async () => {
  const reader = createDhtReader({ edge: silentUrl() })
  expect(await codeOf(reader.get(CID, { timeoutMs: 50 }))).toBe('timeout')
  expect(await codeOf(reader.get(CID, { signal: AbortSignal.timeout(50) }))).toBe('aborted')
})
