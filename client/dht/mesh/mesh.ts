// Makes this client a node of the mesh, which exchanges DHT records with connected peers. The DHT uses the mesh in addition to the edge.
// While no edge is available, it uses only the mesh.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { type PeerId, parsePeerId } from '../../../protocol/core/identity/peer-id.ts'
import { verifyProvided } from '../../../protocol/dht/crypto/provider-list.ts'
import { verifyRecord } from '../../../protocol/dht/crypto/record-signature.ts'
import { checkNode } from '../../../protocol/dht/mesh/crypto/node-id.ts'
import { MESH_HELLO } from '../../../protocol/dht/mesh/frame-types.ts'
import {
  MESH_LOOKUPS_MAX,
  MESH_PLACE_WAITS_MS,
  MESH_PROVIDED_MAX,
} from '../../../protocol/dht/mesh/limits.ts'
import { MeshNode } from '../../../protocol/dht/mesh/machine.ts'
import type {
  Checked,
  LookupResult,
  MeshEffect,
  MeshInput,
  Wanted,
} from '../../../protocol/dht/mesh/types.ts'
import type { NodeClaim } from '../../../protocol/dht/records/announcement.ts'
import { readProvidedKey } from '../../../protocol/dht/records/provider-list.ts'
import type { DhtAnswer, DhtQuestion } from '../../../protocol/dht/types.ts'
import type { Holder, HolderListener } from '../../connections/index.ts'
import { type FeatureHost, MachineRunner, perPeer } from '../../core/index.ts'
import type { DhtSource } from '../index.ts'
import { encodeHello, ownNode, type PlacedNode, tryDecodeHello } from './node-id.ts'
import { PeerDiscovery } from './peer-discovery.ts'
import { checked, ofProvided, ofRecord } from './verification.ts'

export interface MeshStatus {
  /** Number of peers that exchange records with this client. */
  readonly neighbours: number
  /** Records and providers that this client stores for others. */
  readonly held: number
  /** The first bits of the node ids in this client's neighbourhood. Undefined while it is in none. */
  readonly neighbourhood: string | undefined
}

/** Like Math.random, but unpredictable. An attacker who guesses a lookup's number can make nodes refuse it. */
function secureRandom(): number {
  const [value = 0] = crypto.getRandomValues(new Uint32Array(1))
  return value / 2 ** 32
}

/** Maps peers to the numbers that the machine uses for them. */
class Neighbours {
  readonly #numbers = new Map<PeerId, number>()
  readonly #peers = new Map<number, PeerId>()
  #last = 0

  add(peer: PeerId): number {
    const number = ++this.#last
    this.#numbers.set(peer, number)
    this.#peers.set(number, peer)
    return number
  }

  numberOf(peer: PeerId): number | undefined {
    return this.#numbers.get(peer)
  }

  peerOf(number: number): PeerId | undefined {
    return this.#peers.get(number)
  }

  delete(peer: PeerId): number | undefined {
    const number = this.#numbers.get(peer)
    this.#numbers.delete(peer)
    if (number !== undefined) this.#peers.delete(number)
    return number
  }
}

export class Mesh implements DhtSource {
  readonly #host: FeatureHost
  readonly #openHolder: (listener: HolderListener) => Promise<Holder>
  readonly #connected = new Set<PeerId>()
  readonly #neighbours = new Neighbours()
  readonly #lookups = new Map<number, (result: LookupResult) => void>()
  #lastLookup = 0
  #node: PlacedNode | undefined
  #beginning: Promise<void> | undefined
  #machine: MeshNode | undefined
  #runner: MachineRunner<MeshInput, MeshEffect> | undefined
  #discovery: PeerDiscovery | undefined

  constructor(host: FeatureHost, openHolder: (listener: HolderListener) => Promise<Holder>) {
    this.#host = host
    this.#openHolder = openHolder
    host.onPeer(perPeer((peer, isConnected) => this.peerChanged(peer, isConnected)))
    host.onMessage((from, bytes) => this.hear(from.id, bytes))
    host.showStatus(() => this.status)
    host.signal.addEventListener('abort', () => this.#close(), { once: true })
  }

  /** Creates a node id with a proof of work, unless one is stored. Then greets the connected peers. */
  begin(): Promise<void> {
    this.#beginning = this.#begin()
    return this.#beginning
  }

  async #begin(): Promise<void> {
    const { suite, clock, self, storage, links, signal } = this.#host
    const node = await ownNode({ hash: suite.hash, peer: self.bytes, storage }, clock.dateMs(), signal)
    const discovery = links.canConnect ? new PeerDiscovery(this.#host, node) : undefined
    const holder = discovery && (await this.#openHolder(discovery))
    if (signal.aborted) return
    this.#node = node
    this.#machine = new MeshNode({ self: node.id, random: secureRandom, dateOf: clock.dateMs })
    this.#runner = new MachineRunner(this.#machine, (effect) => this.#perform(effect))
    this.#discovery = discovery
    if (holder !== undefined) discovery?.begin(holder)
    for (const peer of this.#connected) this.#greet(peer, true)
  }

  /** Resolves to undefined if the node id takes too long. */
  async nodeClaim(): Promise<NodeClaim | undefined> {
    let timer: ReturnType<typeof setTimeout> | undefined
    const timeout = new Promise<void>((resolve) => {
      timer = setTimeout(resolve, MESH_PLACE_WAITS_MS)
    })
    await Promise.race([this.#beginning?.catch(() => {}), timeout]) // The caller of `begin` reports the error.
    clearTimeout(timer)
    return this.#node?.claim
  }

  get status(): MeshStatus {
    const { neighbours = 0, held = 0 } = this.#machine ?? {}
    return { neighbours, held, neighbourhood: this.#discovery?.neighbourhood }
  }

  #close(): void {
    this.#runner?.stop()
    this.#discovery?.close()
    for (const settle of this.#lookups.values()) settle(NOTHING)
    this.#lookups.clear()
  }

  // ---- neighbours ----------------------------------------------------------------------------------------------

  peerChanged(peer: PeerId, isConnected: boolean): void {
    if (isConnected) {
      this.#connected.add(peer)
      if (this.#neighbours.numberOf(peer) === undefined) this.#greet(peer, true)
    } else {
      this.#connected.delete(peer)
      this.#removeNeighbour(peer)
    }
  }

  hear(peer: PeerId, bytes: Uint8Array): void {
    if (bytes[0] === MESH_HELLO) return void this.#greeted(peer, bytes)
    const neighbour = this.#neighbours.numberOf(peer)
    if (neighbour === undefined) return this.#host.dropped('unknown-peer')
    this.#runner?.dispatch({ kind: 'message', neighbour, bytes })
  }

  #removeNeighbour(peer: PeerId): void {
    const neighbour = this.#neighbours.delete(peer)
    if (neighbour === undefined) return
    this.#runner?.dispatch({ kind: 'unlinked', neighbour })
    this.#discovery?.unlinked(peer)
  }

  #greet(peer: PeerId, wantsAnswer: boolean): void {
    if (this.#node !== undefined) this.#send(peer, encodeHello({ wantsAnswer, claim: this.#node.claim }))
  }

  /** Messages that cannot be sent are lost. The machine then asks another neighbour. */
  #send(peer: PeerId, bytes: Uint8Array): void {
    this.#host.send(peer, bytes).catch(() => {}) // The machine times out a request that gets no answer.
  }

  /** Makes the peer a neighbour if the proof of work for its node id is valid. */
  async #greeted(peer: PeerId, bytes: Uint8Array): Promise<void> {
    const hello = tryDecodeHello(bytes)
    if (hello === undefined) return this.#host.dropped('malformed')
    const { suite, signal } = this.#host
    const node = await checkNode(suite.hash, parsePeerId(peer), hello.claim, this.#host.clock.dateMs())
    if (node === undefined) return this.#host.dropped('unverified')
    if (this.#runner === undefined || signal.aborted) return
    // The peer may have left while its node id was checked. It greets again when it comes back.
    if (!this.#connected.has(peer)) return this.#host.dropped('unknown-peer')
    if (hello.wantsAnswer) this.#greet(peer, false)
    this.#removeNeighbour(peer) // A second greeting means that the peer restarted, or has a new node id.
    const neighbour = this.#neighbours.add(peer)
    this.#runner.dispatch({ kind: 'linked', neighbour, node, roundTripMs: undefined })
    this.#discovery?.linked(peer, node)
  }

  // ---- questions -----------------------------------------------------------------------------------------------

  async ask(question: DhtQuestion, signal: AbortSignal, isThorough = false): Promise<DhtAnswer | undefined> {
    if (this.status.neighbours === 0 || this.#lookups.size >= MESH_LOOKUPS_MAX) return undefined
    switch (question.kind) {
      case 'get':
        return recordOf(await this.#find('value', question.key, signal, isThorough))
      case 'providers':
        return providersOf(await this.#find('providers', question.key, signal, isThorough), question.limit)
      case 'put':
        return this.#put(question.key, question.record, signal)
      case 'provide':
        return this.#provide(question.announcement)
      case 'closest':
        return undefined // Node ids are not PeerIds, so the mesh knows no peers close to one.
    }
  }

  #find(wanted: Wanted, key: Uint8Array, signal: AbortSignal, thorough: boolean): Promise<LookupResult> {
    return this.#lookUp((lookup) => ({ kind: 'find', lookup, wanted, key, thorough }), signal)
  }

  async #lookUp(inputOf: (lookup: number) => MeshInput, signal: AbortSignal): Promise<LookupResult> {
    signal.throwIfAborted()
    const lookup = ++this.#lastLookup
    const { promise, resolve, reject } = Promise.withResolvers<LookupResult>()
    this.#lookups.set(lookup, resolve)
    this.#runner?.dispatch(inputOf(lookup))
    const abort = () => reject(signal.reason)
    signal.addEventListener('abort', abort, { once: true })
    try {
      return await promise
    } finally {
      signal.removeEventListener('abort', abort)
      if (this.#lookups.delete(lookup)) this.#runner?.dispatch({ kind: 'cancel', lookup })
    }
  }

  /** Stores the record at other nodes now, and publishes it again until it expires or the client closes. */
  async #put(key: Uint8Array, bytes: Uint8Array, signal: AbortSignal): Promise<DhtAnswer> {
    const dateMs = this.#host.clock.dateMs()
    const record = await verifyRecord(this.#host.suite, bytes, key, dateMs)
    if (typeof record === 'string') return { kind: 'refused', reason: record, retryAfterMs: 0 }
    const item = ofRecord(record, dateMs)
    const { copies } = await this.#lookUp(
      (lookup) => ({ kind: 'put', lookup, given: 'record', key, item }),
      signal,
    )
    if (copies === 0) return { kind: 'refused', reason: 'busy', retryAfterMs: 0 }
    this.#publish('record', key, item)
    return { kind: 'stored', expiresAtMs: item.expiresAtMs, isNew: true }
  }

  /** Each key is sent with the whole signature. So the mesh refuses long lists, and only the edge stores them. */
  async #provide(announcement: Uint8Array): Promise<DhtAnswer> {
    const list = await verifyProvided(this.#host.suite, announcement, this.#host.clock.dateMs())
    if (typeof list === 'string') return { kind: 'refused', reason: list, retryAfterMs: 0 }
    if (list.keys.length > MESH_PROVIDED_MAX) return { kind: 'refused', reason: 'too-large', retryAfterMs: 0 }
    for (const provided of list.keys) this.#publish('provided', provided.key, ofProvided(list.head, provided))
    const { createdMs, ttlSeconds } = list.head
    return { kind: 'stored', expiresAtMs: createdMs + ttlSeconds * 1_000, isNew: true }
  }

  /** Ignores the RangeError that the machine throws above its limit. The record then has only the copies that were stored before. */
  #publish(given: 'record' | 'provided', key: Uint8Array, item: Checked): void {
    try {
      this.#runner?.dispatch({ kind: 'publish', given, key, item })
    } catch (error) {
      if (!(error instanceof RangeError)) throw error
    }
  }

  // ---- effects of the machine ----------------------------------------------------------------------------------

  #perform(effect: MeshEffect): void {
    switch (effect.kind) {
      case 'send': {
        const peer = this.#neighbours.peerOf(effect.neighbour)
        return peer === undefined ? undefined : this.#send(peer, effect.bytes)
      }
      case 'verify':
        return void this.#verify(effect)
      case 'done': {
        const settle = this.#lookups.get(effect.lookup)
        this.#lookups.delete(effect.lookup)
        return settle?.(effect.result)
      }
      case 'drop':
        return this.#host.dropped(effect.reason)
      case 'wanted':
        return this.#discovery?.wanted(effect.buckets)
      case 'spare': {
        const peer = this.#neighbours.peerOf(effect.neighbour)
        return peer === undefined ? undefined : this.#discovery?.release(peer)
      }
      case 'found':
        return // The result of `done` contains the item.
    }
  }

  async #verify({ task, given, key, bytes }: Extract<MeshEffect, { kind: 'verify' }>): Promise<void> {
    const item = await checked(this.#host.suite, given, key, bytes, this.#host.clock.dateMs())
    this.#runner?.dispatch({ kind: 'verified', task, item })
  }
}

const NOTHING: LookupResult = { items: [], nodes: [], copies: 0, hops: 0, paths: 0 }

function recordOf({ items: [best] }: LookupResult): DhtAnswer {
  if (best === undefined) return { kind: 'nothing' }
  return { kind: 'record', bytes: best.bytes, expiresAtMs: best.expiresAtMs }
}

/** Several providers may share a head, because one signature covers many keys. */
function providersOf({ items }: LookupResult, limit: number): DhtAnswer {
  const heads: Uint8Array[] = []
  const indices = new Map<string, number>()
  const providers = items.slice(0, limit).flatMap(({ bytes, expiresAtMs, peer }) => {
    const read = readProvidedKey(bytes)
    if (read === undefined || peer === undefined) return []
    const root = toBase64url(read.head.root)
    const head = indices.get(root) ?? heads.push(read.head.bytes) - 1
    indices.set(root, head)
    return [{ peer, head, index: read.provided.index, path: read.provided.path, expiresAtMs }]
  })
  return { kind: 'providers', heads, providers }
}
