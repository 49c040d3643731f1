// Numbers our reliable messages in a room, and gets each broadcast to the members.
//
// A broadcast is sealed once, and the same frame takes every way that it needs. In a small room it
// goes over the links that do not depend on the edge. It also goes to the edge's log, unless all
// members are direct and acknowledge it within a second. In a large room it goes only to the log.
//
// A *private* broadcast is too large for the log, or must not reach a member that we have blocked.
// It goes over every link, and the log gets only a notice of it.
//
// Invariants
// 1. A broadcast's call resolves only when invariant 2 no longer depends on us: when the log or all
//    members have it, or one member has it and the log has its notice. While we have lost the edge,
//    one member is enough.
// 2. Every member that we knew when it was sent gets the broadcast, or learns that it exists.
// 3. A member gets no broadcast from us that was sent before we saw it join.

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

/** After these errors, a member certainly does not have the message. */
const REFUSALS = ['declined', 'not-allowed', 'queue-full']

export interface SendOptions {
  readonly priority: Priority
  /** How long we keep trying. */
  readonly timeoutMs: number
}

export interface OutboxHost<Member> {
  /** A `broadcast` has a plaintext, and is sealed with the key for those who are members now. */
  seal(
    kind: 'broadcast' | 'cancelled' | 'notice',
    place: Place,
    body?: Uint8Array,
  ): Promise<Uint8Array>
  /** Returns the way of the member's link, if that does not lead through the edge of this room. */
  findOwnWay(member: Member): PathName | undefined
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
  firstNumber: number
  isBlocked: boolean
  readonly alias: number
  knowsAlias: boolean
  /**
   * The broadcast that it is late with, or 0. Until it has that, later ones go to the log at once.
   */
  lateNumber: number
  /** The numbers of our messages to it alone that have no outcome yet. */
  readonly unsettled: Map<Priority, number[]>
}

interface Broadcast<Member> {
  readonly place: Place
  readonly priority: Priority
  readonly options: SendOptions
  readonly isPrivate: boolean
  readonly call: PromiseWithResolvers<PathName>
  /** Those who must acknowledge it, unless the log takes it. */
  readonly waitsFor: Set<Recipient<Member>>
  /** Those to whom a link is sending it right now. */
  readonly sendingTo: Set<Recipient<Member>>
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

  #mark: Mark = { number: 0, seenAtMs: 0 }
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
    return this.#pending.size === 0
  }

  // ---- members and the edge ---------------------------------------------------------------------

  /** Adds a member, or changes whether it is blocked. */
  setMember(member: Member, isBlocked: boolean): void {
    if (this.#recipients.get(member)?.isBlocked === isBlocked) {
      return
    }

    this.removeMember(member)
    this.#recipients.set(member, {
      member,
      isBlocked,
      firstNumber: this.#mark.number + 1,
      alias: Math.floor(this.#host.random() * 2 ** 48),
      knowsAlias: false,
      lateNumber: 0,
      unsettled: new Map(),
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

  /**
   * `seenAtMs` is the latest change of the roster that we know. `cancel` takes the message back if
   * it has not left yet, and does not settle `sending`.
   */
  broadcast(
    message: Uint8Array,
    options: SendOptions,
    { seenAtMs, isSmall }: { readonly seenAtMs: number; readonly isSmall: boolean },
  ): { readonly sending: Promise<PathName>; cancel?(): void } {
    const audience = [...this.#recipients.values()].filter(({ isBlocked }) => !isBlocked)

    if (audience.length === 0 && this.#isOnline) {
      return { sending: Promise.resolve('relay') }
    }

    if (this.#openCalls >= LINK_QUEUE_MESSAGES_MAX) {
      const problem = `${LINK_QUEUE_MESSAGES_MAX} messages to everyone are waiting`
      throw new WaypostError('queue-full', problem)
    }

    const { priority } = options
    const mark = { number: this.#mark.number + 1, seenAtMs }
    const after = this.#lastOfPriority.get(priority) ?? 0
    const place = { mark, previousSeenAtMs: this.#mark.seenAtMs, priority, after }
    this.#mark = mark
    this.#lastOfPriority.set(priority, mark.number)

    const fences = audience.flatMap(({ member, alias, knowsAlias, unsettled }) => {
      const number = unsettled.get(priority)?.at(-1)
      return number ? [{ tag: knowsAlias ? alias : publicTag(member.session), number }] : []
    })

    const body = t.encode(BROADCAST_BODY, { fences, message })
    const isTooLarge = body.length + FRAME_OVERHEAD_BYTES > APPEND_BYTES_MAX
    const hasBlocked = audience.length < this.#recipients.size
    const isPrivate = isTooLarge || hasBlocked

    const waitsFor = new Set(isSmall || isPrivate ? audience : [])
    const broadcast: Broadcast<Member> = {
      place,
      priority,
      options,
      isPrivate,
      call: Promise.withResolvers(),
      waitsFor,
      sendingTo: new Set(),
      log: isPrivate || waitsFor.size === 0 ? 'needed' : 'unneeded',
      ticks: 0,
    }

    const onSettled = () => this.#openCalls--
    broadcast.call.promise.then(onSettled, onSettled)
    this.#openCalls++

    this.#pending.set(mark.number, broadcast)
    this.#seal(broadcast, body)
    return { sending: broadcast.call.promise, cancel: () => this.#cancel(broadcast) }
  }

  /** Repeats what a member asks for, and returns the answer about whatever we no longer have. */
  resend(member: Member, { from, until, fence }: BodyOf<'resend'>): BodyOf<'gone'> | undefined {
    const recipient = this.#recipients.get(member)
    if (recipient === undefined) {
      return undefined
    }

    // A blocked member is told that none of them was meant for it.
    const { isBlocked, firstNumber, unsettled } = recipient
    const available = [...this.#kept.values(), ...this.#pending.values()]
      .filter(({ place: { mark } }) => !isBlocked && mark.number >= Math.max(from, firstNumber))
      .sort((one, other) => one.place.mark.number - other.place.mark.number)

    for (const broadcast of available) {
      if (broadcast.place.mark.number <= until) {
        this.#sendTo(broadcast, recipient, 'asked')
      }
    }

    const oldest = available[0]?.place
    const number = Math.min(until, oldest ? oldest.mark.number - 1 : this.#mark.number)
    const seenAtMs = isBlocked ? 0 : (oldest?.previousSeenAtMs ?? this.#mark.seenAtMs)
    const isFenceNeeded = [...unsettled.values()].some(([first]) => first && first <= fence)

    return { kind: 'gone', mark: { number, seenAtMs }, fence: isFenceNeeded ? 0 : fence }
  }

  #seal(broadcast: Broadcast<Member>, body: Uint8Array): void {
    const { place, isPrivate } = broadcast
    const frame = this.#host.seal('broadcast', place, body)
    const logFrame = isPrivate ? this.#host.seal('notice', place) : frame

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
  #cancel(broadcast: Broadcast<Member>): void {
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
    const { place, frame, waitsFor, isPrivate } = broadcast
    if (frame === undefined || !this.#pending.has(place.mark.number)) {
      return
    }

    let needsLog = broadcast.log === 'needed'

    for (const recipient of waitsFor) {
      if (broadcast.ticks >= LATE_TICKS) {
        recipient.lateNumber = Math.max(recipient.lateNumber, place.mark.number)
      }

      const way = this.#host.findOwnWay(recipient.member)
      needsLog ||= way !== 'direct' || this.#isClosing || recipient.lateNumber > 0

      if (isPrivate || way !== undefined) {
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
    const { place, frame, sendingTo, waitsFor } = broadcast
    if (frame === undefined || sendingTo.has(recipient)) {
      return
    }

    broadcast.hasLeft = true
    sendingTo.add(recipient)

    this.#host.sendFrame(recipient.member, frame, how).then(
      (via) => {
        if (place.mark.number >= recipient.lateNumber) {
          recipient.lateNumber = 0
        }

        sendingTo.delete(recipient)
        waitsFor.delete(recipient)
        broadcast.via ??= via
        this.#finishIfDone(broadcast)
      },
      (error: WaypostError) => {
        sendingTo.delete(recipient)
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
    const { place, log, isPrivate, waitsFor, call, failure, frame, via } = broadcast
    const isInLog = log === 'confirmed' && !isPrivate
    const isAnswered = waitsFor.size === 0 && (log === 'confirmed' || log === 'unneeded')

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
