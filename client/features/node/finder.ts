// Implements `findPeers`, with which Node peers that use the same group name find each other. A
// finder polls its sources for addresses. The dialler machine decides when to dial each one, and
// introductions.ts turns the socket into a link. The finder also meets peers in a hidden room at
// the edge.
//
// An endpoint that we meet in either way is a candidate. Once its link works, both peers prove that
// they know the group's name. Only then is it verified, and revealed to the application, until the
// link breaks.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { equalBytes } from '../../../protocol/core/base/formats/bytes.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { addressText, parseAddress } from '../../../protocol/features/node/addresses.ts'
import {
  type DialAttempt,
  Dialler,
  type DiallerEffect,
  type DiallerInput,
} from '../../../protocol/features/node/dialler.ts'
import { REDIAL_MS, SOURCE_PERIOD_MS, VERIFY_MS } from '../../../protocol/features/node/limits.ts'
import {
  type BaseWaypost,
  checkOptions,
  type Endpoint,
  type FeatureHost,
  getLinks,
  Listeners,
  MachineRunner,
  type Meeting,
  meet,
  nowMs,
  oncePer,
} from '../../host/index.ts'
import type { FindPeersOptions, NodePeer, PeerFinder, PeerFinderEvents, PeerSource } from './api.ts'
import type { NodeConnector } from './connector.ts'
import { GroupKey, TAG_BYTES } from './group-key.ts'
import { Introductions } from './introductions.ts'
import { Mdns } from './mdns.ts'
import { dhtSource, dnsSource } from './sources.ts'

/** Timeout for one query to a source. */
const SOURCE_TIMEOUT_MS = 20_000

/** The expiry of a candidate that stays for as long as it is in the edge's room. */
const WHILE_IN_ROOM = Number.POSITIVE_INFINITY

/** Maximum number of peers per finder. Further peers are ignored. */
const VERIFIED_PEERS_MAX = 256

/**
 * An endpoint that may belong to the group. We send it our proof of membership as soon as its link
 * works.
 */
interface Candidate {
  readonly endpoint: Endpoint
  /** The name of the source that found it, such as 'edge'. */
  readonly source: string
  /** When to give up on the candidate. */
  readonly expiresAtMs: number
  isProofSent: boolean
}

/** The kinds of message. Both carry the sender's proof, and a request also asks for one back. */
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
  readonly #closing = new AbortController()
  readonly #timers: readonly ReturnType<typeof setInterval>[]
  #room: Meeting | undefined
  /** Both maps are keyed by connection id. */
  readonly #candidates = new Map<string, Candidate>()
  readonly #verified = new Map<string, NodePeer & Endpoint>()

  constructor(
    waypost: BaseWaypost,
    connector: NodeConnector,
    name: string,
    options: FindPeersOptions,
  ) {
    const { host } = connector
    checkFindPeers(name, options, connector)
    host.signal.throwIfAborted()

    this.#host = host
    this.#options = options
    this.#key = new GroupKey(host.self.network, name)

    const openFinders = getOpenFinders(host)
    if (openFinders.has(this.#key.tagText)) {
      throw new TypeError(`findPeers: '${name}' is already open; close that finder first`)
    }

    openFinders.set(this.#key.tagText, this)

    this.#introductions = this.#createIntroductions(connector)
    this.#dialler = this.#createDialler()
    this.#mdns = this.#createMdns(connector)
    this.#sources = this.#chooseSources(waypost, connector)
    this.api = this.#createApi()

    this.#timers = [
      setInterval(() => this.#search(), SOURCE_PERIOD_MS),
      setInterval(() => this.#expireAndRedial(), REDIAL_MS),
    ]
    this.#search()
  }

  #createIntroductions(connector: NodeConnector): Introductions {
    return new Introductions(connector, this.#key.tag, {
      mayAdd: (id) => this.#mayAdd(id),
      isVerified: (endpoint) => this.isVerified(endpoint),
      onIntroduced: (endpoint, source) => this.#addCandidate(endpoint, source, nowMs() + VERIFY_MS),
    })
  }

  #createDialler(): MachineRunner<DiallerInput<Endpoint>, DiallerEffect> {
    const isWanted = (endpoint: Endpoint) =>
      endpoint.id !== this.#host.self.id && !this.isVerified(endpoint)

    const dialler = new Dialler({ isWanted, random: Math.random })
    return new MachineRunner(dialler, (effect) => this.#performDiallerEffect(effect))
  }

  #createMdns({ tcpListener }: NodeConnector): Mdns | undefined {
    const { mdns = true } = this.#options
    if (!mdns || tcpListener === undefined) {
      return undefined
    }

    return new Mdns(this.#key.tagText, tcpListener.port, (addresses) =>
      this.#dialler.dispatch({ kind: 'reported', source: 'mdns', addresses }),
    )
  }

  #createApi(): PeerFinder {
    const verified = this.#verified
    const close = async () => this.close()

    return {
      get peers() {
        return [...verified.values()]
      },
      on: (event, listener, options) => this.#listeners.add(event, listener, options),
      close,
      [Symbol.asyncDispose]: close,
    }
  }

  // ---- sources ----------------------------------------------------------------------------------

  #chooseSources(waypost: BaseWaypost, connector: NodeConnector): PeerSource[] {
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

  /** Polls all sources, and joins the room at the edge unless we are in it. */
  #search(): void {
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

  /**
   * Joins the group's hidden room at the edge, and makes each suitable endpoint there a candidate.
   */
  #joinRoom(): Meeting {
    const room = meet(this.#host, `waypost/node/${this.#key.tagText}`, {
      joinTimeoutMs: SOURCE_TIMEOUT_MS,
      accept: async (endpoint) => {
        // The endpoint may have left the room by the time that this callback runs.
        if (!this.#mayAdd(endpoint.id) || !room.has(endpoint)) {
          return false
        }

        room.connect(endpoint)
        this.#addCandidate(endpoint, 'edge', WHILE_IN_ROOM)
        return true
      },
      memberLeft: ({ connectionId }) => void this.#candidates.delete(connectionId),
      closed: (reason) => {
        // The next search joins the room again.
        this.#room = undefined
        this.#removeCandidatesFrom('edge')
        this.#reportProblem(new Error(`the room at the edge has closed: ${reason}`), 'edge')
      },
    })

    return room
  }

  #expireAndRedial(): void {
    this.#expireCandidates()
    this.#dialler.dispatch({ kind: 'wake' })
  }

  #performDiallerEffect(effect: DiallerEffect): void {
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

  /** Asks the application's `accept`. If that throws, the peer is refused. */
  #isAccepted(id: PeerId): boolean {
    try {
      return this.#options.accept === undefined || this.#options.accept(id) === true
    } catch (error) {
      this.#reportProblem(error, 'accept')
      return false
    }
  }

  close(): void {
    if (this.#closing.signal.aborted) {
      return
    }

    this.#closing.abort()
    getOpenFinders(this.#host).delete(this.#key.tagText)

    for (const timer of this.#timers) {
      clearInterval(timer)
    }

    this.#mdns?.close()
    this.#room?.leave()
    this.#introductions.close()
    this.#verified.clear() // This does not report that the peers have left.
  }

  // ---- who belongs to the group -----------------------------------------------------------------

  /** Returns true if there is room for this peer, and nothing rules it out. */
  #mayAdd(id: PeerId): boolean {
    const { self, peers } = this.#host
    const isFull = this.#verified.size >= VERIFIED_PEERS_MAX
    if (isFull || id === self.id || peers.isBlocked(id)) {
      return false
    }

    return this.#isAccepted(id)
  }

  isVerified({ id, connectionId }: Endpoint): boolean {
    return this.#verified.get(connectionId)?.id === id
  }

  /**
   * Records an endpoint that may belong to the group, and connects to it. If it is already a
   * candidate, it keeps its original source and the later of the two expiry times, and we send it
   * our proof again.
   */
  #addCandidate({ id, connectionId }: Endpoint, source: string, expiresAtMs: number): void {
    const endpoint = { id, connectionId }
    const existing = this.#candidates.get(connectionId)
    if (existing !== undefined && existing.expiresAtMs > expiresAtMs) {
      existing.isProofSent = false
    } else {
      this.#candidates.set(connectionId, {
        endpoint,
        source: existing?.source ?? source,
        expiresAtMs,
        isProofSent: false,
      })
    }

    getLinks(this.#host).connect(endpoint)
    this.reviewLink(endpoint)
  }

  #removeCandidatesFrom(source: string): void {
    for (const [connectionId, candidate] of this.#candidates) {
      if (candidate.source === source) {
        this.#candidates.delete(connectionId)
      }
    }
  }

  #expireCandidates(): void {
    for (const [connectionId, { expiresAtMs }] of this.#candidates) {
      if (expiresAtMs <= nowMs()) {
        this.#candidates.delete(connectionId)
      }
    }
  }

  /** Sends our proof when a candidate's link starts to work. Removes a peer whose link broke. */
  reviewLink({ connectionId }: Endpoint): void {
    const candidate = this.#candidates.get(connectionId)
    const verified = this.#verified.get(connectionId)
    const endpoint = verified ?? candidate?.endpoint
    if (endpoint === undefined || this.#closing.signal.aborted) {
      return
    }

    if (this.#isReachable(endpoint)) {
      if (candidate !== undefined && !candidate.isProofSent) {
        this.#sendProof(endpoint, REQUEST)
        candidate.isProofSent = true
      }

      return
    }

    // The link is down. If it comes back, both sides must prove their membership again.
    if (candidate !== undefined) {
      candidate.isProofSent = false
    }

    if (verified !== undefined) {
      this.#verified.delete(connectionId)
      this.#listeners.emit('leave', verified)
    }
  }

  #isReachable(endpoint: Endpoint): boolean {
    return getLinks(this.#host).find(endpoint)?.isReachable === true
  }

  #sendProof(to: Endpoint, kind: typeof REQUEST | typeof REPLY): void {
    const message = Buffer.concat([
      this.#key.tag,
      Uint8Array.of(kind),
      this.#key.proof(this.#host.self, to),
    ])

    this.#host.peers.send(to, message).catch((error: WaypostError) => {
      // If the link has ended, we send the proof again when it comes back.
      if (error.code !== 'peer-unreachable') {
        this.#host.report.failure('proving our membership')(error)
      }
    })
  }

  /**
   * A message is `tag ‖ kind ‖ proof`. Every finder sees every message, and ignores those with the
   * tag of another group.
   */
  receive(from: Endpoint, message: Uint8Array): void {
    const tag = message.subarray(0, TAG_BYTES)
    const kind = message[TAG_BYTES]
    const proof = message.subarray(TAG_BYTES + 1)
    if (!equalBytes(tag, this.#key.tag)) {
      return
    }

    // The application's `accept` is called only for a peer that we have not verified yet.
    const isProof = this.#key.isProof(proof, from, this.#host.self)
    const isMember = isProof && (this.isVerified(from) || this.#mayAdd(from.id))
    if (!isMember) {
      return this.#host.report.dropped('not-a-member')
    }

    if (kind === REQUEST) {
      this.#sendProof(from, REPLY)
    }

    if (!this.isVerified(from) && this.#isReachable(from)) {
      this.#addPeer(from)
    }
  }

  #addPeer({ id, connectionId }: Endpoint): void {
    const source = this.#candidates.get(connectionId)?.source ?? 'incoming'
    const peer = { id, connectionId, source }

    this.#verified.set(connectionId, peer)

    // Let the application use the link, and start a direct connection if it is still relayed.
    getLinks(this.#host).reveal(peer)
    getLinks(this.#host).connect(peer)

    this.#listeners.emit('join', peer)
  }
}

/**
 * Returns a client's open finders, by tag. Its messages and link changes are not addressed to a
 * particular group, so they are passed on to all finders.
 */
const getOpenFinders = oncePer((host: FeatureHost) => {
  const finders = new Map<string, Finder>()

  host.peers.onMessage((from, bytes) => {
    for (const finder of finders.values()) {
      finder.receive(from, bytes)
    }
  })

  // Links to the members of a group stay open even while they are idle.
  getLinks(host).holdWhile((endpoint) =>
    [...finders.values()].some((finder) => finder.isVerified(endpoint)),
  )
  getLinks(host).onChange((endpoint) => {
    for (const finder of finders.values()) {
      queueMicrotask(() => finder.reviewLink(endpoint))
    }
  })

  host.signal.addEventListener('abort', () => {
    for (const finder of finders.values()) {
      finder.close()
    }
  })

  return finders
})

/** Throws a TypeError if the arguments are invalid, or do not suit the client's own options. */
function checkFindPeers(name: string, options: FindPeersOptions, connector: NodeConnector): void {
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

  if (connector.options.token !== undefined && accept === undefined) {
    throw new TypeError(
      'findPeers: discovered peers present no token, so a client with a token must set `accept`',
    )
  }

  const needsTcp = Boolean(mdns || dht || dns || list || sources)
  if (needsTcp && connector.tcpListener === undefined) {
    throw new TypeError(
      'findPeers: every source except the edge needs TCP; leave out `tcp: false` and `relayOnly`',
    )
  }
}
