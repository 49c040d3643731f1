// Sends our reliable messages in a room, and settles the promise of each `send()`. It runs the
// *outbox* (protocol/core/room/delivery/outbox.ts), which numbers the messages and routes them. The
// outbox knows each call by its `sendId`, and keeps the messages of each priority in order.
//
// A message to one member goes over the link to it. A message to everyone goes as a *copy* over
// each link, or as an encrypted frame into the log that the edge keeps. An *attempt* is one try to
// get such a frame into the log. So one call can cause many copies and attempts, which may outlive
// it.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { interruptedError, WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import type { Departure, KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type { Handover } from '../../../protocol/core/room/delivery/handover.ts'
import { encodeLogged } from '../../../protocol/core/room/delivery/logged-message.ts'
import {
  type LinkOutcome,
  type OutboxEffect,
  type OutboxInput,
  RoomOutbox,
  type SealEffect,
  type SendOutcome,
  UNCONFIRMED_MAX,
} from '../../../protocol/core/room/delivery/outbox.ts'
import type { LinkMessage } from '../../../protocol/core/room/delivery/outbox-members.ts'
import type { Lane } from '../../../protocol/core/wire/frames.ts'
import type { Via } from '../api.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import { mayHaveArrived } from '../channels/recipients.ts'
import type { Links } from '../link/links.ts'
import type { LinkSendOptions } from '../link/send-options.ts'
import type { ClientServices } from './client-services.ts'
import type { RoomConnection } from './room-connection.ts'
import type { SealedFrames } from './sealed-frames.ts'
import { setSendDeadline, type TimedOptions } from './sending.ts'

/** A call of `send()` that has no result yet. */
interface SendCall {
  readonly options: TimedOptions
  readonly resolve: (via: Via) => void
  readonly reject: (error: unknown) => void
  /** The number of copies that we have sent, including those that have no outcome yet. */
  copies: number
  /** The errors of the copies that were certainly not delivered. */
  readonly refusals: WaypostError[]
  /** The path of the most recent copy that a member has acknowledged. */
  via?: Via
}

export class MessageDelivery {
  readonly #connection: RoomConnection
  readonly #frames: SealedFrames
  readonly #links: Links
  readonly #reportSealFailure: (error: unknown) => void
  readonly #outbox: RoomOutbox
  readonly #runner: MachineRunner<OutboxInput, OutboxEffect>
  readonly #callsBySendId = new Map<number, SendCall>()
  /** Everything that a link is still sending for us, with the connection id of its recipient. */
  readonly #linkSends = new Map<Promise<Via>, string>()
  /** The connection ids of the members that hold the room key although we have blocked them. */
  readonly #blocked = new Set<string>()
  /** Aborts the attempts that are waiting for the room's key. */
  #sealAborter = new AbortController()
  /** Resolves the promise of `flush`, once that has been called. */
  #onFlushed: (() => void) | undefined
  #lastSendId = 0

  /** `handover` has the numbers from which we continue, in case we have been in the room before. */
  constructor(
    connection: RoomConnection,
    frames: SealedFrames,
    client: ClientServices,
    handover: Handover,
  ) {
    this.#connection = connection
    this.#frames = frames
    this.#links = client.links
    this.#reportSealFailure = client.parts.failures.reporter('encrypting a message')
    this.#outbox = new RoomOutbox(handover, Math.random)
    this.#runner = new MachineRunner(this.#outbox, (effect) => this.#perform(effect))
  }

  // ---- members and the edge ---------------------------------------------------------------------

  addMember({ connectionId, credentials }: KnownMember): void {
    // The credentials identify the membership, because they contain a random number that is new
    // for each join.
    this.#dispatch({
      kind: 'memberAdded',
      member: connectionId,
      membershipId: toBase64url(credentials),
    })
  }

  /** Stops sending to the member. */
  removeMember({ connectionId }: KnownMember, departure: Departure): void {
    // If the edge has removed us, all members are reported as departed before the room closes. An
    // outbox that is online would take that for an empty room, and report our sends as successful.
    if (this.#connection.machine.state === 'ended') {
      this.setOnline(false)
    }

    const hasTimedOut = departure === 'timeout'
    this.#dispatch({ kind: 'memberRemoved', member: connectionId, hasTimedOut })
  }

  /**
   * Tracks which members the application has blocked. They still hold the room key and could read
   * our frames in the log, so the outbox is told whether the room has any.
   */
  setBlocked({ connectionId }: KnownMember, isBlocked: boolean): void {
    const hadBlocked = this.#blocked.size > 0
    if (isBlocked) {
      this.#blocked.add(connectionId)
    } else {
      this.#blocked.delete(connectionId)
    }

    const hasBlocked = this.#blocked.size > 0
    if (hasBlocked !== hadBlocked) {
      this.#dispatch({ kind: 'blockedChanged', hasBlocked })
    }
  }

  setOnline(isOnline: boolean): void {
    this.#dispatch({ kind: 'online', isOnline })
  }

  /** Called when the edge has added one of our frames to the log. */
  onAppended(attemptId: number): void {
    this.#dispatch({ kind: 'appended', attemptId })
  }

  /** Appends the unconfirmed frames again, after the edge has dropped one over a rate limit. */
  resend(): void {
    this.#frames.forgetAttempts()
    this.#dispatch({ kind: 'rateLimited' })
  }

  // ---- sending ----------------------------------------------------------------------------------

  /**
   * A message to everyone resolves when the edge or a member has received it, or immediately if
   * nobody else is in the room. A message `to` one member resolves when that member has it, and
   * stays in order relative to our room-wide messages.
   */
  send(data: Uint8Array, options: TimedOptions, to?: string): Promise<Via> {
    const sendId = ++this.#lastSendId
    const priorityIndex = PRIORITIES.indexOf(options.priority ?? 'normal')
    const { promise: sending, resolve, reject } = Promise.withResolvers<Via>()
    this.#callsBySendId.set(sendId, { options, resolve, reject, copies: 0, refusals: [] })

    if (to !== undefined) {
      // The link applies the timeout and the signal to such a message.
      this.#dispatch({ kind: 'sendTo', member: to, sendId, priorityIndex, data })
      return sending
    }

    this.#dispatch({ kind: 'sendAll', sendId, priorityIndex, data })
    const cancelDeadline = setSendDeadline(this.#connection, options, (error) => {
      this.#takeCall(sendId)?.reject(error)
      this.#dispatch({ kind: 'cancel', sendId })
    })

    return sending.finally(cancelDeadline)
  }

  /**
   * Sends a reply or our presence to one member. These must not wait for room-wide messages or a
   * slow listener, so they skip the outbox and take the link's separate lane for replies.
   */
  sendUnordered(data: Uint8Array, options: LinkSendOptions, to: string): Promise<Via> {
    return this.#sendByLink(to, 'replies', data, options)
  }

  #takeCall(sendId: number): SendCall | undefined {
    const call = this.#callsBySendId.get(sendId)
    this.#callsBySendId.delete(sendId)
    return call
  }

  #dispatch(input: OutboxInput): void {
    this.#runner.dispatch(input)
    this.#finishFlushIfDone()
  }

  #perform(effect: OutboxEffect): void {
    switch (effect.kind) {
      case 'sendByLink':
        return effect.message.isRoomWide
          ? this.#sendCopy(effect.message, effect.bytes)
          : this.#sendToMember(effect.message, effect.bytes)
      case 'seal':
        // After a failure, the call still ends with its timeout.
        this.#seal(effect).catch(this.#reportSealFailure)
        return
      case 'reportLoss':
        return this.#frames.keys.reportLoss(effect.priorityIndex, effect.number)
      case 'cancelSeals':
        this.#sealAborter.abort()
        this.#sealAborter = new AbortController()
        return
      case 'append':
        return this.#frames.appendMessage(effect.attemptId, effect.frame)
      case 'settled':
        return this.#settle(effect.sendId, effect.outcome)
    }
  }

  /** Encrypts a message for the log, once the bandwidth limit allows it and there is a key. */
  async #seal(request: SealEffect): Promise<void> {
    const { attemptId, priorityIndex, withoutFormerMembers } = request
    const { signal } = this.#sealAborter
    const plaintext = encodeLogged(request)

    await this.#links.settings.shaper?.waitToBroadcast(plaintext.length)

    const content = { kind: 'reliable', priorityIndex, counter: request.number, plaintext } as const
    const frame = await this.#frames.keys.seal(content, { withoutFormerMembers, signal })
    if (frame !== undefined) {
      this.#dispatch({ kind: 'sealed', attemptId, frame })
    }
  }

  /**
   * Sends one member its copy of a room-wide message. The outbox decides when enough copies have
   * arrived to settle the `send()` call, so a copy can outlive that call.
   */
  #sendCopy(message: LinkMessage, bytes: Uint8Array): void {
    const call = this.#callsBySendId.get(message.sendId)
    const options = this.#linkOptionsFor(message, call)
    if (call !== undefined) {
      call.copies++
    }

    this.#sendByLink(message.member, 'messages', bytes, options).then(
      (via) => {
        if (call !== undefined) {
          call.via = via
        }

        this.#reportToOutbox(message, 'delivered')
      },
      (error: WaypostError) => {
        if (!mayHaveArrived(error)) {
          call?.refusals.push(error)
        }

        this.#reportToOutbox(message, toLinkOutcome(error))
      },
    )
  }

  /** Sends a message that is for one member. The link's result settles the `send()` call. */
  #sendToMember(message: LinkMessage, bytes: Uint8Array): void {
    const call = this.#takeCall(message.sendId)

    // The call is gone only if `end` has rejected it in the meantime.
    const options = call?.options ?? this.#linkOptionsFor(message)

    this.#sendByLink(message.member, 'messages', bytes, options).then(
      (via) => {
        call?.resolve(via)
        this.#reportToOutbox(message, 'delivered')
      },
      (error: WaypostError) => {
        call?.reject(error)
        this.#reportToOutbox(message, toLinkOutcome(error))
      },
    )
  }

  #sendByLink(to: string, lane: Lane, bytes: Uint8Array, options: LinkSendOptions): Promise<Via> {
    const link = this.#links.all.get(to)
    if (link === undefined) {
      return Promise.reject(new WaypostError('peer-unreachable', 'the peer has left'))
    }

    const sending = link.send(lane, bytes, { ...options, room: this.#connection.name })
    const onSettled = () => {
      this.#linkSends.delete(sending)
      this.#finishFlushIfDone()
    }

    this.#linkSends.set(sending, to)
    sending.then(onSettled, onSettled)
    return sending
  }

  /** The timeout is the link's usual one, or that of the `send()` call if that is longer. */
  #linkOptionsFor({ priorityIndex }: LinkMessage, call?: SendCall): LinkSendOptions {
    return {
      priority: PRIORITIES[priorityIndex] ?? 'normal',
      timeoutMs: Math.max(this.#links.settings.messageTtlMs, call?.options.timeoutMs ?? 0),
    }
  }

  #reportToOutbox(message: LinkMessage, outcome: LinkOutcome): void {
    this.#dispatch({ kind: 'linkSettled', message, outcome })
  }

  #settle(sendId: number, outcome: SendOutcome): void {
    const call = this.#takeCall(sendId)
    if (call === undefined) {
      return
    }

    switch (outcome) {
      case 'member': // A member has acknowledged its copy.
      case 'edge': // The edge has added the frame to its log.
      case 'empty': // Nobody else is in the room.
        // Without an acknowledged copy there is no path to report, and we name the edge's relay.
        return call.resolve(call.via ?? 'relay')

      case 'queue-full': {
        const problem = `${UNCONFIRMED_MAX} messages to everyone are waiting for the edge`
        return call.reject(new WaypostError('queue-full', problem))
      }

      case 'unreachable': {
        // A refusal speaks for the whole message only if every copy was refused.
        const refusal = call.refusals.length === call.copies ? call.refusals[0] : undefined
        const problem = 'nobody confirmed the message; it may still arrive'
        return call.reject(refusal ?? new WaypostError('peer-unreachable', problem))
      }
    }
  }

  // ---- closing ----------------------------------------------------------------------------------

  /** Prepares to leave the room. Resolves when no member is still owed a message. */
  flush(): Promise<void> {
    // On `closing`, the outbox appends the messages that members have not acknowledged to the log.
    return new Promise((resolve) => {
      this.#onFlushed = resolve
      this.#dispatch({ kind: 'closing' })
    })
  }

  #finishFlushIfDone(): void {
    if (this.#onFlushed === undefined || !this.#outbox.isIdle || this.#callsBySendId.size > 0) {
      return
    }

    // A link keeps the messages for a member that has left and may return. We do not wait for that.
    for (const recipient of this.#linkSends.values()) {
      if (this.#outbox.hasMember(recipient)) {
        return
      }
    }

    this.#onFlushed()
  }

  /** Returns the state from which we would continue if we joined this room again. */
  handOver(): Handover {
    return this.#outbox.handOver()
  }

  /** Called when the room's socket has closed permanently. */
  end(error: WaypostError): void {
    this.#runner.stop()
    this.#onFlushed?.()

    for (const { reject } of this.#callsBySendId.values()) {
      reject(interruptedError(error))
    }

    this.#callsBySendId.clear()
  }
}

function toLinkOutcome({ code, cause }: WaypostError): LinkOutcome {
  if (cause === 'not-in-room') {
    return 'absent'
  }

  return code === 'declined' || code === 'not-allowed' ? 'rejected' : 'failed'
}
