// Puts one sender's reliable messages in order, whichever ways they have come and however often.
//
// The sender numbers its broadcasts. Every message names the previous broadcast of its priority,
// and a broadcast has a fence if an earlier message to us alone may still be on its way. Messages
// to us alone need no order among themselves, because their link keeps it.
//
// If something stays away, we ask the sender, which repeats it or says that it is gone. Only when
// the sender has left, or too much is waiting, do we give up by ourselves.

import type { Priority } from '../../core/base/containers/priority-queue.ts'
import type { Backlog } from '../../core/link/backlog.ts'
import type { Mark } from '../../core/wire/client-frames.ts'
import type { BodyOf, Place, Position } from './frames.ts'
import { DEPARTED_TICKS } from './limits.ts'

/** The wait before we first ask for something, which then doubles up to the maximum. */
const ASK_TICKS = 4
const ASK_TICKS_MAX = 64

/** What each waiting message counts towards the backlog, besides its own bytes. */
const HELD_OVERHEAD_BYTES = 1_024

export interface InboxHost<Message> {
  readonly backlog: Backlog
  deliver(message: Message): void
  /** A `repeat` has been delivered before. An `overtaken` message would now break the order. */
  discard(message: Message, reason: 'repeat' | 'overtaken'): void
  ask(question: BodyOf<'resend'>): void
  /** A broadcast that was meant for us will not be delivered. */
  missed(): void
}

interface HeldBroadcast<Message> {
  readonly number: number
  readonly after: number
  readonly fence: number
  /** Undefined if it was cancelled, or cannot be read. */
  readonly message: Message | undefined
  readonly bytes: number
}

interface HeldDirected<Message> {
  readonly position: Position
  readonly message: Message
  readonly bytes: number
}

/** The messages of one priority. */
interface Sequence<Message> {
  /** Ordered by number. */
  readonly broadcasts: HeldBroadcast<Message>[]
  readonly directed: HeldDirected<Message>[]
  /** The numbers of the last ones that were delivered. */
  lastBroadcast: number
  lastDirected: number
}

export class Inbox<Message> {
  /** The tag of the fences that are meant for us. */
  alias: number | undefined
  /** The highest number of a broadcast that has been added. */
  lastAdded = 0
  /** The broadcasts that have arrived, and are being checked or are waiting for their key. */
  readonly opening = new Set<number>()

  readonly #host: InboxHost<Message>
  readonly #sequences = new Map<Priority, Sequence<Message>>()

  /** All broadcasts up to this number have been added or given up, or were not for us. */
  #floor = 0
  /** The numbers above `#floor` that have been added. */
  readonly #added = new Set<number>()
  /** The highest number that we know to exist. */
  #latest = 0
  /** Fences up to this number hold nothing back. */
  #openFence = 0
  #heldBytes = 0

  /** What we were waiting for at the last tick, and for how many ticks. */
  #wait = { question: '', ticks: 0, askAtTicks: ASK_TICKS }
  #isDraining = false

  constructor(host: InboxHost<Message>) {
    this.#host = host
  }

  has(number: number): boolean {
    return number <= this.#floor || this.#added.has(number)
  }

  /** Notes that a broadcast exists. If it is not for us, neither is any before it. */
  learn({ number }: Mark, isForUs: boolean): void {
    this.#latest = Math.max(this.#latest, number)

    if (!isForUs) {
      this.#skipThrough(number, { isLoss: false })
    }
  }

  addBroadcast(place: Place, fence: number, message: Message | undefined, size: number): void {
    const { mark, after, priority } = place
    const { number } = mark

    if (this.has(number)) {
      return message && this.#host.discard(message, 'repeat')
    }

    const { broadcasts } = this.#sequenceOf(priority)
    const bytes = size + HELD_OVERHEAD_BYTES
    const index = broadcasts.findLastIndex((held) => held.number < number) + 1
    broadcasts.splice(index, 0, { number, after, fence, message, bytes })

    this.#added.add(number)
    this.lastAdded = Math.max(this.lastAdded, number)
    this.#heldBytes += bytes
    this.#drain()
  }

  addDirected(position: Position, message: Message, size: number): void {
    const bytes = size + HELD_OVERHEAD_BYTES

    this.alias = position.alias
    this.#sequenceOf(position.priority).directed.push({ position, message, bytes })
    this.#heldBytes += bytes
    this.#drain()
  }

  /** Handles the sender's answer to our question. */
  onGone({ mark, fence }: BodyOf<'gone'>, isForUs: boolean): void {
    this.#openFence = Math.max(this.#openFence, fence)
    this.#skipThrough(mark.number, { isLoss: isForUs })
  }

  /** Stops waiting for everything that is missing, and delivers the rest. */
  readonly giveUp = (): void => {
    for (const { broadcasts, directed } of this.#sequences.values()) {
      for (const { number, after, fence } of broadcasts) {
        this.#openFence = Math.max(this.#openFence, fence)
        this.#latest = Math.max(this.#latest, number, after)
      }

      for (const { position } of directed) {
        this.#latest = Math.max(this.#latest, position.after)
      }
    }

    this.#skipThrough(this.#latest, { isLoss: true })
  }

  /** Discards whatever is waiting. */
  clear(): void {
    this.#heldBytes = 0
    this.#host.backlog.set(this.giveUp, 0)

    for (const { broadcasts, directed } of this.#sequences.values()) {
      for (const { message } of [...broadcasts.splice(0), ...directed.splice(0)]) {
        if (message !== undefined) {
          this.#host.discard(message, 'overtaken')
        }
      }
    }
  }

  /** Returns false if nothing is missing, so that no more ticks are needed. */
  tick(hasLeft: boolean): boolean {
    const question = this.#findMissing()
    if (question === undefined) {
      this.#wait.question = ''
      return this.opening.size > 0
    }

    // More broadcasts may go missing behind the first, but that is still the same wait.
    const key = `${question.from} ${question.fence}`
    if (key !== this.#wait.question) {
      this.#wait = { question: key, ticks: 0, askAtTicks: ASK_TICKS }
    }

    const wait = this.#wait
    wait.ticks++

    if (hasLeft && wait.ticks >= DEPARTED_TICKS && this.opening.size === 0) {
      this.giveUp()
    } else if (!hasLeft && wait.ticks >= wait.askAtTicks) {
      wait.askAtTicks += Math.min(wait.askAtTicks, ASK_TICKS_MAX)
      this.#host.ask(question)
    }

    return true
  }

  /**
   * Describes the first gap and the highest fence that holds a broadcast back, if there are any.
   */
  #findMissing(): BodyOf<'resend'> | undefined {
    const from = this.#floor + 1
    let until = this.#latest

    for (const number of [...this.#added, ...this.opening]) {
      until = number >= from ? Math.min(until, number - 1) : until
    }

    let fence = 0
    for (const sequence of this.#sequences.values()) {
      const [first] = sequence.broadcasts
      if (first !== undefined && this.#isFenced(first, sequence)) {
        fence = Math.max(fence, first.fence)
      }
    }

    return until >= from || fence > 0 ? { kind: 'resend', from, until, fence } : undefined
  }

  #skipThrough(number: number, { isLoss }: { isLoss: boolean }): void {
    let missing = Math.max(0, number - this.#floor)

    if (missing > 0) {
      this.#floor = number

      for (const added of this.#added) {
        if (added <= number) {
          this.#added.delete(added)
          missing--
        }
      }
    }

    if (isLoss && missing > 0) {
      this.#host.missed()
    }

    this.#drain()
  }

  #sequenceOf(priority: Priority): Sequence<Message> {
    const sequence = this.#sequences.get(priority) ?? {
      broadcasts: [],
      directed: [],
      lastBroadcast: 0,
      lastDirected: 0,
    }

    this.#sequences.set(priority, sequence)
    return sequence
  }

  /** A link keeps its order, so once a later message is here, the fence's own will not come. */
  #isFenced({ fence }: HeldBroadcast<Message>, sequence: Sequence<Message>): boolean {
    const nextDirected = sequence.directed[0]?.position.number ?? 0
    return fence > Math.max(sequence.lastDirected, nextDirected - 1, this.#openFence)
  }

  #drain(): void {
    while (this.#added.delete(this.#floor + 1)) {
      this.#floor++
    }

    // A listener can call back into the room. The loop further up the stack then continues.
    if (this.#isDraining) {
      return
    }

    this.#isDraining = true
    try {
      while ([...this.#sequences.values()].some((sequence) => this.#deliverNext(sequence))) {}
    } finally {
      this.#isDraining = false
    }

    this.#host.backlog.set(this.giveUp, this.#heldBytes)
  }

  /** Returns false if it is nobody's turn. */
  #deliverNext(sequence: Sequence<Message>): boolean {
    const [broadcast] = sequence.broadcasts
    const [directed] = sequence.directed

    if (directed !== undefined) {
      const { position, message } = directed
      const precedesBroadcast = broadcast === undefined || position.after < broadcast.number

      if (precedesBroadcast && this.has(position.after)) {
        sequence.directed.shift()
        sequence.lastDirected = position.number
        this.#heldBytes -= directed.bytes

        // Its call has failed, or the later broadcast would have had a fence.
        if (position.after < sequence.lastBroadcast) {
          this.#host.discard(message, 'overtaken')
        } else {
          this.#host.deliver(message)
        }

        return true
      }
    }

    if (!broadcast || !this.has(broadcast.after) || this.#isFenced(broadcast, sequence)) {
      return false
    }

    sequence.broadcasts.shift()
    this.#heldBytes -= broadcast.bytes

    if (broadcast.message !== undefined) {
      sequence.lastBroadcast = broadcast.number
      this.#host.deliver(broadcast.message)
    }

    return true
  }
}
