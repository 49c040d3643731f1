// A link delivers each message to another endpoint once and in order, over carriers that may lose,
// repeat and reorder what they take. README.md defines the terms.
//
// Most inputs only change the state. The host follows a batch of them with `flush`, which packs
// everything that is due into as few packets as possible. The host seals those with the link's key
// (crypto/pair-keys.ts), so a packet is the same on every carrier.
//
// Invariants
// 1. A message is delivered at most once, in the order of its sequence, even across links that
//    share a `Received`.
// 2. A fragment is kept until it is settled, and is repeated only when the receiver lacks it.
// 3. Each message is settled, unless the host cancels it.
// 4. Memory is bounded by the windows, the largest message, and the host's limit on its queue.
// 5. A `wake` at `wakeAtMs` always changes the state, so the machine cannot spin.
// 6. Pacing holds a lane back only while it has fragments in flight, whose acknowledgement or probe
//    lets it go on. It therefore needs no timer.

import { backoffMs } from '../base/backoff.ts'
import { BoundedMap } from '../base/containers/bounded-map.ts'
import type { Priority } from '../base/containers/priority-queue.ts'
import type { DropReason } from '../base/drops.ts'
import * as t from '../base/formats/basic-codecs.ts'
import { Writer } from '../base/formats/bytes.ts'
import type { Machine } from '../base/machine-interface.ts'
import type { PathName } from '../base/traffic.ts'
import { KIB, NEVER } from '../base/units.ts'
import type { Rejection } from '../wire/frame-registry.ts'
import { DirectWatch, smoothed } from './direct-watch.ts'
import {
  type CarrierChannel,
  LANES,
  type Lane,
  PACKET,
  PART,
  type Part,
  type SequenceName,
} from './frames.ts'
import { type IncomingMessage, IncomingSequence, type LimitWindow } from './incoming-sequence.ts'
import { BUSY_BYTES, type LinkSettings, MAIN_CONNECTION, PACKET_BYTES_MAX } from './limits.ts'
import type { LinkQuality } from './link-meter.ts'
import { OutgoingLane } from './outgoing-lane.ts'
import type { OutgoingMessage, OutgoingPart } from './outgoing-sequence.ts'

/** The waits between requests for keys. A link with nothing to send stops after a few. */
const KEYS_RETRY_MIN_MS = 2_000
const KEYS_RETRY_MAX_MS = 16_000
const IDLE_KEY_REQUESTS_MAX = 5

/** How many datagrams may wait for the link's key, and for how long. */
const WAITING_DATAGRAMS_MAX = 32
const DATAGRAM_WAIT_MS = 3_000

/** A datagram is dropped as a possible repeat if this many later ones have overtaken it. */
const RECENT_DATAGRAMS_MAX = 64

/**
 * Streams stay this long on a silent direct carrier. A saturated one looks the same, and moving a
 * whole window to the relay would congest the network further.
 */
const STREAMS_PATIENCE_MS = 4_000

/** After this many probes without progress, the link tries another relay. */
const RETRIES_PER_RELAY = 2

/** How long a delayed acknowledgement waits. The sender misses it only after a second. */
const ACK_DELAY_MS = 300

/** A packet arrives as a whole, so a larger one would keep its first messages waiting. */
const DIRECT_PACKET_BYTES = 16 * KIB

/** An upper bound for a part without its data or its rejections. */
const PART_HEADER_BYTES = 32

export type LinkInput =
  | { readonly kind: 'send' | 'cancel'; readonly message: OutgoingMessage }
  | { readonly kind: 'datagram'; readonly data: Uint8Array }
  /** Gets keys for the link, although there is nothing to send yet. */
  | { readonly kind: 'connect' }
  /** The endpoint has lost access to these rooms, so not another byte of theirs is sent. */
  | { readonly kind: 'withdraw'; readonly rooms: readonly string[] }
  | { readonly kind: 'close' }
  /** A packet that was sealed with the endpoint's key. */
  | { readonly kind: 'packet'; readonly via: PathName; readonly bytes: Uint8Array }
  /** The receiver of a delivered message accepts it, unless `rejection` is set. */
  | {
      readonly kind: 'verdict'
      readonly sequence: SequenceName
      readonly number: number
      readonly rejection: Rejection | undefined
    }
  /** Nobody waits for that verdict, so it can share an acknowledgement with later ones. */
  | { readonly kind: 'delayAck'; readonly sequence: SequenceName; readonly number: number }
  /** It has read that message. */
  | { readonly kind: 'read'; readonly sequence: SequenceName; readonly bytes: number }
  /** We have another relay, or none. A relay buffers at most `windowBytes` of each lane. */
  | {
      readonly kind: 'relay'
      readonly windowBytes: number | undefined
      readonly mayHaveLost: boolean
    }
  | { readonly kind: 'direct'; readonly isOpen: boolean }
  /** The direct carrier may have broken, for example because our network has changed. */
  | { readonly kind: 'doubtDirect' }
  /**
   * We have just sent a card or a key, or received a key, and these are the keys that we have now.
   * If `wasLacking`, the endpoint could not open what we had sent.
   */
  | {
      readonly kind: 'keys'
      readonly canSeal: boolean
      readonly canOpen: boolean
      readonly wasLacking: boolean
    }
  | { readonly kind: 'flush' | 'wake' }

export type LinkEffect =
  | {
      readonly kind: 'transmit'
      readonly via: PathName
      /** Which of the direct connections takes it. */
      readonly connection: number
      readonly channel: CarrierChannel
      readonly packet: Uint8Array
    }
  /** Send our card, to which the endpoint answers with what we lack. */
  | { readonly kind: 'requestKeys'; readonly via: PathName }
  | ({
      readonly kind: 'deliver'
      readonly sequence: SequenceName
      readonly via: PathName
    } & IncomingMessage)
  | { readonly kind: 'deliverDatagram'; readonly data: Uint8Array; readonly via: PathName }
  /** An answer is late. If `isStalled`, the relay has carried none for several tries. */
  | { readonly kind: 'overdue'; readonly isStalled: boolean }
  /** The direct carrier has stopped answering, or has begun to. */
  | { readonly kind: 'directSilent' | 'directResponsive' }
  /** `via`, `isReachable` or `isDirectAlive` has changed. */
  | { readonly kind: 'changed' }
  | { readonly kind: 'drop'; readonly reason: DropReason }

type Route = Omit<Extract<LinkEffect, { kind: 'transmit' }>, 'kind' | 'packet'>

/** What we have received from an endpoint. It outlives a link, so that nothing arrives twice. */
export class Received {
  /** Those that the endpoint has used, which are few. */
  readonly sequences: IncomingSequence[] = []
  #forgottenDatagram = 0

  readonly #datagrams = new BoundedMap<number, true>(RECENT_DATAGRAMS_MAX, (_, number) => {
    this.#forgottenDatagram = Math.max(this.#forgottenDatagram, number)
  })

  get isEmpty(): boolean {
    return this.sequences.length === 0 && this.#datagrams.size === 0
  }

  /** The size of the fragments that are not in a whole message yet. */
  get fragmentBytes(): number {
    return this.sequences.reduce((sum, { fragmentBytes }) => sum + fragmentBytes, 0)
  }

  unreadBytesOf(lane: Lane): number {
    const sequences = this.sequences.filter(({ name }) => name.lane === lane)
    return sequences.reduce((sum, { unreadBytes }) => sum + unreadBytes, 0)
  }

  sequenceOf({ lane, priority }: SequenceName): IncomingSequence {
    let sequence = this.sequences.find(
      ({ name }) => name.lane === lane && name.priority === priority,
    )
    if (sequence === undefined) {
      sequence = new IncomingSequence({ lane, priority })
      this.sequences.push(sequence)
    }

    return sequence
  }

  /** Frees those. Their sender repeats the early ones, and an incomplete message is rejected. */
  readonly dropFragments = (): void => {
    for (const sequence of this.sequences) {
      sequence.dropFragments()
    }
  }

  /** Returns false if we may have had this datagram before. */
  addDatagram(number: number): boolean {
    const isNew = number > this.#forgottenDatagram && !this.#datagrams.has(number)
    if (isNew) {
      this.#datagrams.set(number, true)
    }

    return isNew
  }
}

/** With this, a feature measures a link's paths and chooses between them. */
export interface LinkObserver {
  /** True if messages should take the relay although the direct carrier works. */
  readonly prefersRelay: boolean
  readonly quality: Pick<LinkQuality, 'jitterMs' | 'loss'>
  readonly wakeAtMs: number
  onSent(part: Part, via: PathName, nowMs: number): void
  onReceived(part: Part, via: PathName, nowMs: number): void
  /** Ends each flush. Returns pings or datagrams to send as well, which `onSent` does not get. */
  takeParts(isRelayUp: boolean, nowMs: number): [PathName, Part][]
}

export interface LinkOptions {
  /** They are read for each decision, so a change applies at once. */
  readonly settings: LinkSettings
  readonly received: Received
  /** True while a feature needs the direct carrier, which is then watched even when it is idle. */
  readonly isHeld: () => boolean
  readonly limitWindow?: LimitWindow
  /** Returns the observer for as long as this direct carrier is open, if there is one yet. */
  readonly observe?: (direct: DirectWatch) => LinkObserver | undefined
}

export class LinkMachine implements Machine<LinkInput, LinkEffect> {
  /** Undefined unless a direct carrier is open. */
  direct: DirectWatch | undefined
  observer: LinkObserver | undefined
  relayRoundTripMs: number | undefined

  readonly #options: LinkOptions
  /** Lanes are created on first use, because most links in a large room never send anything. */
  readonly #lanes = new Map<Lane, OutgoingLane>()
  /** Undefined while no relay can reach the endpoint. */
  #relayWindowBytes: number | undefined
  #isPeersRelayUp = true
  #hasPriorities = false

  #canSeal = false
  #canOpen = false
  #wantsKeys = false
  #keyRequests = 0
  #requestKeysAtMs = 0

  #datagrams: { readonly data: Uint8Array; readonly untilMs: number }[] = []
  #lastDatagram = 0
  #delayedAckAtMs = NEVER

  /** The parts for the next packets, by carrier and channel. */
  readonly #outgoing = new Map<string, Route & { readonly parts: Part[] }>()
  #reportedState = this.#state
  #effects: LinkEffect[] = []

  constructor(options: LinkOptions) {
    this.#options = options
  }

  /** The way that a message would take now. A silent direct carrier is better than none. */
  get via(): PathName | undefined {
    const relayIfUp = this.#relayWindowBytes === undefined ? undefined : 'relay'
    return this.#prefersDirect || (this.direct && !relayIfUp) ? 'direct' : relayIfUp
  }

  /** True if there is a way to the endpoint, and both directions have keys. */
  get isReachable(): boolean {
    return this.via !== undefined && this.#canSeal && this.#canOpen
  }

  get isDirectAlive(): boolean {
    return this.direct !== undefined && this.direct.silentSinceMs === undefined
  }

  /** True if the peer answers on the direct carrier, and says there that it has the edge too. */
  get isKnownOnline(): boolean {
    return this.isDirectAlive && this.#isPeersRelayUp
  }

  get #prefersDirect(): boolean {
    return this.isDirectAlive && !this.observer?.prefersRelay
  }

  get #state(): string {
    return `${this.via} ${this.isReachable} ${this.isDirectAlive}`
  }

  get waitingMessages(): number {
    return this.#sumOfLanes(({ queue }) => queue.length)
  }

  get unsettledBytes(): number {
    return this.#sumOfLanes(({ unsettledBytes }) => unsettledBytes)
  }

  /** Streams are left out, because a running transfer always keeps its queue full. */
  queueDepth(priority: Priority): number {
    const streams = this.#lanes.get('streams')
    return this.#sumOfLanes((lane) => (lane === streams ? 0 : lane.queue.lengthOf(priority)))
  }

  #sumOfLanes(count: (lane: OutgoingLane) => number): number {
    return [...this.#lanes.values()].reduce((sum, lane) => sum + count(lane), 0)
  }

  get wakeAtMs(): number | undefined {
    const times = [this.#needsKeys ? this.#requestKeysAtMs : NEVER]

    if (this.#canSeal && this.via !== undefined) {
      const sequences = [...this.#lanes.values()].flatMap((lane) => [...lane.sequences.values()])
      times.push(this.direct?.pingAtMs ?? NEVER, this.observer?.wakeAtMs ?? NEVER)
      times.push(this.#delayedAckAtMs, ...sequences.map(({ retryAtMs }) => retryAtMs))
    }

    const atMs = Math.min(...times)
    return atMs === NEVER ? undefined : atMs
  }

  get #needsKeys(): boolean {
    if (this.via === undefined || this.isReachable) {
      return false
    }

    const isWanted = this.#wantsKeys && this.#keyRequests < IDLE_KEY_REQUESTS_MAX
    return isWanted || [...this.#lanes.values()].some(({ isIdle }) => !isIdle)
  }

  receive(input: LinkInput, nowMs: number): readonly LinkEffect[] {
    this.#effects = []
    const { direct, isDirectAlive } = this

    this.#dispatch(input, nowMs)

    if (direct === this.direct && isDirectAlive !== this.isDirectAlive) {
      this.#effects.push({ kind: isDirectAlive ? 'directSilent' : 'directResponsive' })
    }

    if (this.#state !== this.#reportedState) {
      this.#reportedState = this.#state
      this.#effects.push({ kind: 'changed' })
    }

    return this.#effects
  }

  #dispatch(input: LinkInput, nowMs: number): void {
    const { received } = this.#options

    switch (input.kind) {
      case 'send': {
        const { lane, priority } = input.message
        const isFromApplication = lane === 'messages' || lane === 'broadcasts'
        this.#hasPriorities ||= isFromApplication && priority !== 'normal'

        return this.#outgoingLane(lane).push(input.message, toTicks(nowMs))
      }

      case 'cancel':
        return this.#lanes.get(input.message.lane)?.cancel(input.message)

      case 'datagram':
        this.#datagrams.push({ data: input.data, untilMs: nowMs + DATAGRAM_WAIT_MS })
        if (!this.#canSeal && this.#datagrams.length > WAITING_DATAGRAMS_MAX) {
          this.#datagrams.shift()
        }

        return this.#wantKeys()

      case 'connect':
        return this.#wantKeys()

      case 'withdraw':
        return this.#withdraw(({ room }) => input.rooms.includes(room as string), 'withdrawn')

      case 'close':
        return this.#close()

      case 'packet':
        return this.#receivePacket(input.bytes, input.via, nowMs)

      case 'verdict':
        return received.sequenceOf(input.sequence).settle(input.number, input.rejection)

      case 'delayAck':
        this.#delayedAckAtMs = Math.min(this.#delayedAckAtMs, nowMs + ACK_DELAY_MS)
        return received.sequenceOf(input.sequence).delayAck(input.number)

      case 'read':
        return received.sequenceOf(input.sequence).release(input.bytes)

      case 'relay':
        this.#relayWindowBytes = input.windowBytes
        return input.mayHaveLost && !this.#prefersDirect ? this.#doubt() : undefined

      case 'direct': {
        const { settings, isHeld } = this.#options
        this.direct = input.isOpen ? new DirectWatch(settings, isHeld, nowMs) : undefined
        this.observer = undefined
        return this.#doubt()
      }

      case 'doubtDirect':
        return this.direct?.onUsed(nowMs)

      case 'keys':
        this.#canSeal = input.canSeal
        this.#canOpen = input.canOpen
        if (input.wasLacking) {
          this.#doubt()
        }

        return this.#postponeKeyRequest(nowMs)

      case 'flush':
      case 'wake':
        return this.#flush(nowMs)
    }
  }

  #wantKeys(): void {
    this.#wantsKeys = true

    // We had given up, but there is a new reason to ask.
    if (this.#keyRequests >= IDLE_KEY_REQUESTS_MAX) {
      this.#keyRequests = IDLE_KEY_REQUESTS_MAX - 1
    }
  }

  #postponeKeyRequest(nowMs: number): void {
    const retries = Math.max(0, this.#keyRequests - 1)
    this.#requestKeysAtMs = nowMs + backoffMs(retries, KEYS_RETRY_MIN_MS, KEYS_RETRY_MAX_MS)
  }

  #doubt(): void {
    this.#keyRequests = 0
    this.#requestKeysAtMs = 0

    for (const lane of this.#lanes.values()) {
      lane.doubt()
    }
  }

  #withdraw(...args: Parameters<OutgoingLane['withdraw']>): void {
    this.#datagrams = []

    for (const lane of this.#lanes.values()) {
      lane.withdraw(...args)
    }
  }

  #close(): void {
    this.#withdraw(() => true, 'abandoned')
    this.#lanes.clear()
    this.#relayWindowBytes = undefined
    this.direct = undefined
    this.observer = undefined
    this.#options.received.dropFragments()
  }

  #outgoingLane(name: Lane): OutgoingLane {
    const lane = this.#lanes.get(name) ?? new OutgoingLane(name, this.#options.settings)

    this.#lanes.set(name, lane)
    return lane
  }

  #findOutgoing({ lane, priority }: SequenceName) {
    return this.#lanes.get(lane)?.sequences.get(priority)
  }

  // ---- receiving --------------------------------------------------------------------------------

  #receivePacket(bytes: Uint8Array, via: PathName, nowMs: number): void {
    const parts = t.tryDecode(PACKET, bytes)
    if (parts === undefined) {
      this.#effects.push({ kind: 'drop', reason: 'malformed' })
    }

    for (const part of parts ?? []) {
      this.observer?.onReceived(part, via, nowMs)
      this.#receivePart(part, via, nowMs)
    }

    // A sender whose messages queue up fills its packets at least by half.
    const isFilled = via === 'direct' && bytes.length >= DIRECT_PACKET_BYTES / 2
    if (isFilled && parts?.some((part) => part.kind === 'fragment')) {
      this.direct?.onBusy()
    }
  }

  #receivePart(part: Part, via: PathName, nowMs: number): void {
    const direct = via === 'direct' ? this.direct : undefined

    switch (part.kind) {
      case 'fragment':
      case 'probe': {
        const { received } = this.#options
        const incoming = received.sequenceOf(part)
        const sequence = incoming.name
        const messages = incoming.receive(part, via, received.unreadBytesOf(part.lane))
        if (messages === undefined) {
          this.#effects.push({ kind: 'drop', reason: 'over-window' })
        } else if (direct && part.kind === 'fragment' && incoming.isEarly(part.number)) {
          this.#enqueue(via, 'control', [{ kind: 'early', ...sequence, number: part.number }])
        }

        for (const message of messages ?? []) {
          this.#effects.push({ kind: 'deliver', sequence, via, ...message })
        }
        return
      }

      case 'ack': {
        const roundTripMs = this.#findOutgoing(part)?.acknowledge(part, via, nowMs)

        // A stream's round trip consists mostly of the wait behind its other data.
        if (via === 'relay' && roundTripMs !== undefined && part.lane !== 'streams') {
          this.relayRoundTripMs = smoothed(this.relayRoundTripMs, roundTripMs)
        }

        return direct?.onAnswer(nowMs)
      }

      case 'early':
        this.#findOutgoing(part)?.onEarly(part.number)
        return direct?.onAnswer(nowMs)

      case 'datagram':
        if (this.#options.received.addDatagram(part.number)) {
          this.#effects.push({ kind: 'deliverDatagram', data: part.data.slice(), via })
        }
        return

      case 'ping': {
        const isRelayUp = this.#relayWindowBytes !== undefined
        return this.#enqueue(via, 'control', [{ kind: 'pong', sentAt: part.sentAt, isRelayUp }])
      }

      case 'pong': {
        this.#isPeersRelayUp = part.isRelayUp

        const roundTripMs = Math.max(0, nowMs - part.sentAt / TICKS_PER_MS)
        if (via === 'relay') {
          this.relayRoundTripMs = smoothed(this.relayRoundTripMs, roundTripMs)
        }

        return direct?.onAnswer(nowMs, roundTripMs)
      }
    }
  }

  // ---- sending ----------------------------------------------------------------------------------

  #flush(nowMs: number): void {
    if (this.#needsKeys && this.#requestKeysAtMs <= nowMs) {
      if (++this.#keyRequests > 1) {
        this.#effects.push({ kind: 'overdue', isStalled: this.#keyRequests > RETRIES_PER_RELAY })
      }

      this.#postponeKeyRequest(nowMs)
      this.#effects.push({ kind: 'requestKeys', via: this.via as PathName })
    }

    if (this.via === undefined) {
      this.#datagrams = []
    } else if (this.#canSeal) {
      this.#enqueueDueParts(nowMs)
      this.#consultObserver(nowMs)
      this.#transmit(nowMs)
    }

    this.#outgoing.clear()
  }

  #enqueueDueParts(nowMs: number): void {
    // This comes first, because it can find the direct carrier silent.
    if (this.direct?.takePing(nowMs)) {
      this.#enqueue('direct', 'control', [{ kind: 'ping', sentAt: toTicks(nowMs) }])
    }

    const via = this.via as PathName

    if (nowMs >= this.#delayedAckAtMs) {
      this.#delayedAckAtMs = NEVER
    }

    for (const sequence of this.#options.received.sequences) {
      const ack = sequence.takeAck(this.#delayedAckAtMs === NEVER, this.#options.limitWindow)
      if (ack !== undefined) {
        const isStillUp = sequence.via === 'direct' ? this.direct : this.#relayWindowBytes
        this.#enqueue(isStillUp ? sequence.via : via, 'control', [ack])
      }
    }

    for (const name of LANES) {
      this.#enqueueLane(name, nowMs)
    }

    for (const { data, untilMs } of this.#datagrams.splice(0)) {
      if (nowMs < untilMs) {
        const number = Math.max(this.#lastDatagram + 1, toTicks(nowMs))
        this.#lastDatagram = number
        this.#enqueue(via, 'datagram', [{ kind: 'datagram', number, data }])
        this.direct?.onUsed(nowMs)
      }
    }
  }

  #consultObserver(nowMs: number): void {
    this.observer ??= this.direct && this.#options.observe?.(this.direct)
    const { observer } = this
    if (observer === undefined) {
      return
    }

    for (const { via, parts } of this.#outgoing.values()) {
      for (const part of parts) {
        observer.onSent(part, via, nowMs)
      }
    }

    for (const [via, part] of observer.takeParts(this.#relayWindowBytes !== undefined, nowMs)) {
      this.#enqueue(via, part.kind === 'datagram' ? 'datagram' : 'control', [part])
    }
  }

  #enqueueLane(name: Lane, nowMs: number): void {
    const lane = this.#lanes.get(name)
    if (lane === undefined) {
      return
    }

    const { direct } = this
    const isStreams = name === 'streams'
    const staysDirect =
      isStreams && direct && nowMs < (direct.silentSinceMs ?? NEVER) + STREAMS_PATIENCE_MS
    const via = staysDirect ? 'direct' : (this.via as PathName)

    const isRelayed = via === 'relay'
    const windowBytes = isRelayed ? (this.#relayWindowBytes as number) : NEVER
    const roundTripMs = (isRelayed ? this.relayRoundTripMs : direct?.roundTripMs) ?? 0

    lane.flow.hasPriorities = this.#hasPriorities

    const { parts, retries } = lane.take(via, windowBytes, roundTripMs, nowMs)

    if (!isRelayed && lane.flow.bytesInFlight >= BUSY_BYTES) {
      direct?.onBusy()
    }

    if (parts.length === 0) {
      return
    }

    direct?.onUsed(nowMs)
    this.#enqueue(via, isStreams ? 'bulk' : 'control', parts)

    if (retries > 0) {
      const isStalled = isRelayed && retries > RETRIES_PER_RELAY
      this.#effects.push({ kind: 'overdue', isStalled })
    }

    // A critical broadcast needs no copy here, because its room sends one to the edge's log.
    const hasBothCarriers = isRelayed ? this.isDirectAlive : this.#relayWindowBytes !== undefined
    if (name === 'messages' && hasBothCarriers && this.#options.settings.redundancy !== 'off') {
      this.#enqueue(isRelayed ? 'direct' : 'relay', 'control', lane.takeRedundant())
    }
  }

  #enqueue(via: PathName, wanted: CarrierChannel, parts: readonly (Part | OutgoingPart)[]): void {
    // A relay has only one channel.
    const channel = via === 'direct' ? wanted : 'control'

    for (const part of parts) {
      const { connection = MAIN_CONNECTION } = part as OutgoingPart
      const key = via + channel + connection
      const queue = this.#outgoing.get(key) ?? { via, connection, channel, parts: [] }

      this.#outgoing.set(key, queue)
      queue.parts.push(part)
    }
  }

  /** Packs the queued parts. A lost piece loses its whole packet, so datagrams do not share one. */
  #transmit(nowMs: number): void {
    for (const { parts, ...route } of this.#outgoing.values()) {
      const bytesMax = this.#packetBytesMax(route, nowMs)
      let packet: Writer | undefined
      const packets: Writer[] = []

      for (const part of parts) {
        const bytes = PART_HEADER_BYTES + sizeOfContent(part)

        if (!packet || route.channel === 'datagram' || packet.length + bytes > bytesMax) {
          packet = new Writer(bytes)
          packets.push(packet)
        }

        PART.write(part, packet)
      }

      for (const writer of packets) {
        this.#effects.push({ kind: 'transmit', ...route, packet: writer.done() })
      }
    }
  }

  /** Each packet is encrypted and acknowledged, so on a fast path messages share larger ones. */
  #packetBytesMax({ via, channel }: Route, nowMs: number): number {
    if (via !== 'direct') {
      return PACKET_BYTES_MAX
    }

    const lanes =
      channel === 'control' ? [...this.#lanes].filter(([name]) => name !== 'streams') : []
    const sizes = lanes.map(([, { flow }]) => flow.fragmentBytes(via, nowMs))
    return Math.max(DIRECT_PACKET_BYTES, ...sizes)
  }
}

export const TICKS_PER_MS = 1_024

/**
 * Fragments and datagrams are numbered from the time in these units. No link sends more than one
 * per tick, so a new link begins above every earlier one, without having to remember them.
 */
export function toTicks(nowMs: number): number {
  return Math.floor(nowMs * TICKS_PER_MS)
}

function sizeOfContent(part: Part): number {
  const REJECTION_BYTES = 9

  if (part.kind === 'ack') {
    return part.rejected.length * REJECTION_BYTES
  }

  return 'data' in part ? part.data.length : 0
}
