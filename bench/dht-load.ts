// A common interface to our DHT and the baseline table, for reading and writing values of 1 KiB over HTTP.

import { createHash } from 'node:crypto'
import { concat } from '../protocol/core/base/bytes.ts'
import { platformSuite } from '../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../protocol/core/crypto/subtle-crypto.ts'
import { type Identity, identityFromSeed } from '../protocol/core/identity/keys.ts'
import { peerIdText } from '../protocol/core/identity/peer-id.ts'
import { signProvided } from '../protocol/dht/crypto/provider-list.ts'
import { ROOTS, rootOf, shardObjectName } from '../protocol/dht/key-space.ts'
import { encodeValue } from '../protocol/dht/records/record.ts'
import { SHARD_CALL_REQUESTS_MAX } from '../protocol/dht/shard/machine.ts'
import { SHA2_256 } from '../protocol/dht/types.ts'
import { passFor } from '../test/support/passes.ts'
import { Http } from './http.ts'
import type { Server } from './server.ts'

const VALUE_BYTES = 1_024
const TTL_S = 86_400
/** Number of values stored per call while filling a table. This is the maximum that a shard accepts. */
const FILL_VALUES = SHARD_CALL_REQUESTS_MAX

export interface Entry {
  readonly key: Uint8Array
  readonly value: Uint8Array
}

/** Sends a request, and resolves once the response has been verified. */
export type Act = () => Promise<unknown>

export interface Table {
  gets(entries: readonly Entry[]): Act[]
  puts(entries: readonly Entry[]): Act[]
  fill(entries: readonly Entry[]): Act[]
  /** Announces in a single request that a peer provides these keys. */
  provides(keys: readonly Uint8Array[]): Promise<Act>
  /** Returns how many requests have reached the Durable Objects that store the data. */
  reached(): Promise<number>
}

export async function openTable(server: Server): Promise<Table> {
  if (server.side === 'bare') return new BareTable(server)
  const suite = await platformSuite(crypto.subtle as unknown as Subtle)
  const peer = await identityFromSeed(suite, crypto.getRandomValues(new Uint8Array(32)))
  return new OurTable(server, peer, await passFor(peer.id))
}

const recordOf = (value: Uint8Array) => encodeValue({ code: SHA2_256, ttlSeconds: TTL_S, value })

const noise = new Uint8Array(VALUE_BYTES).map(() => Math.random() * 256)
let created = 0

export function newEntries(count: number): Entry[] {
  return Array.from({ length: count }, () => {
    const value = noise.slice()
    new DataView(value.buffer).setUint32(0, created++)
    return { key: new Uint8Array(createHash('sha256').update(value).digest()), value }
  })
}

function inBatches<Item>(items: readonly Item[], size: number): Item[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, i) =>
    items.slice(i * size, (i + 1) * size),
  )
}

class OurTable implements Table {
  readonly #peer: Identity
  readonly #headers: Readonly<Record<string, string>>
  readonly #http: Http
  readonly #probes: Http

  constructor(server: Server, peer: Identity, pass: string) {
    this.#peer = peer
    this.#headers = { Authorization: `Bearer ${pass}` }
    this.#http = new Http(server.port)
    this.#probes = new Http(server.probePort)
  }

  gets(entries: readonly Entry[]): Act[] {
    return entries.map(
      ({ key }) =>
        () =>
          this.#http.request('GET', pathOf(key), {}),
    )
  }

  puts(entries: readonly Entry[]): Act[] {
    return entries.map(
      ({ key, value }) =>
        () =>
          this.#http.request('PUT', pathOf(key), this.#headers, value),
    )
  }

  /** Writes to the shards directly, because filling is not measured. It assumes that no root shard has split. */
  fill(entries: readonly Entry[]): Act[] {
    const byRoot = Map.groupBy(entries, ({ key }) => rootOf(key))
    return [...byRoot].flatMap(([root, existing]) =>
      inBatches(existing, FILL_VALUES).map((batch) => async () => {
        const records = batch.map(({ key, value }) => [key, recordOf(value)] as const)
        const name = encodeURIComponent(shardObjectName('default', root))
        const path = `/?of=SHARDS&name=${name}&bytes=${records[0]?.[1].length}`
        await this.#probes.request('POST', path, {}, concat(records.flat()))
      }),
    )
  }

  async provides(keys: readonly Uint8Array[]): Promise<Act> {
    const options = { ttlSeconds: TTL_S, region: 'weur', createdMs: Date.now() }
    const body = await signProvided(this.#peer, keys, options)
    return () => this.#http.request('POST', '/v1/dht/providers', this.#headers, body)
  }

  async reached(): Promise<number> {
    const counts = ROOTS.map(async (root) => {
      const name = encodeURIComponent(shardObjectName('default', root))
      const { body } = await this.#probes.request('GET', `/?of=SHARDS&name=${name}`, {})
      return (JSON.parse(body.toString()) as { readonly requests: number }).requests
    })
    return (await Promise.all(counts)).reduce((sum, each) => sum + each, 0)
  }
}

const pathOf = (key: Uint8Array) => `/v1/dht/records/${peerIdText(key)}?of=value`

class BareTable implements Table {
  readonly #http: Http
  #reached = 0

  constructor(server: Server) {
    this.#http = new Http(server.port)
  }

  gets(entries: readonly Entry[]): Act[] {
    return entries.map(
      ({ key }) =>
        () =>
          this.#request('GET', `/${hex(key)}`),
    )
  }

  puts(entries: readonly Entry[]): Act[] {
    return entries.map(
      ({ key, value }) =>
        () =>
          this.#request('PUT', `/${hex(key)}`, {}, value),
    )
  }

  fill(entries: readonly Entry[]): Act[] {
    return inBatches(entries, FILL_VALUES).map((batch) => () => this.#putAll(batch))
  }

  async provides(keys: readonly Uint8Array[]): Promise<Act> {
    const batch = keys.map((key) => ({ key, value: noise.subarray(0, 256) }))
    return () => this.#putAll(batch)
  }

  async reached(): Promise<number> {
    return this.#reached
  }

  #putAll(batch: readonly Entry[]): Promise<unknown> {
    const headers = { 'value-bytes': String(batch[0]?.value.length) }
    return this.#request('POST', '', headers, concat(batch.flatMap(({ key, value }) => [key, value])))
  }

  #request(method: string, rest: string, headers = {}, body?: Uint8Array): Promise<unknown> {
    this.#reached++
    return this.#http.request(method, `/v1/dht/records${rest}`, headers, body)
  }
}

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex')
}
