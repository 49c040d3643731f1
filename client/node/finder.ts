// Implements `findPeers`, with which Node peers that use the same group name find each other. A
// finder polls its *sources* (a list, mDNS, DNS, the DHT) for addresses. The dialler machine
// decides when to dial each one, and introductions.ts turns the socket into a link. The finder also
// meets peers in a hidden room at the edge.
//
// An endpoint (one running client of a peer) that we meet in either way is a *candidate*. It is
// *verified*, and revealed to the application, once it has proved to group-members.ts that it knows
// the group's name. Publicly, a group is known only by a tag that is derived from that name.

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
  type PeerId,
  type Waypost,
} from '../core/index.ts'
import type { FindPeersOptions, PeerFinder, PeerFinderEvents, PeerSource } from './api.ts'
import type { NodeConnector } from './connector.ts'
import { checkFindPeers } from './finder-options.ts'
import { GroupKey } from './group-key.ts'
import { GroupMembers } from './group-members.ts'
import { Introductions } from './introductions.ts'
import { Mdns } from './mdns.ts'
import { getOpenGroups } from './open-groups.ts'
import { dhtSource, dnsSource } from './sources.ts'

/** Timeout for one query to a source. */
const SOURCE_TIMEOUT_MS = 20_000

/** The expiry of a candidate that stays for as long as it is in the edge's room. */
const WHILE_IN_ROOM = Number.POSITIVE_INFINITY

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
  readonly #members: GroupMembers
  readonly #closing = new AbortController()
  readonly #timers: readonly ReturnType<typeof setInterval>[]
  #room: Meeting | undefined

  constructor(waypost: Waypost, connector: NodeConnector, name: string, options: FindPeersOptions) {
    const { host } = connector
    checkFindPeers(name, options, {
      hasToken: connector.options.token !== undefined,
      hasTcp: connector.tcpListener !== undefined,
    })
    host.signal.throwIfAborted()

    this.#host = host
    this.#options = options
    this.#key = new GroupKey(host.self.network, name)

    const openGroups = getOpenGroups(host)
    if (openGroups.has(this.#key.tagText)) {
      throw new TypeError(`findPeers: '${name}' is already open; close that finder first`)
    }

    this.#members = this.#createMembers()
    openGroups.add(this.#key.tagText, { members: this.#members, close: () => this.#close() })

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

  #createMembers(): GroupMembers {
    return new GroupMembers(this.#host, this.#key, {
      closed: this.#closing.signal,
      isAccepted: (id) => this.#isAccepted(id),
      onJoin: (peer) => this.#listeners.emit('join', peer),
      onLeave: (peer) => this.#listeners.emit('leave', peer),
    })
  }

  #createIntroductions(connector: NodeConnector): Introductions {
    return new Introductions(connector, this.#key.tag, {
      mayAdd: (id) => this.#members.mayAdd(id),
      isVerified: (endpoint) => this.#members.isVerified(endpoint),
      onIntroduced: (endpoint, source) =>
        this.#members.addCandidate(endpoint, source, nowMs() + VERIFY_MS),
    })
  }

  #createDialler(): MachineRunner<DiallerInput<Endpoint>, DiallerEffect> {
    const isWanted = (endpoint: Endpoint) =>
      endpoint.id !== this.#host.self.id && !this.#members.isVerified(endpoint)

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
    const members = this.#members
    const close = async () => this.#close()

    return {
      get peers() {
        return members.peers
      },
      on: (event, listener, options) => this.#listeners.add(event, listener, options),
      close,
      [Symbol.asyncDispose]: close,
    }
  }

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
        if (!this.#members.mayAdd(endpoint.id) || !room.has(endpoint)) {
          return false
        }

        room.connect(endpoint)
        this.#members.addCandidate(endpoint, 'edge', WHILE_IN_ROOM)
        return true
      },
      memberLeft: (endpoint) => this.#members.removeCandidate(endpoint),
      closed: (reason) => {
        // The next search joins the room again.
        this.#room = undefined
        this.#members.removeCandidatesFrom('edge')
        this.#reportProblem(new Error(`the room at the edge has closed: ${reason}`), 'edge')
      },
    })

    return room
  }

  #expireAndRedial(): void {
    this.#members.expireCandidates()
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

  #close(): void {
    if (this.#closing.signal.aborted) {
      return
    }

    this.#closing.abort()
    getOpenGroups(this.#host).remove(this.#key.tagText)

    for (const timer of this.#timers) {
      clearInterval(timer)
    }

    this.#mdns?.close()
    this.#room?.leave()
    this.#introductions.close()
    this.#members.clear()
  }
}
