// Stands in for publishers whose messages came to us over a link, and may never have reached the relay.
//
// Our confirmation can resolve a publisher's `send`, and the publisher may then close before its relay works again. Subscribers
// without links would never hear of that message. So we keep the last such message of each publisher until the relay has brought it, or
// a later one. The last one is enough, because each message names its predecessor.
//
// We hand the message over while the relay still accepts it. After that we publish a marker that names it, which makes exactly those
// subscribers emit `missed` that lack it.

import type { Random } from '../../core/machine-interface.ts'
import { RELAYED_AGE_MAX_MS } from '../limits.ts'
import { previousIdOf, type Speaker, sessionOf, type TopicMessage, timeOf } from '../message.ts'
import { CLOCK_ERROR_MS } from './limits.ts'
import { type Emit, NEVER, RELAY } from './types.ts'

/** We wait between this time and twice as long before each attempt, so that the publisher or a single witness usually does the work. */
const WAIT_MS = 3_000
/** Attempts for one message on one socket. The relay refuses every marker of a subscriber that may only listen. */
const ATTEMPTS_MAX = 5
/** The pause between attempts for different messages. It keeps us below the rate at which the relay closes a socket. */
const PAUSE_MS = 1_000
/** Publishers that we stand in for at once. Above this, we forget the one that has been silent longest. */
const PUBLISHERS_MAX = 256

export interface Witnessed {
  /** The publisher's link. */
  readonly from: string
  readonly speaker: Speaker
  readonly message: TopicMessage
  /** False if the publisher left out the relay on purpose, because it had a link to every subscriber that it knew of. */
  readonly isUnrelayed: boolean
}

interface Entry extends Witnessed {
  dueAtMs: number
  attempts: number
}

export class Witness {
  readonly #emit: Emit
  readonly #random: Random
  /** By session. */
  readonly #entries = new Map<string, Entry>()
  #pausedUntilMs = NEVER

  constructor(emit: Emit, random: Random) {
    this.#emit = emit
    this.#random = random
  }

  get wakeAtMs(): number {
    let atMs = NEVER
    for (const { dueAtMs, attempts } of this.#entries.values())
      if (attempts < ATTEMPTS_MAX) atMs = Math.min(atMs, dueAtMs)
    return Math.max(atMs, this.#pausedUntilMs)
  }

  has(id: string | undefined): boolean {
    return id !== undefined && this.#entries.get(sessionOf(id))?.message.id === id
  }

  add(witnessed: Witnessed, nowMs: number): void {
    const { message, isUnrelayed } = witnessed
    const before = this.#entries.get(message.session)
    if (before !== undefined && isLater(before.message.id, message.id)) return
    this.#entries.delete(message.session)
    const dueAtMs = isUnrelayed ? this.#after(nowMs) : NEVER
    this.#entries.set(message.session, { ...witnessed, dueAtMs, attempts: 0 })
    if (this.#entries.size > PUBLISHERS_MAX) this.#entries.delete(this.#entries.keys().next().value as string)
  }

  /** The relay has this message. */
  relayed(message: TopicMessage): void {
    if (!message.isReliable) return
    this.taken(message.id)
    const previousId = previousIdOf(message)
    if (previousId !== undefined) this.taken(previousId)
  }

  taken(id: string): void {
    const entry = this.#entries.get(sessionOf(id))
    if (entry !== undefined && !isLater(entry.message.id, id)) this.#entries.delete(sessionOf(id))
  }

  /** A publisher that used only the links may have left before it heard of a newcomer. */
  unlinked(neighbour: string, nowMs: number): void {
    for (const entry of this.#entries.values())
      if (entry.from === neighbour) entry.dueAtMs = Math.min(entry.dueAtMs, this.#after(nowMs))
  }

  connected(nowMs: number): void {
    this.#pausedUntilMs = this.#entries.size > 0 ? this.#after(nowMs) : nowMs
    for (const entry of this.#entries.values()) entry.attempts = 0
  }

  disconnected(): void {
    this.#pausedUntilMs = NEVER
  }

  wake(nowMs: number, edgeMs: number): void {
    if (nowMs < this.#pausedUntilMs) return
    for (const entry of this.#entries.values()) {
      if (entry.dueAtMs > nowMs || entry.attempts >= ATTEMPTS_MAX) continue
      const { speaker, message, isUnrelayed } = entry
      const isAccepted = edgeMs - timeOf(message.id, edgeMs) < RELAYED_AGE_MAX_MS - CLOCK_ERROR_MS
      // Most likely nobody lacks a message that was meant for the links only, and a later subscriber must not get it. So a marker comes first.
      if (isAccepted && (isUnrelayed || entry.attempts > 0))
        this.#emit({
          kind: 'send',
          to: RELAY,
          frames: [
            { kind: 'speaker', speaker },
            { kind: 'message', message },
          ],
        })
      else this.#emit({ kind: 'publishMarker', previousId: message.id })
      entry.attempts++
      entry.dueAtMs = this.#after(nowMs)
      this.#pausedUntilMs = nowMs + PAUSE_MS
      return
    }
  }

  #after(nowMs: number): number {
    return nowMs + WAIT_MS * (1 + this.#random())
  }
}

/** Compares two messages of one session. */
function isLater(id: string, otherId: string): boolean {
  const otherMs = timeOf(otherId, 0)
  return timeOf(id, otherMs) > otherMs
}
