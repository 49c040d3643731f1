// Requests that wait for an answer: the paths of our own lookups, and requests of neighbours that this node forwarded. The table knows
// where each answer goes. So requests contain no sender, and answers no route.

import { MESH_CARRIED_MAX, MESH_CARRIED_OF_NEIGHBOUR_MAX } from './limits.ts'
import type { Answer, Ask } from './messages.ts'
import type { RoutingEntry } from './routing-table.ts'
import type { Neighbour } from './types.ts'

export type PathAnswer = Exclude<Answer, { kind: 'refused' }>

/** A path of a lookup that this node started. One of the two methods is called, once, unless the lookup ends first. */
export interface OwnPath {
  /** Neighbours at which paths of this lookup began. */
  readonly used: Set<Neighbour>
  answered(answer: PathAnswer, from: RoutingEntry): void
  /** The path ended without an answer. Called at once if no neighbour was left to begin at. */
  ended(): void
}

export interface ForwardedRequest {
  /** The request as it was received. The router creates the same for our own paths. */
  readonly ask: Ask
  readonly for: { readonly entry: RoutingEntry; readonly token: number } | OwnPath
  readonly deadlineMs: number
  readonly tried: Neighbour[]
  /** How often it was sent another way, because a neighbour was silent, sent a forged record, or found nothing. */
  deviated: number
  /** 1 if this node stored the record itself. */
  copies: 0 | 1
  /** Neighbours that may still answer. */
  flying: number
  /** Answers that are being verified. */
  checking: number
  over: boolean
}

interface Sent {
  readonly carry: ForwardedRequest
  readonly to: RoutingEntry
  /** When to try another neighbour as well. Undefined if that has happened, or is not allowed. */
  moreAtMs: number | undefined
}

/** `more`: the neighbour is silent, so another one is tried as well. `over`: the deadline has passed. */
export interface RequestTimer {
  readonly kind: 'more' | 'over'
  readonly carry: ForwardedRequest
  readonly to: RoutingEntry
}

/** Ended requests whose tokens are remembered. A late answer to them is not a fault. */
const LATE_MAX = 256

export class RequestTable {
  readonly #sent = new Map<number, Sent>()
  readonly #late = new Map<number, Neighbour>()
  /** At or before the earliest time at which a request is due. */
  #dueAtMs: number | undefined

  get wakeAtMs(): number | undefined {
    return this.#dueAtMs
  }

  mayCarry(entry: RoutingEntry): boolean {
    return this.#sent.size < MESH_CARRIED_MAX && entry.carried < MESH_CARRIED_OF_NEIGHBOUR_MAX
  }

  isFree(token: number): boolean {
    return !this.#sent.has(token) && !this.#late.has(token)
  }

  wait(token: number, carry: ForwardedRequest, to: RoutingEntry, moreAtMs: number | undefined): void {
    const sent = { carry, to, moreAtMs }
    this.#sent.set(token, sent)
    if ('entry' in carry.for && carry.flying === 0) carry.for.entry.carried++
    carry.flying++
    this.#isDue(sent)
  }

  /** Returns the request that this neighbour answers, or `late` if it has ended. Undefined if the neighbour did not get such a request. */
  take(token: number, neighbour: Neighbour): ForwardedRequest | 'late' | undefined {
    const sent = this.#sent.get(token)
    if (sent?.to.neighbour === neighbour) {
      this.#ends(token, sent)
      return sent.carry
    }
    if (this.#late.get(token) !== neighbour) return undefined
    this.#late.delete(token)
    return 'late'
  }

  /** Ends requests whose answers are no longer needed. */
  forget(isMeant: (carry: ForwardedRequest) => boolean): void {
    for (const [token, sent] of this.#sent) {
      if (!isMeant(sent.carry)) continue
      sent.carry.over = true
      this.#ends(token, sent)
      this.#remembers(token, sent.to.neighbour)
    }
  }

  /** Removes and returns the requests that were sent to a disconnected neighbour. */
  takeSentTo(neighbour: Neighbour): ForwardedRequest[] {
    const taken: ForwardedRequest[] = []
    for (const [token, sent] of this.#sent) {
      if (sent.to.neighbour !== neighbour) continue
      this.#ends(token, sent)
      taken.push(sent.carry)
    }
    return taken
  }

  takeDue(nowMs: number): RequestTimer[] {
    const due: RequestTimer[] = []
    if (this.#dueAtMs === undefined || this.#dueAtMs > nowMs) return due
    this.#dueAtMs = undefined
    for (const [token, sent] of this.#sent) {
      const { carry, to } = sent
      if (carry.deadlineMs <= nowMs) {
        this.#ends(token, sent)
        this.#remembers(token, to.neighbour)
        due.push({ kind: 'over', carry, to })
        continue
      }
      if (sent.moreAtMs !== undefined && sent.moreAtMs <= nowMs) {
        sent.moreAtMs = undefined
        due.push({ kind: 'more', carry, to })
      }
      this.#isDue(sent)
    }
    return due
  }

  #isDue({ carry, moreAtMs }: Sent): void {
    const atMs = Math.min(carry.deadlineMs, moreAtMs ?? carry.deadlineMs)
    if (this.#dueAtMs === undefined || atMs < this.#dueAtMs) this.#dueAtMs = atMs
  }

  #remembers(token: number, neighbour: Neighbour): void {
    this.#late.set(token, neighbour)
    if (this.#late.size <= LATE_MAX) return
    const [oldest] = this.#late.keys()
    this.#late.delete(oldest as number)
  }

  #ends(token: number, { carry }: Sent): void {
    this.#sent.delete(token)
    carry.flying--
    if ('entry' in carry.for && carry.flying === 0) carry.for.entry.carried--
    if (this.#sent.size === 0) this.#dueAtMs = undefined
  }
}
