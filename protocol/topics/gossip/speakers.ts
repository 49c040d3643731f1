// The verified speakers of a topic, and the messages that wait for theirs.
// A speaker has 5.3 kB, so it travels on request: from the source of a message whose speaker we lack.

import { equalBytes } from '../../core/base/bytes.ts'
import { costOf } from '../limits.ts'
import { rememberSpeaker, type Speaker, type TopicMessage } from '../message.ts'
import { HELD } from './limits.ts'
import { type Emit, RELAY } from './types.ts'
import type { Wants } from './wants.ts'

export interface Arrival {
  readonly from: string
  readonly message: TopicMessage
  readonly isUnrelayed: boolean
}

interface Held {
  readonly arrivals: Arrival[]
  readonly sinceMs: number
  /** When the relay was last asked for the speaker, or sent it. */
  askedAtMs?: number
}

export class Speakers {
  readonly #wants: Wants
  readonly #emit: Emit
  readonly #known = new Map<string, Speaker>()
  /** By session, the oldest first. */
  readonly #held = new Map<string, Held>()
  readonly #heldCost = new Map<string, number>()

  constructor(wants: Wants, emit: Emit) {
    this.#wants = wants
    this.#emit = emit
  }

  get(session: string): Speaker | undefined {
    return this.#known.get(session)
  }

  /** Only the relay may replace a speaker: it adds the edge's signature. */
  received(from: string, speaker: Speaker, nowMs: number): void {
    const known = this.#known.get(speaker.session)
    if (known !== undefined && (from !== RELAY || equalBytes(known.bytes, speaker.bytes))) return
    if (from === RELAY) this.#heldFor(speaker.session, nowMs).askedAtMs = nowMs
    this.#emit({ kind: 'check', from, speaker })
  }

  add(speaker: Speaker): void {
    rememberSpeaker(this.#known, speaker.session, speaker)
    this.#wants.found(speaker.session)
    for (const arrival of this.#release(speaker.session)) this.#emit({ kind: 'check', speaker, ...arrival })
  }

  /** Asks the host to check the message, at once or when its speaker is known. */
  check(arrival: Arrival, nowMs: number): void {
    const { from, message } = arrival
    const { session } = message
    const speaker = this.#known.get(session)
    if (speaker !== undefined) return this.#emit({ kind: 'check', speaker, ...arrival })
    const held = this.#heldFor(session, nowMs)
    const cost = (this.#heldCost.get(from) ?? 0) + costOf(message)
    if (cost > HELD.costMax) return this.#emit({ kind: 'drop', reason: 'too-much-held' })
    this.#heldCost.set(from, cost)
    held.arrivals.push(arrival)
    if (from !== RELAY) return this.#wants.announced(session, from, nowMs)
    if (held.askedAtMs !== undefined && nowMs < held.askedAtMs + HELD.askAgainMs) return
    held.askedAtMs = nowMs
    this.#emit({ kind: 'send', to: from, frames: [{ kind: 'wantSpeaker', session }] })
  }

  /** A new socket knows nothing of the requests on the old one. */
  askRelayAgain(): void {
    for (const [session, { askedAtMs }] of this.#held)
      if (askedAtMs !== undefined)
        this.#emit({ kind: 'send', to: RELAY, frames: [{ kind: 'wantSpeaker', session }] })
  }

  #heldFor(session: string, nowMs: number): Held {
    for (const [oldest, { sinceMs }] of this.#held) {
      if (nowMs - sinceMs < HELD.ms) break
      this.#release(oldest)
    }
    const held = this.#held.get(session) ?? { arrivals: [], sinceMs: nowMs }
    this.#held.set(session, held)
    return held
  }

  #release(session: string): readonly Arrival[] {
    const { arrivals = [] } = this.#held.get(session) ?? {}
    this.#held.delete(session)
    for (const { from, message } of arrivals) {
      const cost = (this.#heldCost.get(from) ?? 0) - costOf(message)
      if (cost < 0.5) this.#heldCost.delete(from)
      else this.#heldCost.set(from, cost)
    }
    return arrivals
  }
}
