// Forwards requests to neighbours nearer to the key, and sends the answers back. Does so for other nodes, and for our own lookups.

import { randomU32 } from '../../core/base/machine-interface.ts'
import { compareDistance } from '../shard-name.ts'
import type { MeshRefusal } from './frame-types.ts'
import {
  MESH_DETOURS,
  MESH_HOP_MS,
  MESH_HOP_MS_MIN,
  MESH_HOPS_MAX,
  MESH_NEAR,
  MESH_NODES_MAX,
  MESH_SEEN_MAX,
  MESH_SILENCE_MS,
  MESH_TRIES_MAX,
  MESH_VERIFYING_MAX,
} from './limits.ts'
import type { Answer, Ask, AskKind } from './messages.ts'
import type { NodeState } from './node-state.ts'
import { type ForwardedRequest, type OwnPath, type PathAnswer, RequestTable } from './request-table.ts'
import type { RoutingEntry } from './routing-table.ts'
import type { Checked, Neighbour, PublicationKind } from './types.ts'

const ANSWERS: Readonly<Record<AskKind, readonly Answer['kind'][]>> = {
  findNode: ['nodes', 'refused'],
  findValue: ['record', 'nodes', 'refused'],
  getProviders: ['providers', 'nodes', 'refused'],
  store: ['stored', 'refused'],
  addProvider: ['stored', 'refused'],
}

export const isPut = (kind: AskKind) => kind === 'store' || kind === 'addProvider'
export const givenOf = (kind: AskKind): PublicationKind =>
  kind === 'store' || kind === 'findValue' ? 'record' : 'provided'

/** Adds one link, up to the maximum that a message may contain. */
export const oneMore = (hops: number) => Math.min(MESH_HOPS_MAX, hops + 1)

export class RequestRouter {
  readonly #ground: NodeState
  readonly #seen = new ForwardedLookups()
  readonly #carried = new RequestTable()
  /** Verifications in progress: of records to store, and of records in answers. */
  #verifying = 0
  #nextToken: number

  constructor(ground: NodeState) {
    this.#ground = ground
    this.#nextToken = randomU32(ground.random)
  }

  get wakeAtMs(): number | undefined {
    return this.#carried.wakeAtMs
  }

  /** Marks a lookup of our own as seen, so that this node does not forward it for others. */
  originates(lookup: bigint): void {
    this.#seen.add(lookup)
  }

  begin(ask: Ask, path: OwnPath): void {
    this.#onward(this.#carryFor(ask, path))
  }

  #carryFor(ask: Ask, asker: ForwardedRequest['for']): ForwardedRequest {
    const deadlineMs = this.#ground.nowMs + ask.withinMs
    const counts = { deviated: 0, copies: 0, flying: 0, checking: 0 } as const
    return { ask, for: asker, deadlineMs, tried: [], ...counts, over: false }
  }

  forget(paths: ReadonlySet<OwnPath>): void {
    this.#carried.forget((carry) => !('entry' in carry.for) && paths.has(carry.for))
  }

  asked(entry: RoutingEntry, ask: Ask): void {
    const { links, nowMs } = this.#ground
    const refuse = (reason: MeshRefusal) =>
      this.#ground.send(entry, { kind: 'refused', token: ask.token, reason })
    if (!links.neighbours.mayAsk(entry, nowMs)) {
      this.#ground.drop('rate-limited', entry.neighbour)
      return refuse('busy')
    }
    // A node returns a record even if it has seen the lookup. Otherwise an attacker could hide the record by sending the lookup first.
    if (this.#answersItself(entry, ask)) return
    if (!this.#carried.mayCarry(entry)) return refuse('busy')
    if (!this.#seen.add(ask.lookup)) return refuse('served')
    const carry = this.#carryFor(ask, { entry, token: ask.token })
    if (!isPut(ask.kind) || links.neighbours.nearerThanUs(ask.key) >= MESH_NEAR) return this.#onward(carry)
    if (this.#verifying >= MESH_VERIFYING_MAX) return refuse('busy')
    this.#verifying++
    this.#ground.verify(givenOf(ask.kind), ask.key, ask.bytes, (item) => this.#kept(carry, entry, item))
  }

  #answersItself(entry: RoutingEntry, { kind, key, token }: Ask): boolean {
    const { held, dateMs } = this.#ground
    if (kind === 'findValue') {
      const record = held.record(key, dateMs)
      if (record !== undefined)
        this.#ground.send(entry, { kind: 'record', token, hops: 0, bytes: record.bytes })
      return record !== undefined
    }
    if (kind !== 'getProviders') return false
    const provided = held.providers(key, dateMs).map(({ bytes }) => bytes)
    if (provided.length > 0) this.#ground.send(entry, { kind: 'providers', token, hops: 0, provided })
    return provided.length > 0
  }

  /** Nodes near the key store a record before they forward it. An invalid record goes no further. */
  #kept(carry: ForwardedRequest, entry: RoutingEntry, item: Checked | undefined): void {
    const { kind, key, token } = carry.ask
    this.#verifying--
    if (item === undefined) {
      this.#ground.lie(entry, 'unverified')
      this.#ground.send(entry, { kind: 'refused', token, reason: 'invalid' })
      return
    }
    if (this.#ground.held.put(givenOf(kind), key, item, this.#ground.dateMs)) carry.copies = 1
    this.#onward(carry)
  }

  /** Sends the request to the next neighbour, or ends the path if there is no suitable one. */
  #onward(carry: ForwardedRequest): void {
    const { ask, tried } = carry
    const { links, nowMs } = this.#ground
    const withinMs = Math.floor(carry.deadlineMs - nowMs - MESH_HOP_MS)
    if (withinMs < MESH_HOP_MS_MIN) return this.#ends(carry, 'late')
    if (ask.hops === 0 || tried.length >= MESH_TRIES_MAX) return this.#ends(carry)
    const next = links.neighbours.next(ask.key, isExcluded(carry))
    const isOwn = !('entry' in carry.for)
    // Our own paths may begin with a step away from the key, because each begins at another neighbour.
    const isAway = !isOwn && next !== undefined && compareDistance(next.node, this.#ground.self, ask.key) >= 0
    const detours = ask.detours - Math.max(carry.deviated, isAway ? 1 : 0)
    if (next === undefined || detours < 0) return this.#ends(carry)
    // Near the key, neighbours refuse because another path of the lookup was there. Further neighbours would not find more.
    if (isAway && tried.length > 0 && !isPut(ask.kind)) return this.#ends(carry)
    const token = this.#token()
    tried.push(next.neighbour)
    if (!('entry' in carry.for)) carry.for.used.add(next.neighbour)
    const moreAtMs =
      isOwn || isPut(ask.kind) || detours === 0 ? undefined : nowMs + ask.hops * MESH_SILENCE_MS
    this.#carried.wait(token, carry, next, moreAtMs)
    this.#ground.send(next, { ...ask, token, hops: ask.hops - 1, detours, withinMs })
  }

  /**
   * Tries another neighbour, because this one was silent, sent a forged record, or found nothing in a thorough lookup. Each try costs a
   * detour, which limits their number.
   */
  #deviates(carry: ForwardedRequest): void {
    if (carry.over) return
    carry.deviated++
    this.#onward(carry)
  }

  answered(entry: RoutingEntry, answer: Answer): void {
    const carry = this.#carried.take(answer.token, entry.neighbour)
    if (carry === undefined) return this.#ground.lie(entry, 'unexpected')
    if (carry === 'late') {
      this.#ground.links.neighbours.answered(entry)
      return this.#ground.drop('stale', entry.neighbour)
    }
    if (!ANSWERS[carry.ask.kind].includes(answer.kind)) {
      this.#ground.lie(entry, 'unexpected')
      return this.#onward(carry)
    }
    if (answer.kind === 'refused') return this.#onward(carry)
    this.#ground.links.neighbours.answered(entry)
    if (!('entry' in carry.for)) {
      this.#closes(carry)
      return carry.for.answered(answer, entry)
    }
    const isNothing = answer.kind === 'nodes' && carry.ask.kind !== 'findNode'
    if (isNothing && carry.ask.detours - carry.deviated > MESH_DETOURS) return this.#deviates(carry)
    if (answer.kind === 'record') return this.#checks(carry, entry, answer)
    this.#passes(carry, answer)
  }

  /**
   * Verifies a record before it is sent back. So a forged record travels one link, and counts as a fault of its sender. Nodes near the key
   * also store the record if it is final. They do not store versioned records, because the publisher would not send them new versions.
   */
  #checks(carry: ForwardedRequest, entry: RoutingEntry, answer: Answer & { readonly kind: 'record' }): void {
    const { key } = carry.ask
    const { held, links } = this.#ground
    if (this.#verifying >= MESH_VERIFYING_MAX) return this.#onward(carry)
    this.#verifying++
    carry.checking++
    this.#ground.verify('record', key, answer.bytes, (item) => {
      this.#verifying--
      carry.checking--
      if (item === undefined) {
        this.#ground.lie(entry, 'unverified')
        return this.#deviates(carry)
      }
      const isNear = links.neighbours.nearerThanUs(key) < MESH_NEAR
      if (isNear && item.final) held.put('record', key, item, this.#ground.dateMs)
      this.#passes(carry, answer)
    })
  }

  #passes(carry: ForwardedRequest, answer: PathAnswer): void {
    if (carry.over || !('entry' in carry.for)) return
    this.#closes(carry)
    const { entry: to, token } = carry.for
    const hops = oneMore(answer.hops)
    if (answer.kind !== 'stored') return this.#ground.send(to, { ...answer, token, hops })
    // A path cannot store more copies than it has links.
    const copies = carry.copies + Math.min(answer.copies, carry.ask.hops)
    this.#ground.send(to, { kind: 'stored', token, hops, copies })
  }

  /** Ends an answered request. Other neighbours that have it need not answer. */
  #closes(carry: ForwardedRequest): void {
    carry.over = true
    if (carry.flying > 0) this.#carried.forget((other) => other === carry)
  }

  /** Ends the path here and answers the request, unless another neighbour may still answer. */
  #ends(carry: ForwardedRequest, why?: 'late'): void {
    if (carry.over || carry.flying > 0 || carry.checking > 0) return
    carry.over = true
    const { ask } = carry
    if (!('entry' in carry.for)) return carry.for.ended()
    const { entry, token } = carry.for
    if (why !== undefined && carry.copies === 0)
      return this.#ground.send(entry, { kind: 'refused', token, reason: why })
    if (isPut(ask.kind))
      return this.#ground.send(entry, { kind: 'stored', token, hops: 0, copies: carry.copies })
    const { neighbours } = this.#ground.links
    const nodes = ask.kind === 'findNode' ? neighbours.nodesNear(ask.key, MESH_NODES_MAX) : []
    this.#ground.send(entry, { kind: 'nodes', token, hops: 0, nodes })
  }

  wakes(): void {
    const { links, nowMs } = this.#ground
    for (const { kind, carry, to } of this.#carried.takeDue(nowMs)) {
      links.lapsed(to, nowMs)
      if (kind === 'over') this.#ends(carry, 'late')
      else this.#deviates(carry)
    }
  }

  unlinked(neighbour: Neighbour): void {
    this.#carried.forget((carry) => 'entry' in carry.for && carry.for.entry.neighbour === neighbour)
    for (const carry of this.#carried.takeSentTo(neighbour)) this.#onward(carry)
  }

  #token(): number {
    do this.#nextToken = (this.#nextToken + 1) >>> 0
    while (!this.#carried.isFree(this.#nextToken))
    return this.#nextToken
  }
}

/** Excludes the neighbour that asked, and those that were tried. */
function isExcluded(carry: ForwardedRequest): (entry: RoutingEntry) => boolean {
  const { tried } = carry
  if (!('entry' in carry.for)) {
    const { used } = carry.for
    return ({ neighbour }) => used.has(neighbour)
  }
  const from = carry.for.entry.neighbour
  return ({ neighbour }) => neighbour === from || tried.includes(neighbour)
}

/** Lookups that this node has forwarded. It forwards each once, so that requests do not go in circles. Forgets the oldest. */
export class ForwardedLookups {
  readonly #lookups = new Set<bigint>()

  /** Returns false if the lookup was seen before. */
  add(lookup: bigint): boolean {
    if (this.#lookups.has(lookup)) return false
    this.#lookups.add(lookup)
    if (this.#lookups.size > MESH_SEEN_MAX) {
      const [oldest] = this.#lookups
      this.#lookups.delete(oldest as bigint)
    }
    return true
  }
}
