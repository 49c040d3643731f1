// Implements `findPeers`. A finder polls its sources for addresses, dials them, and also joins a
// room at the edge. Once a link works, both peers prove that they know the group's name, and only
// then is the peer revealed to the application.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { addressText, parseAddress } from '../../protocol/node/addresses.ts'
import {
  type DialAttempt,
  Dialler,
  type DiallerEffect,
  type DiallerInput,
} from '../../protocol/node/dialler.ts'
import { REDIAL_MS, SOURCE_PERIOD_MS, VERIFY_MS } from '../../protocol/node/limits.ts'
import {
  checkOptions,
  type Endpoint,
  type FeatureHost,
  Listeners,
  MachineRunner,
  type Meeting,
  meet,
  nowMs,
  oncePer,
  type Waypost,
} from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import type { FindPeersOptions, NodePeer, PeerFinder, PeerFinderEvents, PeerSource } from './api.ts'
import type { NodeConnector } from './connector.ts'
import { GroupKey } from './group-key.ts'
import { Introductions } from './introductions.ts'
import { Mdns } from './mdns.ts'
import { dhtSource, dnsSource } from './sources.ts'
import { KEY_BYTES } from './tcp-listener.ts'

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
  readonly #dialler: MachineRunner<DiallerInput<Endpoint>, DiallerEffect>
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
    const open = Finder.#openFinders(host)
    if (open.has(tagText)) {
      throw new TypeError(`findPeers: '${name}' is already open; close that finder first`)
    }

    open.set(tagText, this)
    this.#introductions = new Introductions(connector, tag, {
      accepts: (id) => this.#accepts(id),
      isFound: (endpoint) => this.#isFound(endpoint),
      introduced: (endpoint, source) => this.#addCandidate(endpoint, source, nowMs() + VERIFY_MS),
    })

    const isWanted = (endpoint: Endpoint) =>
      endpoint.id !== host.self.id && !this.#isFound(endpoint)
    const dialler = new Dialler({ isWanted, random: Math.random })
    this.#dialler = new MachineRunner(dialler, (effect) => this.#perform(effect))

    const { mdns = true } = options
    if (mdns && listener !== undefined) {
      this.#mdns = new Mdns(tagText, listener.port, (addresses) =>
        this.#dialler.dispatch({ kind: 'reported', source: 'mdns', addresses }),
      )
    }

    this.#sources = this.#chooseSources(waypost, connector)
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
  static readonly #openFinders = oncePer((host: FeatureHost): Map<string, Finder> => {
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

  #chooseSources(waypost: Waypost, connector: NodeConnector): PeerSource[] {
    const { list, dns, dht, sources: custom = [] } = this.#options
    const sources: PeerSource[] = []

    if (list !== undefined) {
      sources.push({ name: 'list', find: async () => list })
    }

    if (this.#mdns !== undefined) {
      sources.push(this.#mdns)
    }

    if (dns !== undefined) {
      sources.push(dnsSource(dns))
    }

    if (dht) {
      sources.push(dhtSource(waypost, connector, this.#key.tagText))
    }

    return [...sources, ...custom]
  }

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
      // The first query must not fail before the application has had time to add its listeners.
      const addresses = await Promise.resolve().then(() => source.find({ signal }))
      if (!Array.isArray(addresses)) {
        throw new TypeError('find() must resolve to a list of addresses')
      }

      if (!this.#closing.signal.aborted) {
        this.#dialler.dispatch({ kind: 'reported', source: source.name, addresses })
      }
    } catch (error) {
      this.#reportProblem(error, source.name)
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
        this.#addCandidate(member, 'edge', Number.POSITIVE_INFINITY)
        return true
      },
      memberLeft: ({ connectionId }) => {
        this.#candidates.delete(connectionId)
      },
      closed: (reason) => {
        this.#room = undefined

        for (const [key, { source }] of this.#candidates) {
          if (source === 'edge') {
            this.#candidates.delete(key)
          }
        }

        this.#reportProblem(new Error(`the room at the edge has closed: ${reason}`), 'edge')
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

    this.#dialler.dispatch({ kind: 'wake' })
  }

  #perform(effect: DiallerEffect): void {
    switch (effect.kind) {
      case 'dial':
        void this.#dial(effect.attempt)
        return

      case 'invalidAddress': {
        const problem = `${JSON.stringify(effect.text)} is not a valid address; use host:port or id@host:port`
        return this.#reportProblem(new TypeError(problem), effect.source)
      }

      case 'unreachable': {
        const { attempt, cause } = effect
        const { message, code } = cause as NodeJS.ErrnoException
        const error = new Error(`${addressText(attempt.address)}: ${message || code}`, { cause })
        return this.#reportProblem(error, attempt.source)
      }
    }
  }

  async #dial(attempt: DialAttempt): Promise<void> {
    try {
      const peer = await this.#introductions.dial(attempt.address, attempt.source)
      this.#dialler.dispatch({ kind: 'reached', attempt, peer })
    } catch (cause) {
      this.#dialler.dispatch({ kind: 'failed', attempt, cause })
    }
  }

  #reportProblem(error: unknown, source: string): void {
    if (this.#closing.signal.aborted) {
      return
    }

    const problem = error instanceof Error ? error : new Error(String(error))
    this.#listeners.emit('problem', problem, { source })
  }

  // ---- proofs -----------------------------------------------------------------------------------

  #accepts(id: string): boolean {
    const { self, peers } = this.#host
    const isFull = this.#found.size >= FOUND_PEERS_MAX
    if (isFull || id === self.id || peers.isBlocked(id as Endpoint['id'])) {
      return false
    }

    try {
      return this.#options.accept === undefined || this.#options.accept(id) === true
    } catch (error) {
      this.#reportProblem(error, 'accept')
      return false
    }
  }

  #isFound({ id, connectionId }: Endpoint): boolean {
    return this.#found.get(connectionId)?.id === id
  }

  #addCandidate({ id, connectionId }: Endpoint, source: string, untilMs: number): void {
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
    const candidate = this.#candidates.get(connectionId)
    const found = this.#found.get(connectionId)
    const endpoint = found ?? candidate?.endpoint
    if (endpoint === undefined || this.#closing.signal.aborted) {
      return
    }

    const isReachable = getLinks(this.#host).find(endpoint)?.isReachable === true
    if (isReachable && candidate?.isProofSent === false) {
      this.#sendProof(endpoint, REQUEST)
    }

    // A link that breaks and comes back needs the proof again.
    if (candidate !== undefined) {
      candidate.isProofSent = isReachable
    }

    if (!isReachable && found !== undefined) {
      this.#found.delete(connectionId)
      this.#listeners.emit('leave', found)
    }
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
    const tag = message.subarray(0, KEY_BYTES)
    const kind = message[KEY_BYTES]
    const proof = message.subarray(KEY_BYTES + 1)
    if (!equalBytes(tag, this.#key.tag)) {
      return
    }

    const isProof = this.#key.isProof(proof, from, this.#host.self)
    if (!isProof || !(this.#isFound(from) || this.#accepts(from.id))) {
      return this.#host.report.dropped('not-a-member')
    }

    if (kind === REQUEST) {
      this.#sendProof(from, REPLY)
    }

    if (!this.#isFound(from) && getLinks(this.#host).find(from)?.isReachable) {
      this.#addPeer(from)
    }
  }

  #addPeer({ id, connectionId }: Endpoint): void {
    const source = this.#candidates.get(connectionId)?.source ?? 'incoming'
    const peer = { id, connectionId, source }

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
    Finder.#openFinders(this.#host).delete(this.#key.tagText)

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
