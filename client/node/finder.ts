// Implements `findPeers`, with which Node peers that use the same group name find each other. A
// finder polls its *sources* (a list, mDNS, DNS, the DHT) for addresses. The dialler machine
// decides when to dial each one, and introductions.ts turns the socket into a link. The finder also
// meets peers in a hidden room at the edge. group-members.ts then checks that each of these peers
// knows the group's name, before it is revealed to the application.
//
// The group's tag is derived from its name, and identifies the group without revealing that name.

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
  type PeerId,
  type Waypost,
} from '../core/index.ts'
import { getLinks } from '../core/internals.ts'
import type { FindPeersOptions, PeerFinder, PeerFinderEvents, PeerSource } from './api.ts'
import type { NodeConnector } from './connector.ts'
import { checkFindPeers } from './finder-options.ts'
import { GroupKey } from './group-key.ts'
import { GroupMembers } from './group-members.ts'
import { Introductions } from './introductions.ts'
import { Mdns } from './mdns.ts'
import { dhtSource, dnsSource } from './sources.ts'

/** Timeout for one query to a source. */
const SOURCE_TIMEOUT_MS = 20_000

/** The expiry of a candidate that stays for as long as it is in the edge's room. */
const WHILE_IN_ROOM = Number.POSITIVE_INFINITY

interface OpenGroup {
  readonly members: GroupMembers
  close(): void
}

/** Returns a client's open groups by their tags, and passes the client's events on to them. */
const getOpenGroups = oncePer((host: FeatureHost) => {
  const groups = new Map<string, OpenGroup>()
  host.peers.onMessage((from, bytes) => {
    for (const { members } of groups.values()) {
      members.receive(from, bytes)
    }
  })

  // Links to found peers stay open even while they are idle.
  getLinks(host).holdWhile((endpoint) =>
    [...groups.values()].some(({ members }) => members.isFound(endpoint)),
  )
  getLinks(host).onChange((endpoint) => {
    for (const { members } of groups.values()) {
      queueMicrotask(() => members.reviewLink(endpoint))
    }
  })

  host.signal.addEventListener('abort', () => {
    for (const group of groups.values()) {
      group.close()
    }
  })

  return groups
})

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
    const { host, tcpListener } = connector
    checkFindPeers(connector, name, options)
    host.signal.throwIfAborted()
    this.#host = host
    this.#options = options
    this.#key = new GroupKey(host.self.network, name)

    const { tag, tagText } = this.#key
    const openGroups = getOpenGroups(host)
    if (openGroups.has(tagText)) {
      throw new TypeError(`findPeers: '${name}' is already open; close that finder first`)
    }

    const members = new GroupMembers(host, this.#key, {
      closed: this.#closing.signal,
      isAccepted: (id) => this.#isAccepted(id),
      onVerified: (endpoint) => this.#introductions.markVerified(endpoint),
      onJoin: (peer) => this.#listeners.emit('join', peer),
      onLeave: (peer) => this.#listeners.emit('leave', peer),
    })
    this.#members = members
    openGroups.set(tagText, { members, close: () => this.#close() })

    this.#introductions = new Introductions(connector, tag, {
      accepts: (id) => members.mayAdd(id),
      isFound: (endpoint) => members.isFound(endpoint),
      onIntroduced: (endpoint, source) =>
        members.addCandidate(endpoint, source, nowMs() + VERIFY_MS),
    })

    const isWanted = (endpoint: Endpoint) =>
      endpoint.id !== host.self.id && !members.isFound(endpoint)
    const dialler = new Dialler({ isWanted, random: Math.random })
    this.#dialler = new MachineRunner(dialler, (effect) => this.#perform(effect))

    const { mdns = true } = options
    if (mdns && tcpListener !== undefined) {
      this.#mdns = new Mdns(tagText, tcpListener.port, (addresses) =>
        this.#dialler.dispatch({ kind: 'reported', source: 'mdns', addresses }),
      )
    }

    this.#sources = this.#chooseSources(waypost, connector)
    this.#timers = [
      setInterval(() => this.#poll(), SOURCE_PERIOD_MS),
      setInterval(() => this.#expireAndRedial(), REDIAL_MS),
    ]
    this.#poll()

    const close = async () => this.#close()
    this.api = {
      get peers() {
        return members.peers
      },
      on: (event, handler) => this.#listeners.add(event, handler),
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
        if (!this.#members.mayAdd(member.id) || !room.has(member)) {
          return false
        }

        room.connect(member)
        this.#members.addCandidate(member, 'edge', WHILE_IN_ROOM)
        return true
      },
      memberLeft: (member) => this.#members.removeCandidate(member),
      closed: (reason) => {
        // The next poll joins the room again.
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
    getOpenGroups(this.#host).delete(this.#key.tagText)

    for (const timer of this.#timers) {
      clearInterval(timer)
    }

    this.#mdns?.close()
    this.#room?.leave()
    this.#introductions.close()
    this.#members.clear()
  }
}
