// Sends our reliable messages in a room, and settles the promise of each `send()`. It runs the
// *outbox* (protocol/core/room/delivery/outbox.ts), which numbers the messages and routes them.
//
// A message to one member goes over the link to it. A message to everyone goes as a *copy* over
// each link, or as one *frame* in the log that the edge keeps. A frame is first *sealed* (encrypted
// and signed) and then appended. One call can therefore cause many sends on links, each of which
// has its own promise and may outlive the call.
//
// The outbox sees a message as opaque bytes, so it knows each call by a *token*, a counter that
// never leaves this tab. It keeps a separate order for each priority, and calls that a `stream`.
// This has nothing to do with a channel's byte streams.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import type { Departure, KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { encodeLogged } from '../../../protocol/core/room/delivery/logged-message.ts'
import {
  type LinkOutcome,
  type OutboxEffect,
  type OutboxInput,
  RoomOutbox,
  type SealRequest,
  type SendOutcome,
  UNCONFIRMED_MAX,
} from '../../../protocol/core/room/delivery/outbox.ts'
import type { Handover, LinkMessage } from '../../../protocol/core/room/delivery/outbox-state.ts'
import type { Lane } from '../../../protocol/core/wire/frames.ts'
import type { Via } from '../api.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { Links } from '../link/links.ts'
import type { LinkSendOptions } from '../link/send-options.ts'
import type { RoomConnection } from './room-connection.ts'
import type { SealedFrames } from './sealed-frames.ts'
import { setSendDeadline, type TimedOptions } from './sending.ts'

/** A call of `send()` that has no result yet. */
interface PendingSend {
  readonly options: TimedOptions
  readonly resolve: (via: Via) => void
  readonly reject: (error: unknown) => void
  /** Why the most recent copy has failed. */
  error?: WaypostError
  /** The path of the most recent copy that a member has acknowledged. */
  via?: Via
}

export class MessageDelivery {
  readonly #connection: RoomConnection
  readonly #frames: SealedFrames
  readonly #links: Links
  readonly #outbox: RoomOutbox
  readonly #runner: MachineRunner<OutboxInput, OutboxEffect>
  /** By the token that the outbox knows them by. */
  readonly #pending = new Map<number, PendingSend>()
  /** The sends that are still in progress and should finish before we leave. */
  readonly #unfinished = new Set<Promise<unknown>>()
  /** The connection ids of the members that hold the room key although we have blocked them. */
  readonly #blocked = new Set<string>()
  /** Aborts the frames that cannot be sealed until we have the room's key. */
  #sealAborter = new AbortController()
  /** Set while we are leaving, and wait for the outbox to become idle. */
  #onIdle: (() => void) | undefined
  #lastToken = 0
  #hasEnded = false

  /** `handover` has the numbers from which we continue, in case we have been in the room before. */
  constructor(connection: RoomConnection, frames: SealedFrames, links: Links, handover: Handover) {
    this.#connection = connection
    this.#frames = frames
    this.#links = links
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
    // If the edge has removed us, all members are reported as departed before the room closes. The
    // outbox must not mistake that for an empty room.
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
  confirm(attemptId: number): void {
    this.#dispatch({ kind: 'appended', attemptId })
  }

  /** Appends the unconfirmed frames again, after the edge has dropped one over a rate limit. */
  resend(): void {
    this.#frames.forgetAppends()
    this.#dispatch({ kind: 'rateLimited' })
  }

  // ---- sending ----------------------------------------------------------------------------------

  /**
   * A message to everyone resolves when the edge or a member has received it, or immediately if
   * nobody else is in the room. A message `to` one member resolves when that member has it, and
   * stays in order relative to our room-wide messages.
   */
  send(data: Uint8Array, options: TimedOptions, to?: string): Promise<Via> {
    const token = ++this.#lastToken
    const priorityIndex = PRIORITIES.indexOf(options.priority ?? 'normal')
    const { promise: sending, resolve, reject } = Promise.withResolvers<Via>()
    this.#pending.set(token, { options, resolve, reject })

    if (to !== undefined) {
      // The link applies the timeout and the signal to such a message.
      this.#dispatch({ kind: 'sendTo', member: to, token, stream: priorityIndex, data })
      return sending
    }

    this.#dispatch({ kind: 'sendAll', token, stream: priorityIndex, data })
    const cancelDeadline = setSendDeadline(this.#connection, options, (error) => {
      this.#takePending(token)?.reject(error)
      this.#dispatch({ kind: 'cancel', token })
    })

    return this.#track(sending).finally(cancelDeadline)
  }

  /**
   * Sends a reply or our presence to one member. These must not wait for room-wide messages or a
   * slow listener, so they skip the outbox and take the link's separate lane for replies.
   */
  sendUnordered(data: Uint8Array, options: LinkSendOptions, to: string): Promise<Via> {
    return this.#sendByLink(to, 'replies', data, options)
  }

  #takePending(token: number): PendingSend | undefined {
    const pending = this.#pending.get(token)
    this.#pending.delete(token)
    return pending
  }

  /** Makes `flush` wait for the send. */
  #track<Result>(sending: Promise<Result>): Promise<Result> {
    const finished = () => this.#unfinished.delete(sending)
    this.#unfinished.add(sending)
    sending.then(finished, finished)

    return sending
  }

  #dispatch(input: OutboxInput): void {
    this.#runner.dispatch(input)
    if (this.#onIdle !== undefined && this.#outbox.isIdle) {
      this.#onIdle()
    }
  }

  #perform(effect: OutboxEffect): void {
    switch (effect.kind) {
      case 'sendByLink':
        return effect.message.isRoomWide
          ? this.#sendCopy(effect.message, effect.bytes)
          : this.#sendToMember(effect.message, effect.bytes)
      case 'seal':
        void this.#seal(effect)
        return
      case 'reportLoss':
        return this.#frames.keys.reportLoss(effect.stream, effect.number)
      case 'cancelSeals':
        this.#sealAborter.abort()
        this.#sealAborter = new AbortController()
        return
      case 'append':
        return this.#frames.append(effect.attemptId, effect.frame)
      case 'settled':
        return this.#settle(this.#takePending(effect.token), effect.outcome)
    }
  }

  /** Encrypts a message for the log, once the bandwidth limit allows it and there is a key. */
  async #seal(request: SealRequest): Promise<void> {
    const { attemptId, stream, number: counter, withoutFormerMembers } = request
    const { signal } = this.#sealAborter
    const plaintext = encodeLogged(request)

    await this.#links.settings.shaper?.waitToBroadcast(plaintext.length)

    const content = { kind: 'reliable', stream, counter, plaintext } as const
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
    const pending = this.#pending.get(message.token)
    const options = this.#defaultOptions(message, pending)

    this.#sendByLink(message.member, 'messages', bytes, options).then(
      (via) => {
        if (pending !== undefined) {
          pending.via = via
        }

        this.#reportOutcome(message, 'delivered')
      },
      (error: WaypostError) => {
        if (pending !== undefined) {
          pending.error = error
        }

        this.#reportOutcome(message, toLinkOutcome(error))
      },
    )
  }

  /** Sends a message that is for one member. The link's result settles the `send()` call. */
  #sendToMember(message: LinkMessage, bytes: Uint8Array): void {
    const pending = this.#takePending(message.token)
    const options = pending?.options ?? this.#defaultOptions(message)

    this.#sendByLink(message.member, 'messages', bytes, options).then(
      (via) => {
        pending?.resolve(via)
        this.#reportOutcome(message, 'delivered')
      },
      (error: WaypostError) => {
        this.#reportOutcome(message, toLinkOutcome(error))
        pending?.reject(error)
      },
    )
  }

  #sendByLink(to: string, lane: Lane, bytes: Uint8Array, options: LinkSendOptions): Promise<Via> {
    const link = this.#links.all.get(to)
    if (link === undefined) {
      return Promise.reject(new WaypostError('peer-unreachable', 'the peer has left'))
    }

    return this.#track(link.send(lane, bytes, options))
  }

  /** A message gets the link's usual lifetime, or more if its caller is going to wait longer. */
  #defaultOptions({ stream: priorityIndex }: LinkMessage, pending?: PendingSend): LinkSendOptions {
    return {
      priority: PRIORITIES[priorityIndex] ?? 'normal',
      timeoutMs: Math.max(this.#links.settings.messageTtlMs, pending?.options.timeoutMs ?? 0),
    }
  }

  #reportOutcome(message: LinkMessage, outcome: LinkOutcome): void {
    this.#dispatch({ kind: 'linkSettled', message, outcome })
  }

  #settle(pending: PendingSend | undefined, outcome: SendOutcome): void {
    switch (outcome) {
      case 'member':
      case 'edge':
      case 'empty':
        return pending?.resolve(pending.via ?? 'relay')

      case 'queue-full': {
        const problem = `${UNCONFIRMED_MAX} messages to everyone are waiting for the edge`
        return pending?.reject(new WaypostError('queue-full', problem))
      }

      case 'unreachable': {
        const problem =
          'we lost the peers in the room before any of them confirmed the message; it may still arrive'
        return pending?.reject(pending.error ?? new WaypostError('peer-unreachable', problem))
      }
    }
  }

  // ---- closing ----------------------------------------------------------------------------------

  /**
   * Appends the messages that members have not acknowledged yet to the room's log. Resolves when
   * every pending send has either been delivered or failed.
   */
  async flush(): Promise<void> {
    await new Promise<void>((resolve) => {
      this.#onIdle = resolve
      this.#dispatch({ kind: 'closing' })
    })

    while (this.#unfinished.size > 0 && !this.#hasEnded) {
      await Promise.allSettled(this.#unfinished)
    }
  }

  /** Returns the state from which we would continue if we joined this room again. */
  handOver(): Handover {
    return this.#outbox.handOver()
  }

  /** Called when the room's socket has closed permanently. */
  end(error: WaypostError): void {
    this.#hasEnded = true
    this.#runner.stop()
    this.#onIdle?.()

    for (const { reject } of this.#pending.values()) {
      reject(error)
    }

    this.#pending.clear()
  }
}

function toLinkOutcome({ code, cause }: WaypostError): LinkOutcome {
  if (cause === 'not-in-room') {
    return 'absent'
  }

  return code === 'declined' || code === 'not-allowed' ? 'rejected' : 'failed'
}
