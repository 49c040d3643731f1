// What a mesh node knows about one neighbour: how fast and how reliably it answers, and how much of
// its rate limits it has used. The routing table (routing-table.ts) has one entry per neighbour.
//
// A *fault* is a request that the neighbour left unanswered, or an invalid message. A neighbour
// with several faults, or one that did not answer a ping, is *suspect*. Requests go to it only if
// no other neighbour is available.

import { RateLimiter } from '../../core/base/rate-limiter.ts'
import { FULL_BUCKET, type Rate, take } from '../../core/base/token-bucket.ts'
import { KIB, MIB } from '../../core/base/units.ts'
import type { Neighbour, NodeId } from './types.ts'

/**
 * Rate limit for requests from one neighbour; excess requests are refused as `busy`. A lookup sends
 * one or two requests to each node on its path.
 */
export const MESH_REQUEST_RATE: Rate = { perSecond: 20, burst: 200 }
/**
 * Rate limit for all messages from one neighbour, including answers and pings. Excess messages are
 * dropped without being parsed.
 */
const MESSAGE_RATE: Rate = { perSecond: 100, burst: 1_000 }
/** Bandwidth limit for one neighbour, with a burst large enough for many 64 KiB records. */
const BYTE_RATE: Rate = { perSecond: 128 * KIB, burst: 2 * MIB }

/** The number of faults that makes a neighbour suspect. */
const FAULTS_SUSPECT = 3
/** Faults are capped, so that a few valid answers can restore a neighbour. */
const FAULTS_MAX = 6

export class RoutingEntry {
  readonly neighbour: Neighbour
  readonly node: NodeId
  #lastSeenAtMs: number
  #roundTripMs: number | undefined
  #hasMissedPing = false
  #faults = 0
  readonly #requestLimiter = new RateLimiter()

  // Two token buckets. A message is charged either to both or to neither.
  #messagesPaidUntilMs = FULL_BUCKET
  #bytesPaidUntilMs = FULL_BUCKET

  constructor(neighbour: Neighbour, node: NodeId, roundTripMs: number | undefined, nowMs: number) {
    this.neighbour = neighbour
    this.node = node
    this.#roundTripMs = roundTripMs
    this.#lastSeenAtMs = nowMs
  }

  get lastSeenAtMs(): number {
    return this.#lastSeenAtMs
  }

  /** Undefined until it has been measured. */
  get roundTripMs(): number | undefined {
    return this.#roundTripMs
  }

  get isSuspect(): boolean {
    return this.#hasMissedPing || this.#faults >= FAULTS_SUSPECT
  }

  /** Charges a message to the rate limits. Returns false if it exceeds one of them. */
  admitMessage(bytes: number, nowMs: number): boolean {
    const messageCharge = take(this.#messagesPaidUntilMs, MESSAGE_RATE, 1, nowMs)
    const byteCharge = take(this.#bytesPaidUntilMs, BYTE_RATE, bytes, nowMs)
    if (!messageCharge.ok || !byteCharge.ok) {
      return false
    }

    this.#messagesPaidUntilMs = messageCharge.paidUntilMs
    this.#bytesPaidUntilMs = byteCharge.paidUntilMs

    // Any message shows that the neighbour is online.
    this.#lastSeenAtMs = nowMs
    this.#hasMissedPing = false

    return true
  }

  /** Charges a request to its rate limit. Returns false if it exceeds the limit. */
  admitRequest(nowMs: number): boolean {
    return this.#requestLimiter.take(MESH_REQUEST_RATE, 1, nowMs).ok
  }

  /** Averages the new measurement with the previous estimate. */
  onPingAnswered(roundTripMs: number): void {
    const previousMs = this.#roundTripMs ?? roundTripMs
    this.#roundTripMs = (previousMs + roundTripMs) / 2
  }

  onPingMissed(): void {
    this.#hasMissedPing = true
  }

  addFault(): void {
    this.#faults = Math.min(FAULTS_MAX, this.#faults + 1)
  }

  /** Each valid answer cancels one fault. */
  forgiveFault(): void {
    this.#faults = Math.max(0, this.#faults - 1)
  }
}
