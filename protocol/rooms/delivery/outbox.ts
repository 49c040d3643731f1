// Numbers our reliable messages in a room, and gets each broadcast to the members.
//
// A broadcast is sealed once, and the same frame takes every way that it needs. In a small room it
// goes over the links that do not depend on the edge. It also goes to the edge's log, unless all
// members are direct and acknowledge it within a second. In a large room it goes only to the log.
// A critical one goes there in any case, so that it does not wait for a link that has just failed.
//
// An *oversized* broadcast is too large for the log. It goes over every link, and the log gets only
// a notice of it.
//
// While we reach neither the edge nor a member, our roster is out of date. A broadcast then waits
// as a *draft*, which has its place in the order, but no audience and no key yet.
//
// Invariants
// 1. A broadcast's call resolves only when invariant 2 no longer depends on us: when the log or all
//    members have it, or one member has it and the log has its notice. While we have lost the edge,
//    one member is enough.
// 2. Every member that we knew when it left gets the broadcast, or learns that it exists. If we had
//    lost the edge, its mark also includes every member that had joined unseen.
// 3. Our link to a member carries no broadcast that left before we saw it join.

import { type Priority, PriorityQueue } from '../../core/base/containers/priority-queue.ts'
import { WaypostError } from '../../core/base/errors.ts'
import * as t from '../../core/base/formats/basic-codecs.ts'
import type { Random } from '../../core/base/machine-interface.ts'
import type { PathName } from '../../core/base/traffic.ts'
import { KIB, MIB } from '../../core/base/units.ts'
import { LINK_QUEUE_MESSAGES_MAX } from '../../core/link/limits.ts'
import type { Mark } from '../../core/wire/client-frames.ts'
import { APPEND_BYTES_MAX } from '../server/limits.ts'
import {
  type BodyOf,
  BROADCAST_BODY,
  FRAME_OVERHEAD_BYTES,
  type Place,
  type Position,
  publicTag,
} from './frames.ts'
import { TICK_MS } from './limits.ts'

/** After this many ticks without a member's acknowledgement, a broadcast goes to the log too. */
const LATE_TICKS = 3

/**
 * So much may await the log's confirmation. The rest waits here rather than in the socket's queue,
 * where it would hold up the links, and where it could not be cancelled.
 */
const SUBMITTED_MAX = 64
const SUBMITTED_BYTES_MAX = 128 * KIB

/** So much of our latest broadcasts is kept for members that ask for them again. */
const KEPT_BYTES_MAX = MIB
const KEPT_OVERHEAD_BYTES = 512

/** A member that asks for a broadcast more often than this is told that it is gone. */
const REPEATS_MAX = 2

/** After these errors, a member certainly does not have the message. */
const REFUSALS = ['declined', 'not-allowed', 'queue-full']

export interface SendOptions {
  readonly priority: Priority
  /** How long we keep trying. */
  readonly timeoutMs: number
}

export interface OutboxHost<Member> {
  /** `seenAtMs` is the latest change of the roster that we know, by the edge's clock. */
  readonly roster: { readonly seenAtMs: number; readonly isSmall: boolean }
  edgeTimeMs(): number
  /** True if critical messages should take two ways at once. */
  wantsRedundancy(): boolean
  /** A `broadcast` has a plaintext, and is sealed with the key for those who are members now. */
  seal(
    kind: 'broadcast' | 'cancelled' | 'notice',
    place: Place,
    body?: Uint8Array,
  ): Promise<Uint8Array>
  /** Returns the way of the member's link, if that does not lead through the edge of this room. */
  findOwnWay(member: Member): PathName | undefined
  isReachable(member: Member): boolean
  /** Sends the frame over the member's link. One that it has asked for must overtake the others. */
  sendFrame(member: Member, frame: Uint8Array, how: SendOptions | 'asked'): Promise<PathName>
  append(mark: Mark, frame: Uint8Array): void
  /** Called when `isIdle` may have changed. */
  onProgress(): void
  readonly random: Random
}

interface Recipient<Member> {
  readonly member: Member
  /** The number of our first broadcast that is meant for it. */
  readonly firstNumber: number
  readonly alias: number
  knowsAlias: boolean
  /**
   * The broadcast that it is late with, or 0. Until it has that, later ones go to the log at once.
   */
  lateNumber: number
  /** The numbers of our messages to it alone that have no outcome yet. */
  readonly unsettled: Map<Priority, number[]>
  /** What its link is sending right now. A slow one can hold more than we keep. */
  readonly sending: Set<Broadcast<Member>>
  /** How often we have repeated each broadcast at its request. */
  readonly repeats: WeakMap<Broadcast<Member>, number>
}

interface Draft {
  readonly number: number
  /** The number of the previous broadcast of the same priority, or 0. */
  readonly after: number
  readonly options: SendOptions
  readonly call: PromiseWithResolvers<PathName>
  /** Undefined once it is cancelled. */
  body: Uint8Array | undefined
}

interface Broadcast<Member> {
  readonly place: Place
  readonly priority: Priority
  readonly options: SendOptions
  readonly isOversized: boolean
  /** True if the log has nothing to add once all members have acknowledged it. */
  readonly canOutrunLog: boolean
  readonly call: PromiseWithResolvers<PathName>
  /** Those who must acknowledge it, unless the log takes it. */
  readonly waitsFor: Set<Recipient<Member>>
  /** Undefined until it is sealed. `logFrame` is the same, or the notice. */
  frame?: Uint8Array
  logFrame?: Uint8Array
  log: 'unneeded' | 'needed' | 'queued' | 'confirmed'
  /** True once a link or the socket has had it. */
  hasLeft?: boolean
  /** The way by which the first member has got it over its link. */
  via?: PathName
  /** Why it could not be sent to a member. An error that leaves the outcome open comes first. */
  failure?: WaypostError
  ticks: number
}

export class Outbox<Member extends { readonly session: Uint8Array }> {
  readonly #host: OutboxHost<Member>
  readonly #recipients = new Map<Member, Recipient<Member>>()
  #isOnline = false
  #isClosing = false

  /** That of the last broadcast before the drafts. */
  #mark: Mark = { number: 0, seenAtMs: 0 }
  readonly #drafts = new Set<Draft>()
  readonly #lastOfPriority = new Map<Priority, number>()
  #lastDirected = 0

  /**
   * By number: those that are under way, those that we keep afterwards, and those in the socket.
   */
  readonly #pending = new Map<number, Broadcast<Member>>()
  readonly #kept = new Map<number, Broadcast<Member>>()
  readonly #submitted = new Map<number, Broadcast<Member>>()
  #keptBytes = 0
  /** The broadcasts whose calls have no result yet. */
  #openCalls = 0
  readonly #logQueue = new PriorityQueue<Broadcast<Member>>()
  /** Resolves when all broadcasts so far are sealed. They leave in this order. */
  #sealed: Promise<unknown> = Promise.resolve()

  constructor(host: OutboxHost<Member>) {
    this.#host = host
  }

  get isIdle(): boolean {
    return this.#drafts.size + this.#pending.size === 0
  }

  // ---- members and the edge ---------------------------------------------------------------------

  addMember(member: Member): void {
    this.#recipients.set(member, {
      member,
      firstNumber: this.#mark.number + 1,
      alias: Math.floor(this.#host.random() * 2 ** 48),
      knowsAlias: false,
      lateNumber: 0,
      unsettled: new Map(),
      sending: new Set(),
      repeats: new WeakMap(),
    })
  }

  removeMember(member: Member): void {
    const recipient = this.#recipients.get(member)
    this.#recipients.delete(member)

    for (const broadcast of recipient ? this.#pending.values() : []) {
      this.#giveUpOn(broadcast, recipient as Recipient<Member>)
    }
  }

  /** Call this with true after a reconnect, and when the edge has dropped one of our messages. */
  setOnline(isOnline: boolean): void {
    this.#isOnline = isOnline

    for (const { place, logFrame } of isOnline ? this.#submitted.values() : []) {
      this.#host.append(place.mark, logFrame as Uint8Array)
    }

    this.reroute()
  }

  /** Call this when the way to a member has changed. */
  reroute(): void {
    this.#releaseDrafts()

    for (const broadcast of this.#pending.values()) {
      this.#route(broadcast)
    }

    this.#submit()
  }

  onAppended(number: number): void {
    const broadcast = this.#submitted.get(number)

    if (broadcast !== undefined) {
      this.#submitted.delete(number)
      broadcast.log = 'confirmed'
      this.#finishIfDone(broadcast)
      this.#submit()
    }
  }

  tick(): boolean {
    for (const broadcast of this.#pending.values()) {
      if (++broadcast.ticks > broadcast.options.timeoutMs / TICK_MS) {
        this.#drop(broadcast, new WaypostError('timeout', 'nobody confirmed the message'))
      }
    }

    this.#logQueue.retain(({ place }) => this.#pending.has(place.mark.number))
    this.reroute()
    return !this.isIdle
  }

  /** We are about to leave, so everything that a member may lack goes to the log now. */
  prepareToClose(): void {
    this.#isClosing = true
    this.reroute()
  }

  close(error: WaypostError): void {
    // The drafts have taken their numbers, of which later messages must be able to tell.
    for (const draft of this.#drafts) {
      this.#cancel(draft)
    }

    for (const broadcast of this.#pending.values()) {
      this.#drop(broadcast, error)
    }

    this.#logQueue.clear()
  }

  // ---- sending ----------------------------------------------------------------------------------

  /** Calls `send` with the position of a message to one member, and follows its outcome. */
  sendDirected(
    member: Member,
    priority: Priority,
    nowMs: number,
    send: (position: Omit<Position, 'stay'>) => Promise<PathName>,
  ): Promise<PathName> {
    // Counting from the time tells the member nothing about our messages to the others.
    const number = Math.max(this.#lastDirected + 1, Math.floor(nowMs))
    this.#lastDirected = number

    const recipient = this.#recipients.get(member)
    const after = this.#lastOfPriority.get(priority) ?? 0
    const sending = send({
      priority,
      number,
      alias: recipient?.alias ?? 0,
      after,
      mark: this.#mark,
    })

    if (recipient !== undefined) {
      const unsettled = recipient.unsettled.get(priority) ?? []
      recipient.unsettled.set(priority, unsettled)
      unsettled.push(number)

      const settle = (isDelivered: boolean) => {
        recipient.knowsAlias ||= isDelivered
        unsettled.splice(unsettled.indexOf(number), 1)
      }

      sending.then(
        () => settle(true),
        () => settle(false),
      )
    }

    return sending
  }

  /** `cancel` takes the message back if it has not left yet, and does not settle `sending`. */
  broadcast(
    message: Uint8Array,
    options: SendOptions,
  ): { readonly sending: Promise<PathName>; cancel?(): void } {
    const recipients = [...this.#recipients.values()]

    if (recipients.length === 0 && this.#isOnline) {
      return { sending: Promise.resolve('relay') }
    }

    if (this.#openCalls >= LINK_QUEUE_MESSAGES_MAX) {
      const problem = `${LINK_QUEUE_MESSAGES_MAX} messages to everyone are waiting`
      throw new WaypostError('queue-full', problem)
    }

    const { priority } = options
    const fences = recipients.flatMap(({ member, alias, knowsAlias, unsettled }) => {
      const number = unsettled.get(priority)?.at(-1)
      return number ? [{ tag: knowsAlias ? alias : publicTag(member.session), number }] : []
    })

    const draft: Draft = {
      number: this.#mark.number + this.#drafts.size + 1,
      after: this.#lastOfPriority.get(priority) ?? 0,
      options,
      call: Promise.withResolvers(),
      body: t.encode(BROADCAST_BODY, { fences, message }),
    }

    const onSettled = () => this.#openCalls--
    draft.call.promise.then(onSettled, onSettled)
    this.#openCalls++

    this.#lastOfPriority.set(priority, draft.number)
    this.#drafts.add(draft)
    this.#releaseDrafts()
    return { sending: draft.call.promise, cancel: () => this.#cancel(draft) }
  }

  /** Starts the drafts that can leave, in their order. A cancelled one needs no audience. */
  #releaseDrafts(): void {
    const canLeave = this.#isOnline || [...this.#recipients.keys()].some(this.#host.isReachable)

    for (const draft of this.#drafts) {
      if (!canLeave && draft.body !== undefined) {
        return
      }

      this.#drafts.delete(draft)
      this.#start(draft)
    }
  }

  /** Makes a draft a broadcast to those who are members now. */
  #start({ number, after, options, call, body }: Draft): void {
    const { roster } = this.#host
    const { priority } = options

    // Without the edge we hear of no joins. So the mark includes whoever has joined by now, and a
    // member that cannot get the key then knows that it has missed something.
    const offlineAtMs = body && !this.#isOnline ? Math.floor(this.#host.edgeTimeMs()) : 0
    const previousSeenAtMs = this.#mark.seenAtMs
    const seenAtMs = Math.max(roster.seenAtMs, previousSeenAtMs, offlineAtMs)
    this.#mark = { number, seenAtMs }

    const isOversized = (body?.length ?? 0) + FRAME_OVERHEAD_BYTES > APPEND_BYTES_MAX
    const waitsFor = new Set(roster.isSmall || isOversized ? this.#recipients.values() : [])
    const canOutrunLog = this.#isOnline && waitsFor.size > 0 && !isOversized
    const isRedundant = priority === 'critical' && canOutrunLog && this.#host.wantsRedundancy()

    const broadcast: Broadcast<Member> = {
      place: { mark: this.#mark, previousSeenAtMs, priority, after },
      priority,
      options,
      isOversized,
      canOutrunLog,
      call,
      waitsFor,
      log: isOversized || isRedundant || waitsFor.size === 0 ? 'needed' : 'unneeded',
      ticks: 0,
    }

    this.#pending.set(number, broadcast)
    this.#seal(broadcast, body)
  }

  /** Repeats what a member asks for, and returns the answer about whatever we no longer have. */
  resend(member: Member, { from, until, fence }: BodyOf<'resend'>): BodyOf<'gone'> | undefined {
    const recipient = this.#recipients.get(member)
    if (recipient === undefined) {
      return undefined
    }

    const { firstNumber, unsettled, sending, repeats } = recipient
    const repeatable = [...this.#kept.values(), ...this.#pending.values()].filter(
      (broadcast) => (repeats.get(broadcast) ?? 0) < REPEATS_MAX,
    )

    const available = [...new Set([...sending, ...repeatable])]
      .filter(({ place }) => place.mark.number >= Math.max(from, firstNumber))
      .sort((one, other) => one.place.mark.number - other.place.mark.number)

    for (const broadcast of available) {
      // A member also misses those that a more urgent one has overtaken in our queue for the log.
      const isAwaitingTurn = this.#isOnline && !broadcast.hasLeft

      if (broadcast.place.mark.number <= until && !isAwaitingTurn) {
        this.#sendTo(broadcast, recipient, 'asked')
      }
    }

    const oldest = available[0]?.place
    const number = Math.min(until, oldest ? oldest.mark.number - 1 : this.#mark.number)
    const seenAtMs = oldest?.previousSeenAtMs ?? this.#mark.seenAtMs
    const isFenceNeeded = [...unsettled.values()].some(([first]) => first && first <= fence)

    return { kind: 'gone', mark: { number, seenAtMs }, fence: isFenceNeeded ? 0 : fence }
  }

  #seal(broadcast: Broadcast<Member>, body: Uint8Array | undefined): void {
    const { place, isOversized } = broadcast
    const frame = this.#host.seal(body ? 'broadcast' : 'cancelled', place, body)
    const logFrame = isOversized ? this.#host.seal('notice', place) : frame

    this.#sealed = Promise.all([frame, logFrame, this.#sealed]).then(
      ([sealed, sealedForLog]) => {
        // It may have been cancelled in the meantime.
        broadcast.frame ??= sealed
        broadcast.logFrame ??= sealedForLog
        this.#route(broadcast)
        this.#submit()
      },
      (error) => this.#drop(broadcast, error),
    )
  }

  /** Its number has been taken, so the members get an empty frame in its place. */
  #cancel(draft: Draft): void {
    const broadcast = this.#pending.get(draft.number)
    if (broadcast === undefined) {
      draft.body = undefined
      return this.#releaseDrafts()
    }

    const replace = (frame: Uint8Array) => {
      if (!broadcast.hasLeft) {
        broadcast.frame = frame
        broadcast.logFrame = frame
      }
    }

    if (!broadcast.hasLeft) {
      this.#host.seal('cancelled', broadcast.place).then(replace, broadcast.call.reject)
    }
  }

  /** Hands a sealed broadcast to the ways that it needs now, and has not taken yet. */
  #route(broadcast: Broadcast<Member>): void {
    const { place, frame, waitsFor, isOversized } = broadcast
    if (frame === undefined || !this.#pending.has(place.mark.number)) {
      return
    }

    let needsLog = broadcast.log === 'needed'

    // One copy in the log serves several members sooner than their busy links do. For a single
    // member, it would only halve our uplink. If that member's link fails, its way changes.
    const hasSeveralMembers = this.#recipients.size > 1

    for (const recipient of waitsFor) {
      if (broadcast.ticks >= LATE_TICKS && hasSeveralMembers) {
        recipient.lateNumber = Math.max(recipient.lateNumber, place.mark.number)
      }

      const way = this.#host.findOwnWay(recipient.member)
      needsLog ||= way !== 'direct' || this.#isClosing || recipient.lateNumber > 0

      if (isOversized || way !== undefined) {
        this.#sendTo(broadcast, recipient, broadcast.options)
      }
    }

    if (needsLog && (broadcast.log === 'needed' || broadcast.log === 'unneeded')) {
      broadcast.log = 'queued'
      this.#logQueue.push(broadcast)
    }

    this.#finishIfDone(broadcast)
  }

  #sendTo(broadcast: Broadcast<Member>, recipient: Recipient<Member>, how: SendOptions | 'asked') {
    const { place, frame, waitsFor } = broadcast
    if (frame === undefined || recipient.sending.has(broadcast)) {
      return
    }

    broadcast.hasLeft = true
    recipient.sending.add(broadcast)

    if (how === 'asked') {
      recipient.repeats.set(broadcast, (recipient.repeats.get(broadcast) ?? 0) + 1)
    }

    this.#host.sendFrame(recipient.member, frame, how).then(
      (via) => {
        if (place.mark.number >= recipient.lateNumber) {
          recipient.lateNumber = 0
        }

        recipient.sending.delete(broadcast)
        waitsFor.delete(recipient)
        broadcast.via ??= via
        this.#finishIfDone(broadcast)
      },
      (error: WaypostError) => {
        recipient.sending.delete(broadcast)
        this.#giveUpOn(broadcast, recipient, error)
      },
    )
  }

  /** The member will not acknowledge the broadcast. It may still get it from the log. */
  #giveUpOn(broadcast: Broadcast<Member>, recipient: Recipient<Member>, error?: WaypostError) {
    if (!broadcast.waitsFor.delete(recipient)) {
      return
    }

    if (broadcast.failure === undefined || REFUSALS.includes(broadcast.failure.code)) {
      const problem = 'nobody confirmed the message; it may still arrive'
      broadcast.failure = error ?? new WaypostError('peer-unreachable', problem)
    }

    if (broadcast.log === 'unneeded') {
      broadcast.log = 'needed'
    }

    this.#route(broadcast)
    this.#submit()
  }

  #submit(): void {
    let bytes = 0
    for (const { logFrame } of this.#submitted.values()) {
      bytes += (logFrame as Uint8Array).length
    }

    while (this.#isOnline && this.#submitted.size < SUBMITTED_MAX && bytes < SUBMITTED_BYTES_MAX) {
      const broadcast = this.#logQueue.shift()
      if (broadcast === undefined) {
        return
      }

      const { place, logFrame } = broadcast
      if (logFrame !== undefined && this.#pending.has(place.mark.number)) {
        bytes += logFrame.length
        broadcast.hasLeft = true
        this.#submitted.set(place.mark.number, broadcast)
        this.#host.append(place.mark, logFrame)
      }
    }
  }

  #finishIfDone(broadcast: Broadcast<Member>): void {
    const { place, log, isOversized, waitsFor, call, failure, frame, via } = broadcast
    const isInLog = log === 'confirmed' && !isOversized
    const hasOutrunLog = broadcast.canOutrunLog && failure === undefined
    const isAnswered =
      waitsFor.size === 0 && (log === 'confirmed' || log === 'unneeded' || hasOutrunLog)

    if (via !== undefined && (isAnswered || log === 'confirmed' || !this.#isOnline)) {
      call.resolve(via)
    }

    if (!(isInLog || isAnswered) || !this.#pending.delete(place.mark.number)) {
      return
    }

    // This changes nothing if a member has acknowledged it.
    if (isInLog || failure === undefined) {
      call.resolve('relay')
    } else {
      call.reject(failure)
    }

    waitsFor.clear()
    this.#kept.set(place.mark.number, broadcast)
    this.#keptBytes += keptBytes(frame)

    for (const [number, oldest] of this.#kept) {
      if (this.#keptBytes <= KEPT_BYTES_MAX) {
        break
      }

      this.#kept.delete(number)
      this.#keptBytes -= keptBytes(oldest.frame)
    }

    this.#host.onProgress()
  }

  /** Members that lack the broadcast will ask for it, and then report it as missed. */
  #drop({ place, call }: Broadcast<Member>, error: unknown): void {
    this.#pending.delete(place.mark.number)
    this.#submitted.delete(place.mark.number)
    call.reject(error)
    this.#host.onProgress()
  }
}

function keptBytes(frame: Uint8Array | undefined): number {
  return (frame?.length ?? 0) + KEPT_OVERHEAD_BYTES
}
