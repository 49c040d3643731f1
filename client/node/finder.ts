// Implements `findPeers`, with which Node peers that use the same group name find each other. A
// finder polls its *sources* (a list, mDNS, DNS, the DHT) for addresses. The dialler machine
// decides when to dial each one, and introductions.ts turns the socket into a link. The finder also
// meets peers in a hidden room at the edge. Once a link works, both peers prove that they know the
// group's name, and only then is the peer revealed to the application.
//
// An endpoint is one running client of a peer, and a link is our encrypted connection to it. An
// endpoint is a "candidate" until its proof arrives, and "found" from then until its link breaks.
// The group's tag is derived from its name, and identifies the group without revealing that name.

import { equalBytes } from '../../protocol/core/base/bytes.ts'
import { addressText } from '../../protocol/node/addresses.ts'
import {
  type DialAttempt,
  Dialler,
  type DiallerEffect,
  type DiallerInput,
} from '../../protocol/node/dialler.ts'
import { REDIAL_MS, SOURCE_PERIOD_MS, VERIFY_MS } from '../../protocol/node/limits.ts'
import {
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
import { checkFindPeers } from './finder-options.ts'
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
  /** When to give up on the candidate. */
  readonly expiresAtMs: number
  isProofSent: boolean
}

/** The expiry of a candidate that stays for as long as it is in the edge's room. */
const WHILE_IN_ROOM = Number.POSITIVE_INFINITY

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
      setInterval(() => this.#expireAndRedial(), REDIAL_MS),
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
        finder.#receiveProof(from, bytes)
      }
    })

    // Links to found peers stay open even while they are idle.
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
      // The constructor makes the first query. We defer it, so that even a source that throws at
      // once reports its problem only after the application has added its listeners.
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

  /** Joins the group's hidden room at the edge, and makes each accepted member a candidate. */
  #joinRoom(): Meeting {
    const room = meet(this.#host, `waypost/node/${this.#key.tagText}`, {
      joinTimeoutMs: SOURCE_TIMEOUT_MS,
      accept: async (member) => {
        if (!this.#accepts(member.id) || !room.has(member)) {
          return false
        }

        room.connect(member)
        this.#addCandidate(member, 'edge', WHILE_IN_ROOM)
        return true
      },
      memberLeft: ({ connectionId }) => {
        this.#candidates.delete(connectionId)
      },
      closed: (reason) => {
        // The next poll joins the room again.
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

  #expireAndRedial(): void {
    for (const [key, { expiresAtMs }] of this.#candidates) {
      if (expiresAtMs <= nowMs()) {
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

  /**
   * Records an endpoint that may belong to the group, and connects to it. If it is already a
   * candidate, it keeps its original source and the later of the two expiry times, and we send it
   * our proof again.
   */
  #addCandidate({ id, connectionId }: Endpoint, source: string, expiresAtMs: number): void {
    const endpoint = { id, connectionId }
    const known = this.#candidates.get(connectionId)
    if (known === undefined || known.expiresAtMs <= expiresAtMs) {
      this.#candidates.set(connectionId, {
        endpoint,
        source: known?.source ?? source,
        expiresAtMs,
        isProofSent: false,
      })
    } else {
      known.isProofSent = false
    }

    getLinks(this.#host).connect(endpoint)
    this.#linkChanged(endpoint)
  }

  /** Sends our proof when a candidate's link starts to work. Removes a peer whose link broke. */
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

  /** Every finder sees every message, and ignores those with the tag of another group. */
  #receiveProof(from: Endpoint, message: Uint8Array): void {
    const tag = message.subarray(0, KEY_BYTES)
    const kind = message[KEY_BYTES]
    const proof = message.subarray(KEY_BYTES + 1)
    if (!equalBytes(tag, this.#key.tag)) {
      return
    }

    // The application's `accept` is called only for a peer that we have not found yet.
    const isProof = this.#key.isProof(proof, from, this.#host.self)
    const isMember = isProof && (this.#isFound(from) || this.#accepts(from.id))
    if (!isMember) {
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
