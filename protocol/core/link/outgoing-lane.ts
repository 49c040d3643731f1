// The sending half of a lane, which decides whose fragment leaves next, and when. A fragment is cut
// only when the carrier can send it soon (pacing.ts), and from whichever priority has its turn then,
// even in the middle of a message. A priority whose window is full misses its turns.

import { PRIORITIES, type Priority, PriorityQueue } from '../base/containers/priority-queue.ts'
import type { PathName } from '../base/traffic.ts'
import { KIB } from '../base/units.ts'
import type { Lane, PartOf } from './frames.ts'
import { FRAGMENT_BYTES_MAX, LINK_OVERHEAD_BYTES, type LinkSettings } from './limits.ts'
import {
  type Outcome,
  type OutgoingMessage,
  type OutgoingPart,
  OutgoingSequence,
} from './outgoing-sequence.ts'
import { MessageFlow } from './pacing.ts'

/** Critical messages take both carriers only while so little of them is unsettled. */
const REDUNDANT_BYTES_MAX = 64 * KIB

export class OutgoingLane {
  readonly queue: PriorityQueue<OutgoingMessage>
  readonly flow = new MessageFlow()
  /** Those of the priorities that have been used. */
  readonly sequences = new Map<Priority, OutgoingSequence>()

  readonly #lane: Lane
  /** How much of each partly sent message is in fragments. */
  readonly #sentBytes = new WeakMap<OutgoingMessage, number>()
  /** The priority of the latest fragment. */
  #lastPriority: Priority = 'critical'
  #via: PathName | undefined

  constructor(lane: Lane, settings: LinkSettings) {
    this.queue = new PriorityQueue(settings)
    this.#lane = lane
  }

  get unsettledBytes(): number {
    return [...this.sequences.values()].reduce((sum, each) => sum + each.unsettledBytes, 0)
  }

  get isIdle(): boolean {
    return this.queue.length === 0 && this.unsettledBytes === 0
  }

  /** `firstNumber` is used if this is the first message of its priority. */
  push(message: OutgoingMessage, firstNumber: number): void {
    const { lane, priority } = message
    if (!this.sequences.has(priority)) {
      this.sequences.set(priority, new OutgoingSequence({ lane, priority }, firstNumber, this.flow))
    }

    this.queue.push(message)
  }

  /** Call this when fragments may have been lost. */
  doubt(): void {
    this.flow.restart()

    for (const sequence of this.sequences.values()) {
      sequence.doubt()
    }
  }

  /**
   * Returns what can be sent now. `carrierBytesMax` is the most that the carrier can buffer. If an
   * acknowledgement has just become overdue, `retries` says how often that has happened in a row.
   */
  take(via: PathName, carrierBytesMax: number, roundTripMs: number, nowMs: number) {
    if (via !== this.#via) {
      this.#via = via
      this.doubt()
    }

    const hasQueue = (priority: Priority) => this.queue.lengthOf(priority) > 0
    const parts: OutgoingPart[] = []
    let retries = 0

    for (const [priority, sequence] of this.sequences) {
      const { retries: retriesBefore, lacksAnswer } = sequence
      parts.push(...sequence.takeRepairs(via, hasQueue(priority), nowMs))

      if (lacksAnswer && sequence.retries > retriesBefore) {
        retries = Math.max(retries, sequence.retries)
      }
    }

    this.flow.expectRoundTrip(roundTripMs, nowMs)

    const cut = () => this.#cut(via, carrierBytesMax, nowMs)
    for (let next = cut(); next !== undefined; next = cut()) {
      parts.push(next)
    }

    for (const [priority, sequence] of this.sequences) {
      sequence.scheduleRetry(hasQueue(priority), roundTripMs, nowMs)
    }

    return { parts, retries }
  }

  /** Returns the new critical fragments, unless so many wait that copies would congest the path. */
  takeRedundant(): OutgoingPart[] {
    const critical = this.sequences.get('critical')
    const isCongested = this.queue.lengthOf('critical') > 0

    return critical && !isCongested && critical.unsettledBytes <= REDUNDANT_BYTES_MAX
      ? critical.takeCopies()
      : []
  }

  /** Stops sending a message. The fragments that have been sent may still arrive. */
  cancel(message: OutgoingMessage): void {
    this.queue.remove(message)
  }

  /** Fails the matching messages, and sends not another byte of them. */
  withdraw(matches: (message: OutgoingMessage) => boolean, outcome: Outcome): void {
    this.queue.retain((message) => {
      if (matches(message)) {
        message.settle(outcome)
      }

      return !matches(message)
    })

    for (const sequence of this.sequences.values()) {
      sequence.withdraw(matches, outcome)
    }
  }

  #sequenceOf({ priority }: OutgoingMessage): OutgoingSequence {
    return this.sequences.get(priority) as OutgoingSequence
  }

  readonly #fitsWindow = (message: OutgoingMessage): boolean => {
    const remainingBytes = message.data.length - (this.#sentBytes.get(message) ?? 0)
    return this.#sequenceOf(message).hasRoomFor(Math.min(remainingBytes, FRAGMENT_BYTES_MAX))
  }

  /** Cuts the next fragment from the queue, if the pace, the carrier and its gate allow it. */
  #cut(via: PathName, carrierBytesMax: number, nowMs: number): OutgoingPart | undefined {
    const message = this.queue.first(this.#fitsWindow)
    if (message === undefined) {
      return undefined
    }

    const { priority } = message
    const isOvertaking = PRIORITIES.indexOf(priority) < PRIORITIES.indexOf(this.#lastPriority)

    // Streams have paced their messages already, over all of their connections.
    const bytesMax =
      this.#lane === 'streams'
        ? FRAGMENT_BYTES_MAX
        : this.flow.nextFragmentBytes(via, isOvertaking, nowMs)
    if (bytesMax === 0) {
      return undefined
    }

    const start = this.#sentBytes.get(message) ?? 0
    const data = message.data.subarray(start, start + bytesMax)
    const bytes = data.length + LINK_OVERHEAD_BYTES

    const fits = this.flow.bytesInFlight + bytes <= carrierBytesMax
    if (!fits || message.gate?.(data.length) === false) {
      return undefined
    }

    const end = start + data.length
    let place: PartOf<'fragment'>['place']

    if (end === message.data.length) {
      place = start === 0 ? 'only' : 'last'
      this.queue.remove(message)
    } else {
      place = start === 0 ? 'first' : 'middle'
      this.#sentBytes.set(message, end)
    }

    this.queue.charge(priority, bytes)
    this.#lastPriority = priority
    return this.#sequenceOf(message).add({ message, place, data }, via, nowMs)
  }
}
