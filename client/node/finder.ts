// Implements `findPeers`. A finder polls its sources for addresses, dials them, and also joins a
// room at the edge. Once a link works, both peers prove that they know the group's name, and only
// then is the peer revealed to the application.

import { createHash, createHmac, timingSafeEqual } from 'node:crypto'
import dns from 'node:dns/promises'
import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { type Address, addressText, parseAddress } from '../../protocol/node/addresses.ts'
import {
  REDIAL_MS,
  SOURCE_ADDRESSES_MAX,
  SOURCE_PERIOD_MS,
  VERIFY_MS,
} from '../../protocol/node/limits.ts'
import {
  checkOptions,
  type Endpoint,
  type FeatureHost,
  Listeners,
  type Meeting,
  meet,
  nowMs,
  oncePer,
  type Waypost,
} from '../core/index.ts'
import { getLinks, leaseClockMs } from '../core/internals.ts'
import { dhtOf } from '../dht/index.ts'
import type { FindPeersOptions, NodePeer, PeerFinder, PeerFinderEvents, PeerSource } from './api.ts'
import type { NodeConnector } from './connector.ts'
import { Introductions } from './introductions.ts'
import { mayDial } from './local-addresses.ts'
import { Mdns } from './mdns.ts'
import { KEY_BYTES } from './tcp-listener.ts'

// ---- finding peers through DNS and the DHT

/** Our DHT entries last an hour, and are renewed after half an hour. */
const DHT_TTL_MS = 3_600_000
/**
 * Maximum number of addresses per peer in the DHT, so that a single peer cannot fill the whole
 * list.
 */
const DHT_ADDRESSES_MAX = 3

function dnsSource(domain: string): PeerSource {
  const find = async () => {
    const [texts, services] = await Promise.allSettled([
      dns.resolveTxt(`_waypost.${domain}`),
      dns.resolveSrv(`_waypost._tcp.${domain}`),
    ])
    if (texts.status === 'rejected' && services.status === 'rejected') {
      throw new Error(
        `no TXT record at _waypost.${domain}, and no SRV record at _waypost._tcp.${domain}`,
        {
          cause: texts.reason,
        },
      )
    }

    return [
      ...itemsOf(texts).flatMap((parts) => /^waypost=(.*)/.exec(parts.join(''))?.[1] ?? []),
      ...itemsOf(services).map(({ name, port }) => `${name}:${port}`),
    ]
  }

  return { name: 'dns', find }
}

/**
 * Finds peers through the DHT, where each peer registers under the group's tag and publishes its
 * addresses in a signed record.
 */
function dhtSource(waypost: Waypost, connector: NodeConnector, tag: string): PeerSource {
  const dht = dhtOf(waypost)
  const name = `waypost/node/${tag}`
  let published = { text: '', renewAtMs: 0 }
  const publish = async (signal: AbortSignal) => {
    await connector.publicHost.refresh()

    const text = connector.addresses.slice(0, DHT_ADDRESSES_MAX).map(addressText).join(' ')
    if (text === published.text && leaseClockMs() < published.renewAtMs) {
      return
    }

    await dht.publish(name, text, { ttlMs: DHT_TTL_MS, signal })
    await dht.register(name, { ttlMs: DHT_TTL_MS, signal })
    published = { text, renewAtMs: leaseClockMs() + DHT_TTL_MS / 2 }
  }

  const addressesOf = async (peer: string, signal: AbortSignal) => {
    const { value } = await dht.resolve(peer, name, { signal })
    const addresses = String(value).split(' ', DHT_ADDRESSES_MAX).map(parseAddress)
    return addresses.flatMap((each) =>
      each && !each.id && mayDial(each) ? `${peer}@${addressText(each)}` : [],
    )
  }

  const find = async ({ signal }: { readonly signal: AbortSignal }) => {
    await publish(signal)
    const others = (await dht.discover(name, { signal })).filter(({ peer }) => peer !== waypost.id)
    const answers = await Promise.allSettled(others.map(({ peer }) => addressesOf(peer, signal)))

    return answers.flatMap(itemsOf)
  }

  return { name: 'dht', find }
}

function itemsOf<Item>(result: PromiseSettledResult<Item[]>): Item[] {
  return result.status === 'fulfilled' ? result.value : []
}

// ---- the key derived from a group's name (sources see only a tag derived from it, while peers
// prove that they hold the key)

export class GroupKey {
  readonly tag: Buffer
  readonly #key: Buffer

  constructor(network: string, name: string) {
    this.#key = createHash('sha256')
      .update(JSON.stringify(['waypost/1 node group', network, name]))
      .digest()
    this.tag = this.#mac('tag').subarray(0, KEY_BYTES)
  }

  get tagText(): string {
    return this.tag.toString('hex')
  }

  /**
   * A proof is bound to the connection ids of both its sender and its receiver, so neither the
   * receiver nor a third party can reuse it.
   */
  proof(from: Endpoint, to: Endpoint): Buffer {
    return this.#mac(`proof ${from.id} ${from.connectionId} ${to.id} ${to.connectionId}`)
  }

  isProof(bytes: Uint8Array, from: Endpoint, to: Endpoint): boolean {
    const expected = this.proof(from, to)
    return bytes.length === expected.length && timingSafeEqual(bytes, expected)
  }

  #mac(text: string): Buffer {
    return createHmac('sha256', this.#key).update(text).digest()
  }
}

// ---- dialling the addresses that sources report, until a peer is found at each (duplicates are
// dialled only once)

interface DiallerOwner {
  dial(address: Address, source: string): Promise<Endpoint>
  /** Returns false if this endpoint has already been found, or is this client itself. */
  wants(endpoint: Endpoint): boolean
  problem(error: unknown, source: string): void
}

interface Target {
  readonly address: Address
  /** The sources that reported this address. The first is credited with finding the peer. */
  readonly sources: Set<string>
  endpoint?: Endpoint
  tries: number
  dueAtMs: number
}

class Dialler {
  readonly #owner: DiallerOwner
  readonly #targets = new Map<string, Target>()

  constructor(owner: DiallerOwner) {
    this.#owner = owner
  }

  /** Replaces the addresses that a source reported earlier with its new list. */
  answered(source: string, addresses: readonly string[]): void {
    const named = new Set<Target>()
    for (const text of addresses.slice(0, SOURCE_ADDRESSES_MAX)) {
      const address = parseAddress(text)
      if (address === undefined) {
        this.#owner.problem(
          new TypeError(
            `${JSON.stringify(text)} is not a valid address; use host:port or id@host:port`,
          ),
          source,
        )
        continue
      }

      const target = this.#targets.get(text) ?? {
        address,
        sources: new Set(),
        tries: 0,
        dueAtMs: 0,
      }

      this.#targets.set(text, target)
      named.add(target)
    }

    for (const [text, target] of this.#targets) {
      target.sources[named.has(target) ? 'add' : 'delete'](source)
      if (target.sources.size === 0) {
        this.#targets.delete(text)
      }
    }

    this.dialDue()
  }

  dialDue(): void {
    for (const target of this.#targets.values()) {
      if (target.endpoint !== undefined && !this.#owner.wants(target.endpoint)) {
        target.tries = 0
      } else if (nowMs() >= target.dueAtMs) {
        void this.#dial(target)
      }
    }
  }

  async #dial(target: Target): Promise<void> {
    const [source = ''] = target.sources
    target.dueAtMs = Number.POSITIVE_INFINITY

    try {
      target.endpoint = await this.#owner.dial(target.address, source)
    } catch (cause) {
      const { message, code } = cause as NodeJS.ErrnoException
      const error = new Error(`${addressText(target.address)}: ${message || code}`, { cause })

      if (target.tries === 0) {
        this.#owner.problem(error, source)
      }
    }

    // The jitter keeps two peers from dialling each other at the same moment again.
    const waitMs = REDIAL_MS * 2 ** target.tries++ * (0.5 + Math.random())
    target.dueAtMs = nowMs() + Math.min(SOURCE_PERIOD_MS, waitMs)
  }
}

/** Timeout for one query to a source. */
const SOURCE_TIMEOUT_MS = 20_000
/** Maximum number of peers per finder. Further peers are ignored. */
const FOUND_PEERS_MAX = 256

/**
 * An endpoint that may belong to the group. We send it our proof of membership as soon as its link
 * works.
 */
interface Candidate {
  readonly endpoint: Endpoint
  readonly source: string
  /**
   * When to give up on the candidate. Candidates found through the edge's room do not expire while
   * they are in that room.
   */
  readonly untilMs: number
  isProofSent: boolean
}

/** The byte between a message's tag and its proof says whether it is a request or a reply. */
const REQUEST = 0
const REPLY = 1

export class Finder {
  readonly api: PeerFinder
  readonly #host: FeatureHost
  readonly #options: FindPeersOptions
  readonly #key: GroupKey
  readonly #listeners = new Listeners<PeerFinderEvents>('finder', ['join', 'leave', 'problem'])
  readonly #introductions: Introductions
  readonly #dialler: Dialler
  readonly #mdns: Mdns | undefined
  readonly #sources: readonly PeerSource[]
  /** Both maps are keyed by connection id. */
  readonly #candidates = new Map<string, Candidate>()
  readonly #found = new Map<string, NodePeer & Endpoint>()
  readonly #closing = new AbortController()
  readonly #timers: readonly ReturnType<typeof setInterval>[]
  #room: Meeting | undefined

  constructor(waypost: Waypost, connector: NodeConnector, name: string, options: FindPeersOptions) {
    const { host, listener } = connector
    checkFindPeers(connector, name, options)
    host.signal.throwIfAborted()
    this.#host = host
    this.#options = options
    this.#key = new GroupKey(host.self.network, name)

    const { tag, tagText } = this.#key
    const open = Finder.#allOf(host)
    if (open.has(tagText)) {
      throw new TypeError(`findPeers: '${name}' is already open; close that finder first`)
    }

    open.set(tagText, this)
    this.#introductions = new Introductions(connector, tag, {
      accepts: (id) => this.#accepts(id),
      isFound: (endpoint) => this.#isFound(endpoint),
      introduced: (endpoint, source) => this.#consider(endpoint, source, nowMs() + VERIFY_MS),
    })

    this.#dialler = new Dialler({
      dial: (address, source) => this.#introductions.dial(address, source),
      wants: (endpoint) => endpoint.id !== host.self.id && !this.#isFound(endpoint),
      problem: (error, source) => this.#problem(error, source),
    })

    const { mdns = true, dht, dns, list, sources = [] } = options
    const onAddresses = (addresses: readonly string[]) => this.#dialler.answered('mdns', addresses)
    this.#mdns = mdns && listener ? new Mdns(tagText, listener.port, onAddresses) : undefined
    this.#sources = [
      list && { name: 'list', find: async () => list },
      this.#mdns,
      dns !== undefined && dnsSource(dns),
      dht && dhtSource(waypost, connector, tagText),
      ...sources,
    ].filter((source) => typeof source === 'object')

    this.#timers = [
      setInterval(() => this.#poll(), SOURCE_PERIOD_MS),
      setInterval(() => this.#retry(), REDIAL_MS),
    ]
    this.#poll()

    const found = this.#found
    const close = async () => this.#close()
    this.api = {
      get peers() {
        return [...found.values()]
      },
      on: (event, handler) => this.#listeners.add(event, handler),
      close,
      [Symbol.asyncDispose]: close,
    }
  }

  /** The open finders of each client, by their tags. */
  static readonly #allOf = oncePer((host: FeatureHost): Map<string, Finder> => {
    const open = new Map<string, Finder>()
    host.peers.onMessage((from, bytes) => {
      for (const finder of open.values()) {
        finder.#receive(from, bytes)
      }
    })

    getLinks(host).holdWhile((endpoint) =>
      [...open.values()].some((finder) => finder.#isFound(endpoint)),
    )
    getLinks(host).onChange((endpoint) => {
      for (const finder of open.values()) {
        queueMicrotask(() => finder.#linkChanged(endpoint))
      }
    })

    host.signal.addEventListener('abort', () => {
      for (const finder of open.values()) {
        finder.#close()
      }
    })

    return open
  })

  // ---- sources ----------------------------------------------------------------------------------

  #poll(): void {
    if (this.#options.edge !== false) {
      this.#room ??= this.#joinRoom()
    }

    for (const source of this.#sources) {
      void this.#pollSource(source)
    }
  }

  /** Queries one source. If the query fails, the source's previous addresses remain in use. */
  async #pollSource(source: PeerSource): Promise<void> {
    const signal = AbortSignal.any([this.#closing.signal, AbortSignal.timeout(SOURCE_TIMEOUT_MS)])
    try {
      const addresses = await Promise.resolve().then(() => source.find({ signal }))
      if (!Array.isArray(addresses)) {
        throw new TypeError('find() must resolve to a list of addresses')
      }

      if (!this.#closing.signal.aborted) {
        this.#dialler.answered(source.name, addresses)
      }
    } catch (error) {
      this.#problem(error, source.name)
    }
  }

  #joinRoom(): Meeting {
    const room = meet(this.#host, `waypost/node/${this.#key.tagText}`, {
      joinTimeoutMs: SOURCE_TIMEOUT_MS,
      accept: async (member) => {
        if (!this.#accepts(member.id) || !room.has(member)) {
          return false
        }

        room.connect(member)
        this.#consider(member, 'edge', Number.POSITIVE_INFINITY)
        return true
      },
      memberLeft: ({ connectionId }) => void this.#candidates.delete(connectionId),
      closed: (reason) => {
        this.#room = undefined

        for (const [key, { source }] of this.#candidates) {
          if (source === 'edge') {
            this.#candidates.delete(key)
          }
        }

        this.#problem(new Error(`the room at the edge has closed: ${reason}`), 'edge')
      },
    })

    return room
  }

  #retry(): void {
    for (const [key, { untilMs }] of this.#candidates) {
      if (untilMs <= nowMs()) {
        this.#candidates.delete(key)
      }
    }

    this.#dialler.dialDue()
  }

  #problem(error: unknown, source: string): void {
    if (this.#closing.signal.aborted) {
      return
    }

    this.#listeners.emit('problem', error instanceof Error ? error : new Error(String(error)), {
      source,
    })
  }

  // ---- proofs -----------------------------------------------------------------------------------

  #accepts(id: string): boolean {
    const { self } = this.#host
    const { isBlocked } = this.#host.peers
    if (id === self.id || isBlocked(id as Endpoint['id']) || this.#found.size >= FOUND_PEERS_MAX) {
      return false
    }

    try {
      return this.#options.accept === undefined || this.#options.accept(id) === true
    } catch (error) {
      this.#problem(error, 'accept')
      return false
    }
  }

  #isFound({ id, connectionId }: Endpoint): boolean {
    return this.#found.get(connectionId)?.id === id
  }

  #consider({ id, connectionId }: Endpoint, source: string, untilMs: number): void {
    const endpoint = { id, connectionId }
    const known = this.#candidates.get(connectionId)
    if (known === undefined || known.untilMs <= untilMs) {
      this.#candidates.set(connectionId, {
        endpoint,
        source: known?.source ?? source,
        untilMs,
        isProofSent: false,
      })
    } else {
      known.isProofSent = false
    }

    getLinks(this.#host).connect(endpoint)
    this.#linkChanged(endpoint)
  }

  #linkChanged({ connectionId }: Endpoint): void {
    const [candidate, found] = [this.#candidates.get(connectionId), this.#found.get(connectionId)]
    const endpoint = found ?? candidate?.endpoint
    if (endpoint === undefined || this.#closing.signal.aborted) {
      return
    }

    const isReachable = getLinks(this.#host).find(endpoint)?.isReachable === true
    if (isReachable && candidate?.isProofSent === false) {
      this.#sendProof(endpoint, REQUEST)
    }

    if (candidate !== undefined) {
      candidate.isProofSent = isReachable
    }

    if (isReachable || found === undefined) {
      return
    }

    this.#found.delete(connectionId)
    this.#listeners.emit('leave', found)
  }

  #sendProof(to: Endpoint, kind: number): void {
    const message = Buffer.concat([
      this.#key.tag,
      Uint8Array.of(kind),
      this.#key.proof(this.#host.self, to),
    ])

    this.#host.peers.send(to, message).catch(() => {}) // The link has ended.
  }

  #receive(from: Endpoint, message: Uint8Array): void {
    if (!equalBytes(message.subarray(0, KEY_BYTES), this.#key.tag)) {
      return
    }

    const isProof = this.#key.isProof(message.subarray(KEY_BYTES + 1), from, this.#host.self)
    if (!isProof || !(this.#isFound(from) || this.#accepts(from.id))) {
      return this.#host.report.dropped('not-a-member')
    }

    if (message[KEY_BYTES] === REQUEST) {
      this.#sendProof(from, REPLY)
    }

    if (this.#isFound(from) || !getLinks(this.#host).find(from)?.isReachable) {
      return
    }

    const { id, connectionId } = from
    const peer = {
      id,
      connectionId,
      source: this.#candidates.get(connectionId)?.source ?? 'incoming',
    }

    this.#found.set(connectionId, peer)
    this.#introductions.verified(peer)
    getLinks(this.#host).reveal(peer)
    getLinks(this.#host).connect(peer)
    this.#listeners.emit('join', peer)
  }

  #close(): void {
    if (this.#closing.signal.aborted) {
      return
    }

    this.#closing.abort()
    Finder.#allOf(this.#host).delete(this.#key.tagText)

    for (const timer of this.#timers) {
      clearInterval(timer)
    }

    this.#mdns?.close()
    this.#room?.leave()
    this.#introductions.close()
    this.#found.clear()
  }
}

function checkFindPeers(
  { listener, options: own }: NodeConnector,
  name: string,
  options: FindPeersOptions,
): void {
  if (typeof name !== 'string' || name === '') {
    throw new TypeError(
      "findPeers: the second argument must be the name of the group, such as 'printers'",
    )
  }

  checkOptions('findPeers', options, ['mdns', 'edge', 'dht', 'dns', 'list', 'sources', 'accept'])

  const { mdns, dht, dns, list, sources, accept } = options
  for (const flag of ['mdns', 'edge', 'dht'] as const) {
    if (typeof (options[flag] ?? true) !== 'boolean') {
      throw new TypeError(`findPeers: ${flag} must be a boolean`)
    }
  }

  if (dns !== undefined && (typeof dns !== 'string' || !/^[\w.-]+$/.test(dns))) {
    throw new TypeError("findPeers: dns must be a domain, such as 'example.com'")
  }

  if (list !== undefined && !(Array.isArray(list) && list.every(parseAddress))) {
    throw new TypeError(
      "findPeers: list must be an array of addresses, such as ['10.0.0.7:4000'] or ['ID@example.com:4000']",
    )
  }

  const isSource = (source: PeerSource) =>
    typeof source?.name === 'string' && typeof source.find === 'function'
  if (sources !== undefined && !(Array.isArray(sources) && sources.every(isSource))) {
    throw new TypeError('findPeers: sources must be a list of { name, find }')
  }

  if (accept !== undefined && typeof accept !== 'function') {
    throw new TypeError('findPeers: accept must be a function')
  }

  if (own.token !== undefined && accept === undefined) {
    throw new TypeError(
      'findPeers: discovered peers present no token, so a client with a token must set `accept`',
    )
  }

  if (listener === undefined && (mdns || dht || dns || list || sources)) {
    throw new TypeError(
      'findPeers: every source except the edge needs TCP; leave out `tcp: false` and `relayOnly`',
    )
  }
}
