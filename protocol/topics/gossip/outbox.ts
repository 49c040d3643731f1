// Our own messages, until they are safe. A message takes the first way that works:
//
// 1. the links, if the topic is small and each subscriber is a neighbour;
// 2. the relay;
// 3. all neighbours, as `unrelayed`. The relay still gets it when it is back, for subscribers without links.
//
// A subscriber learns of a lost message from the next one. So if our last confirmed message never reached the relay, and some
// subscriber may lack it, we follow it with a marker: an empty message that takes the relay. If we close before that, our neighbours do it (witness.ts).

import type { TopicFrame } from '../frames.ts'
import { costOf, PUBLISH_RATE, RELAYED_AGE_MAX_MS, REPLAY_MS } from '../limits.ts'
import type { Speaker, TopicMessage } from '../message.ts'
import { type GossipSettings, MARKER_EVERY_MS, RESENT_MS } from './limits.ts'
import { type Emit, NEVER, type Neighbour, RELAY } from './types.ts'

export interface OutboxPorts {
  readonly self: string
  readonly settings: GossipSettings
  readonly neighbours: ReadonlyMap<string, Neighbour>
  readonly emit: Emit
  speakerOf(session: string): Speaker | undefined
  /** The message is out, so neighbours may have it. `as`: all of them get it now, in this frame. */
  share(message: TopicMessage, as?: 'message' | 'unrelayed'): void
}

interface Entry {
  readonly message: TopicMessage
  /** Counts our messages, from 1. */
  readonly number: number
  readonly expiresAtMs: number
  /** Neighbours that said that they have it. */
  readonly holders: Set<string>
  state: 'onLinks' | 'atRelay' | 'taken'
  /** When the next way is tried, or the entry ends. */
  dueAtMs: number
  isSpread: boolean
  /** True after the application got its answer. */
  isSettled: boolean
}

export class Outbox {
  #entriesDueAtMs = NEVER
  readonly #ports: OutboxPorts
  readonly #entries = new Map<string, Entry>()
  /** True while the relay is connected. */
  isConnected = false
  /** The newest of our messages that the relay took. */
  relayedId: string | undefined
  /** The other subscribers of a small topic. Empty for a larger one. */
  #tabs: readonly string[] = []
  /** The subscribers besides us, as the relay last counted them. */
  #others = 0
  /** Listed subscribers whose link to us has failed. Without the relay, that is the only sign that one has left. */
  #unlinked: readonly string[] = []
  #relayNeededUntilMs = 0
  /** The numbers of our newest message, of the newest that the relay took, and of the newest that took only the links. */
  #published = 0
  #relayed = 0
  #linkOnly = 0
  /** The number of the newest confirmed message that a subscriber may lack. */
  #doubtful = 0
  #markerAtMs = 0
  /** Our session that the relay got on this socket, and the last that it accepted a message of. */
  #introduced: string | undefined
  #accepted: string | undefined
  /** When the relay last got a speaker that it asked for. */
  #answeredAtMs = 0

  constructor(ports: OutboxPorts) {
    this.#ports = ports
  }

  get wakeAtMs(): number {
    return Math.min(this.#entriesDueAtMs, this.#needsMarker ? this.#markerAtMs : NEVER)
  }

  get #needsMarker(): boolean {
    return this.isConnected && this.#doubtful > this.#relayed
  }

  /** `isForOthers`: a marker that names another publisher's message. It must take the relay, and vouches for none of ours. */
  publish(message: TopicMessage, nowMs: number, isForOthers: boolean): void {
    const entry = this.#add(message, isForOthers ? 0 : ++this.#published, nowMs)
    if (!isForOthers && this.#linksSuffice(message, nowMs)) {
      entry.state = 'onLinks'
      this.#moveToLinks()
      this.#ports.share(message, 'message')
    } else {
      this.#toRelay([message])
      if (!this.isConnected || message.priority === 'critical') this.#spread(entry)
    }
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
      if (entry.state === 'onLinks') continue
      entry.state = 'atRelay'
      if (!entry.isSettled || entry.holders.size === 0) this.#spread(entry)
    }
  }

  listed({ size, tabs }: Extract<TopicFrame, { kind: 'size' }>, nowMs: number): void {
    const others = tabs.filter((tab) => tab !== this.#ports.self)
    // A subscriber that left may be reconnecting. Only the relay can replay what it misses.
    if (this.#tabs.some((tab) => !others.includes(tab))) this.#relayNeededUntilMs = nowMs + REPLAY_MS
    // This list may have been delayed, and a newcomer may have been here while we used only the links.
    if (others.filter((tab) => this.#tabs.includes(tab)).length < size - 1)
      this.#doubtful = Math.max(this.#doubtful, this.#linkOnly)
    this.#tabs = others
    this.#others = size - 1
    this.#unlinked = this.#unlinked.filter((tab) => others.includes(tab))
  }

  unlinked(neighbour: string): void {
    this.#unlinked = this.#tabs.filter((tab) => tab === neighbour || this.#unlinked.includes(tab))
  }

  taken(id: string, nowMs: number): void {
    const entry = this.#entries.get(id)
    if (entry === undefined || entry.state === 'taken') return
    entry.state = 'taken'
    this.#accepted = entry.message.session
    if (entry.number > this.#relayed) this.relayedId = id
    this.#relayed = Math.max(this.#relayed, entry.number)
    this.#settle(entry)
    this.#ports.share(entry.message)
    this.#schedule(entry, nowMs + this.#ports.settings.echoTimeoutMs)
  }

  refused(frame: Extract<TopicFrame, { kind: 'refused' }>): void {
    const entry = this.#entries.get(frame.id)
    // Neighbours may still confirm a message that they got.
    if (entry === undefined || (entry.isSpread && !entry.isSettled && frame.reason === 'rate-limited')) return
    this.#end(entry)
    // The relay would refuse a marker too.
    if (frame.reason === 'not-allowed') this.#doubtful = 0
    if (entry.isSettled) return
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

  heldBy(id: string, neighbour: string): void {
    const entry = this.#entries.get(id)
    if (entry === undefined) return
    entry.holders.add(neighbour)
    const { settings, neighbours } = this.#ports
    // Subscribers count, not neighbours: a publisher with one link must not take one confirmation for all.
    const present = this.#others - this.#unlinked.filter((tab) => !neighbours.has(tab)).length
    const isConfirmed =
      entry.state === 'onLinks'
        ? this.#isHeldByAll(entry)
        : entry.isSpread && entry.holders.size >= Math.min(settings.confirmations, present)
    if (isConfirmed) this.#settle(entry)
  }

  wake(nowMs: number): void {
    if (nowMs >= this.#entriesDueAtMs) {
      this.#entriesDueAtMs = NEVER
      for (const entry of this.#entries.values()) {
        const dueAtMs = entry.dueAtMs <= nowMs ? this.#tryNext(entry, nowMs) : entry.dueAtMs
        if (dueAtMs === undefined) this.#end(entry)
        else this.#schedule(entry, dueAtMs)
      }
    }
    if (!this.#needsMarker || nowMs < this.#markerAtMs) return
    this.#markerAtMs = nowMs + MARKER_EVERY_MS
    this.#ports.emit({ kind: 'publishMarker' })
  }

  #end({ message, number, state, isSettled }: Entry): void {
    this.#entries.delete(message.id)
    if (isSettled && state === 'onLinks') this.#linkOnly = Math.max(this.#linkOnly, number)
    if (isSettled && state === 'atRelay') this.#doubtful = Math.max(this.#doubtful, number)
  }

  /** Returns when the entry is due again, or undefined if it has ended. */
  #tryNext(entry: Entry, nowMs: number): number | undefined {
    const { settings, neighbours } = this.#ports
    const { state, holders } = entry
    if (nowMs >= entry.expiresAtMs) return undefined
    if (state === 'onLinks') {
      if (this.#isHeldByAll(entry) && entry.isSettled && nowMs >= this.#relayNeededUntilMs) return undefined
      entry.state = 'atRelay'
      this.#toRelay([entry.message])
      return nowMs + settings.relayTimeoutMs
    }
    const isUnheard = holders.size === 0 && [...neighbours.values()].some(({ isCarrier }) => isCarrier)
    if (state === 'atRelay' || isUnheard) this.#spread(entry)
    // Confirmations from before the message was spread count too, and a subscriber may have left since.
    for (const holder of holders) this.heldBy(entry.message.id, holder)
    if (state === 'atRelay') return entry.isSettled ? entry.expiresAtMs : nowMs + settings.relayTimeoutMs
    const endsAtMs = entry.expiresAtMs - RELAYED_AGE_MAX_MS + RESENT_MS
    return nowMs < endsAtMs ? endsAtMs : undefined
  }

  #add(message: TopicMessage, number: number, nowMs: number): Entry {
    const entry: Entry = {
      message,
      number,
      expiresAtMs: nowMs + RELAYED_AGE_MAX_MS,
      holders: new Set(),
      state: 'atRelay',
      dueAtMs: NEVER,
      isSpread: false,
      isSettled: false,
    }
    this.#entries.set(message.id, entry)
    return entry
  }

  #linksSuffice({ session }: TopicMessage, nowMs: number): boolean {
    if (this.#needsMarker) return false
    const isListed = this.isConnected && this.#tabs.length > 0 && nowMs >= this.#relayNeededUntilMs
    // The first message of a speaker takes the relay, which decides whether it may publish.
    const isAllowed = session === this.#accepted
    return isListed && isAllowed && this.#tabs.every((tab) => this.#ports.neighbours.get(tab)?.isReady)
  }

  /** Messages that are still on their way through the relay go first, so that a later one does not overtake them. */
  #moveToLinks(): void {
    for (const entry of this.#entries.values()) {
      if (entry.state === 'onLinks' || entry.isSpread || this.#isHeldByAll(entry)) continue
      entry.isSpread = true
      this.#ports.share(entry.message, 'message')
    }
  }

  #isHeldByAll({ holders }: Entry): boolean {
    return this.#tabs.length > 0 && this.#tabs.every((tab) => holders.has(tab))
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
    for (const { message, state } of [...this.#entries.values()].reverse()) {
      if (state !== 'atRelay') continue
      cost += costOf(message)
      if (cost > PUBLISH_RATE.burst) break
      messages.unshift(message)
    }
    return messages
  }

  #spread(entry: Entry): void {
    if (entry.isSpread) return
    entry.isSpread = true
    this.#ports.share(entry.message, 'unrelayed')
  }

  #settle(entry: Entry): void {
    if (!entry.isSettled) this.#ports.emit({ kind: 'sent', id: entry.message.id })
    entry.isSettled = true
  }

  #schedule(entry: Entry, dueAtMs: number): void {
    entry.dueAtMs = dueAtMs
    this.#entriesDueAtMs = Math.min(this.#entriesDueAtMs, dueAtMs)
  }
}
