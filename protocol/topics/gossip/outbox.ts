// Our own messages, until the relay has them. Only the relay can confirm a message, because only the relay knows every subscriber, and can
// tell each of them about a loss. A confirmation from neighbours would be worthless if they and we all left before reaching the relay.
//
// The links make delivery faster, and keep it going without the relay. All neighbours get a message at once in a small topic. They get it as
// `unrelayed`, to pass it on, if it is critical, if the relay does not answer, or if none of them hears of it.

import type { TopicFrame } from '../frames.ts'
import { costOf, PUBLISH_RATE, RELAYED_AGE_MAX_MS, SMALL_TOPIC_BELOW } from '../limits.ts'
import type { Speaker, TopicMessage } from '../message.ts'
import { type GossipSettings, RESENT_MS } from './limits.ts'
import { type Emit, NEVER, type Neighbour, RELAY } from './types.ts'

export interface OutboxPorts {
  readonly settings: GossipSettings
  readonly neighbours: ReadonlyMap<string, Neighbour>
  readonly emit: Emit
  speakerOf(session: string): Speaker | undefined
  /** The message is out, so neighbours may have it. `as`: all of them get it now, in this frame. */
  share(message: TopicMessage, as?: 'message' | 'unrelayed'): void
}

interface Entry {
  readonly message: TopicMessage
  readonly publishedAtMs: number
  /** True if a neighbour has said that it has the message. */
  isHeard: boolean
  /** True if the relay has confirmed it on this socket. */
  isTaken: boolean
  /** When the links are tried, or the entry ends. */
  dueAtMs: number
  /** True if all neighbours were sent the message. */
  isSpread: boolean
  /** True after the application got its answer. */
  isSettled: boolean
}

export class Outbox {
  wakeAtMs = NEVER
  /** True while the relay is connected. */
  isConnected = false
  /** The number of subscribers, as the relay last counted them. */
  size = 0
  readonly #ports: OutboxPorts
  readonly #entries = new Map<string, Entry>()
  /** Our session that the relay got on this socket, and the last that it accepted a message of. */
  #introduced: string | undefined
  #accepted: string | undefined
  /** When the relay last got a speaker that it asked for. */
  #answeredAtMs = 0

  constructor(ports: OutboxPorts) {
    this.#ports = ports
  }

  publish(message: TopicMessage, nowMs: number): void {
    const flags = { isHeard: false, isTaken: false, isSpread: false, isSettled: false }
    const entry: Entry = { message, publishedAtMs: nowMs, dueAtMs: NEVER, ...flags }
    this.#entries.set(message.id, entry)
    this.#toRelay([message])
    if (!this.isConnected || message.priority === 'critical') this.#spread(entry)
    // The first message of a speaker takes only the relay, which decides whether it may publish.
    else if (this.size < SMALL_TOPIC_BELOW && message.session === this.#accepted)
      // Earlier messages go first, so that this one does not overtake them.
      for (const each of this.#entries.values()) if (!each.isHeard) this.#spread(each, 'message')
    if (message.isReliable) return this.#schedule(entry, nowMs + this.#ports.settings.relayTimeoutMs)
    this.#settle(entry)
    this.#entries.delete(message.id)
  }

  cancel(id: string): void {
    if (this.#entries.get(id)?.isSettled === false) this.#entries.delete(id)
  }

  connected(): void {
    this.isConnected = true
    this.#toRelay(this.#untaken())
  }

  disconnected(): void {
    this.isConnected = false
    this.#introduced = undefined
    this.#answeredAtMs = 0
    for (const entry of this.#entries.values()) {
      entry.isTaken = false
      if (!entry.isSettled || !entry.isHeard) this.#spread(entry)
    }
  }

  taken(id: string, nowMs: number): void {
    const entry = this.#entries.get(id)
    if (entry === undefined || entry.isTaken) return
    entry.isTaken = true
    this.#accepted = entry.message.session
    this.#settle(entry)
    this.#ports.share(entry.message)
    this.#schedule(entry, nowMs + this.#ports.settings.echoTimeoutMs)
  }

  refused(frame: Extract<TopicFrame, { kind: 'refused' }>): void {
    const entry = this.#entries.get(frame.id)
    this.#entries.delete(frame.id)
    if (entry === undefined || entry.isSettled) return
    this.#ports.emit(frame)
    if (frame.reason === 'stale') this.#ports.emit({ kind: 'reconnect' })
  }

  /** The relay asks once for each message that it dropped. One answer resends them all. */
  speakerWanted(nowMs: number): void {
    if (nowMs < this.#answeredAtMs + this.#ports.settings.relayTimeoutMs) return
    this.#introduced = undefined
    this.#answeredAtMs = nowMs
    this.#toRelay(this.#untaken())
  }

  /** A neighbour has this message. */
  heard(id: string): void {
    const entry = this.#entries.get(id)
    if (entry !== undefined) entry.isHeard = true
  }

  wake(nowMs: number): void {
    if (nowMs < this.wakeAtMs) return
    this.wakeAtMs = NEVER
    for (const [id, entry] of this.#entries) {
      const dueAtMs = entry.dueAtMs <= nowMs ? this.#tryLinks(entry) : entry.dueAtMs
      if (dueAtMs <= nowMs) this.#entries.delete(id)
      else this.#schedule(entry, dueAtMs)
    }
  }

  /** Returns when the entry ends. */
  #tryLinks(entry: Entry): number {
    const isUnheard =
      !entry.isHeard && [...this.#ports.neighbours.values()].some(({ isCarrier }) => isCarrier)
    if (!entry.isTaken || isUnheard) this.#spread(entry)
    return entry.publishedAtMs + (entry.isTaken ? RESENT_MS : RELAYED_AGE_MAX_MS)
  }

  #toRelay(messages: readonly TopicMessage[]): void {
    if (!this.isConnected || messages.length === 0) return
    const frames: TopicFrame[] = []
    for (const message of messages) {
      const speaker =
        message.session === this.#introduced ? undefined : this.#ports.speakerOf(message.session)
      if (speaker !== undefined) frames.push({ kind: 'speaker', speaker })
      this.#introduced = message.session
      frames.push({ kind: 'message', message })
    }
    this.#ports.emit({ kind: 'send', to: RELAY, frames })
  }

  /** Returns the newest messages that the relay lacks, as many as it takes at once. */
  #untaken(): TopicMessage[] {
    const messages: TopicMessage[] = []
    let cost = 0
    for (const { message, isTaken } of [...this.#entries.values()].reverse()) {
      if (isTaken) continue
      cost += costOf(message)
      if (cost > PUBLISH_RATE.burst) break
      messages.unshift(message)
    }
    return messages
  }

  #spread(entry: Entry, as: 'message' | 'unrelayed' = 'unrelayed'): void {
    if (entry.isSpread) return
    entry.isSpread = true
    this.#ports.share(entry.message, as)
  }

  #settle(entry: Entry): void {
    if (!entry.isSettled) this.#ports.emit({ kind: 'sent', id: entry.message.id })
    entry.isSettled = true
  }

  #schedule(entry: Entry, dueAtMs: number): void {
    entry.dueAtMs = dueAtMs
    this.wakeAtMs = Math.min(this.wakeAtMs, dueAtMs)
  }
}
