// Runs the outbox and the inbox of one room (protocol/core/room/delivery/README.md), and connects
// them to the links, to the room's log and to the promises that senders wait for.
//
// The outbox numbers our reliable messages, and the inbox puts those of others in order. A
// *room-wide* message reaches a member as a *copy* over its link, or as an encrypted *frame* in the
// log that the edge keeps. A *stream* here is the sequence of one priority's messages, and `member`
// is a connection id. To *seal* a frame is to encrypt and sign it, and to *append* it is to have
// the edge add it to the log.

import { toBase64url } from '../../../protocol/core/base/encoding.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import type {
  InboxEffect,
  InboxInput,
  RoomInbox,
} from '../../../protocol/core/room/delivery/inbox.ts'
import { encodeLogged } from '../../../protocol/core/room/delivery/logged-message.ts'
import { isStream, type LoggedMessage } from '../../../protocol/core/room/delivery/messages.ts'
import {
  type LinkOutcome,
  type OutboxEffect,
  type OutboxInput,
  RoomOutbox,
  type SealRequest,
  type SendOutcome,
  UNCONFIRMED_MAX,
} from '../../../protocol/core/room/delivery/outbox.ts'
import type { LinkMessage } from '../../../protocol/core/room/delivery/outbox-state.ts'
import type { FrameContent, FrameLabel } from '../../../protocol/core/room/key/types.ts'
import type { Via } from '../api.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { Endpoint } from '../base/types.ts'
import { type ReceivedMessage, readMessage, reject } from '../channels/messages.ts'
import { UNACKNOWLEDGED } from '../link/handling.ts'
import type { LinkSendOptions } from '../link/send-options.ts'
import { endpointKey, parseConnectionId } from './endpoint-key.ts'
import type { FormerRoom, FormerRooms } from './former-rooms.ts'
import type { RoomConnection } from './room-connection.ts'
import type { FramesClient, SealedFrames } from './sealed-frames.ts'
import { sendOverLink, setSendDeadline, type TimedOptions } from './sending.ts'

export interface DeliveryListener {
  /**
   * Receives a message once all earlier messages from its sender have been delivered or skipped.
   */
  deliver(message: ReceivedMessage): void
  /** Messages from this member were lost. */
  missed(connectionId: string): void
}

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
  readonly #client: FramesClient
  readonly #formerRooms: FormerRooms
  readonly #listener: DeliveryListener
  readonly #outboxMachine: RoomOutbox
  readonly #inboxMachine: RoomInbox<ReceivedMessage>
  readonly #outbox: MachineRunner<OutboxInput, OutboxEffect>
  readonly #inbox: MachineRunner<InboxInput<ReceivedMessage>, InboxEffect<ReceivedMessage>>
  /** The sends whose callers are waiting, by the token that the outbox knows them by. */
  readonly #pending = new Map<number, PendingSend>()
  /** The sends that are still in progress and should finish before we leave. */
  readonly #unfinished = new Set<Promise<unknown>>()
  /** The connection ids of the members that hold the room key although we have blocked them. */
  readonly #blocked = new Set<string>()
  /** Aborts the frames that cannot be sealed until we have the room's key. */
  #sealAborter = new AbortController()
  /** Set while we are leaving, and wait for the outbox to become idle. */
  #onIdle: (() => void) | undefined
  /** What we stored for our next join of this room when we stopped receiving. */
  #storedForRejoin: FormerRoom | undefined
  #lastToken = 0
  #hasEnded = false

  constructor(
    connection: RoomConnection,
    frames: SealedFrames,
    client: FramesClient,
    formerRooms: FormerRooms,
    listener: DeliveryListener,
  ) {
    this.#connection = connection
    this.#frames = frames
    this.#client = client
    this.#formerRooms = formerRooms
    this.#listener = listener

    // If we have been in this room before, we continue with the message numbers from that time.
    const former = formerRooms.take(connection.name, client.parts.identity.connectionId)
    this.#outboxMachine = new RoomOutbox(former.handover, Math.random)
    this.#inboxMachine = former.inbox
    this.#outbox = new MachineRunner(this.#outboxMachine, (effect) => this.#performOutbox(effect))
    this.#inbox = new MachineRunner(former.inbox, (effect) => this.#performInbox(effect))
  }

  // ---- members and the edge ---------------------------------------------------------------------

  addMember({ connectionId, credentials }: KnownMember): void {
    // The credentials identify the membership, because they contain a random number that is new
    // for each join.
    this.#dispatchToOutbox({
      kind: 'added',
      member: connectionId,
      membershipId: toBase64url(credentials),
    })
  }

  /** Stops sending to the member. */
  removeMember(member: string, hasTimedOut: boolean): void {
    // If the edge has removed us, all members are reported as departed before the room closes. The
    // outbox must not mistake that for an empty room.
    if (this.#connection.machine.state === 'ended') {
      this.#dispatchToOutbox({ kind: 'online', isOnline: false })
    }

    this.#dispatchToOutbox({ kind: 'removed', member, hasTimedOut })
  }

  /** Stops expecting messages from the member. */
  forget(member: Endpoint, isBlocked: boolean): void {
    this.#inbox.dispatch({ kind: 'removed', sender: endpointKey(member), isBlocked })
  }

  /**
   * Tracks which members the application has blocked. They still hold the room key and could read
   * our frames in the log, so the outbox is told whether the room has any.
   */
  setBlocked(member: string, isBlocked: boolean): void {
    const hadBlocked = this.#blocked.size > 0
    if (isBlocked) {
      this.#blocked.add(member)
    } else {
      this.#blocked.delete(member)
    }

    const hasBlocked = this.#blocked.size > 0
    if (hasBlocked !== hadBlocked) {
      this.#dispatchToOutbox({ kind: 'blockedChanged', hasBlocked })
    }
  }

  setOnline(isOnline: boolean): void {
    this.#dispatchToOutbox({ kind: 'online', isOnline })
    this.#inbox.dispatch({ kind: 'online', isOnline })
  }

  /** Tells the inbox that we could not read a part of the log. */
  reportGap(): void {
    this.#inbox.dispatch({ kind: 'logGap' })
  }

  /** Tells the outbox that the log has the frame with this id. */
  confirm(id: number): void {
    this.#dispatchToOutbox({ kind: 'appended', append: id })
  }

  /** Appends the unconfirmed frames again, after the edge has dropped one over a rate limit. */
  resend(): void {
    this.#frames.forgetAppends()
    this.#dispatchToOutbox({ kind: 'throttled' })
  }

  // ---- sending ----------------------------------------------------------------------------------

  /**
   * A message to everyone resolves when the edge or a member has received it, or immediately if
   * nobody else is in the room. A message `to` one member resolves when that member has it, and
   * stays in order relative to our room-wide messages.
   */
  send(data: Uint8Array, options: TimedOptions, to?: string): Promise<Via> {
    const { token, stream, sending } = this.#beginSend(options)
    if (to !== undefined) {
      // The link applies the timeout and the signal to such a message.
      this.#dispatchToOutbox({ kind: 'sendTo', member: to, token, stream, data })
      return sending
    }

    this.#dispatchToOutbox({ kind: 'sendAll', token, stream, data })
    const cancelDeadline = setSendDeadline(this.#connection, options, (error) => {
      this.#takePending(token)?.reject(error)
      this.#dispatchToOutbox({ kind: 'cancel', token })
    })

    return this.#track(sending).finally(cancelDeadline)
  }

  /** Sends a message to one member, without waiting for room-wide messages or a slow listener. */
  sendUnordered(data: Uint8Array, options: LinkSendOptions, to: string): Promise<Via> {
    return this.#track(sendOverLink(this.#client.links, to, 'replies', data, options))
  }

  #beginSend(options: TimedOptions) {
    const token = ++this.#lastToken
    const sending = new Promise<Via>((resolve, reject) =>
      this.#pending.set(token, { options, resolve, reject }),
    )

    return { token, stream: PRIORITIES.indexOf(options.priority ?? 'normal'), sending }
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

  #dispatchToOutbox(input: OutboxInput): void {
    this.#outbox.dispatch(input)
    if (this.#onIdle !== undefined && this.#outboxMachine.isIdle) {
      this.#onIdle()
    }
  }

  #performOutbox(effect: OutboxEffect): void {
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
        return this.#frames.append(effect.append, effect.frame)
      case 'settled':
        return this.#settle(this.#takePending(effect.token), effect.outcome)
    }
  }

  /** Encrypts a message for the log, once the bandwidth limit allows it and there is a key. */
  async #seal(request: SealRequest): Promise<void> {
    const { append: appendId, stream, number: counter, withoutFormerMembers } = request
    const { signal } = this.#sealAborter
    const plaintext = encodeLogged(request)

    await this.#client.links.settings.shaper?.broadcastTurn(plaintext.length)

    const content = { kind: 'reliable', stream, counter, plaintext } as const
    const frame = await this.#frames.keys.seal(content, { withoutFormerMembers, signal })
    if (frame !== undefined) {
      this.#dispatchToOutbox({ kind: 'sealed', append: appendId, frame })
    }
  }

  /**
   * Sends one member its copy of a room-wide message. The outbox decides when enough copies have
   * arrived to settle the `send()` call, so a copy can outlive that call.
   */
  #sendCopy(message: LinkMessage, bytes: Uint8Array): void {
    const pending = this.#pending.get(message.token)

    this.#sendByLink(message, bytes, this.#defaultOptions(message, pending)).then(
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

    this.#sendByLink(message, bytes, pending?.options ?? this.#defaultOptions(message)).then(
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

  #sendByLink({ member }: LinkMessage, bytes: Uint8Array, options: LinkSendOptions): Promise<Via> {
    return this.#track(sendOverLink(this.#client.links, member, 'messages', bytes, options))
  }

  /** A message gets the link's usual lifetime, or more if its caller is going to wait longer. */
  #defaultOptions({ stream }: LinkMessage, pending?: PendingSend): LinkSendOptions {
    const { messageTtlMs } = this.#client.links.settings
    return {
      priority: PRIORITIES[stream] ?? 'normal',
      timeoutMs: Math.max(messageTtlMs, pending?.options.timeoutMs ?? 0),
    }
  }

  #reportOutcome(message: LinkMessage, outcome: LinkOutcome): void {
    this.#dispatchToOutbox({ kind: 'linkSettled', message, outcome })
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

  // ---- receiving --------------------------------------------------------------------------------

  receiveByLink(message: ReceivedMessage): void {
    const { position, handling } = message

    // A message without a position, such as a reply, has no order to keep.
    if (position === undefined) {
      return this.#listener.deliver(message)
    }

    const isDatagram = handling === UNACKNOWLEDGED
    if (isDatagram) {
      // Only reliable messages may have a position. An unreliable one is not subject to the link's
      // flow control, so a peer could fill the inbox with any number of them.
      return this.#client.dropped('malformed')
    }

    const sender = endpointKey(message.endpoint)
    this.#inbox.dispatch({ kind: 'linkMessage', sender, position, message })
  }

  /**
   * Receives a decrypted frame from the log. One without a message is a placeholder, which tells us
   * to wait for the copy over the link.
   */
  receiveLogged(
    from: Endpoint,
    frame: FrameContent,
    logged: LoggedMessage,
    message: ReceivedMessage | undefined,
  ): void {
    const { stream, counter, plaintext } = frame

    // `previous` is the number of an earlier message of this sender, so it cannot exceed this
    // one's.
    const followsLaterMessage = logged.previous > counter
    if (!isStream(stream) || followsLaterMessage) {
      return this.#client.dropped('malformed')
    }

    const position = { kind: 'roomWide', stream, number: counter, isFirst: false } as const
    this.#inbox.dispatch({
      kind: 'frame',
      sender: endpointKey(from),
      stream,
      number: counter,
      previous: logged.previous,
      byLink: logged.byLink,
      message: message && { ...message, position },
      bytes: plaintext.length,
    })
  }

  receiveUnreliable(from: Endpoint, { counter, plaintext }: FrameContent): void {
    const message = this.readChannelMessage(from, plaintext)
    if (message !== undefined) {
      this.#inbox.dispatch({ kind: 'unreliable', sender: endpointKey(from), counter, message })
    }
  }

  /**
   * Tells the inbox to stop waiting for a frame that we cannot decrypt. It counts as a missed
   * message only if `isForUs`, which is false for frames that were sent before we joined.
   */
  skipUnreadable(from: Endpoint, { stream, counter }: FrameLabel, isForUs: boolean): void {
    if (isStream(stream)) {
      const sender = endpointKey(from)
      this.#inbox.dispatch({ kind: 'unreadable', sender, stream, number: counter, isForUs })
    }
  }

  readChannelMessage(from: Endpoint, bytes: Uint8Array): ReceivedMessage | undefined {
    const message = readMessage(from, bytes, 'relay', UNACKNOWLEDGED)
    if (message?.kind === 'message' && message.room === this.#connection.name) {
      return message
    }

    this.#client.dropped('malformed')
    return undefined
  }

  #performInbox(effect: InboxEffect<ReceivedMessage>): void {
    switch (effect.kind) {
      case 'deliver':
        return this.#listener.deliver(effect.message)
      case 'repeat':
        // We have had this message before, so we only acknowledge it.
        return effect.message.handling.finish()
      case 'overtaken':
        // We had stopped waiting for this message, and delivering it now would break the order.
        return reject(this.#client, effect.message, 'unwanted')
      case 'missed':
        return this.#listener.missed(parseConnectionId(effect.sender))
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
      this.#dispatchToOutbox({ kind: 'closing' })
    })

    while (this.#unfinished.size > 0 && !this.#hasEnded) {
      await Promise.allSettled(this.#unfinished)
    }
  }

  /** Closes the inbox, and stores the message numbers in case we join this room again. */
  stopReceiving(): void {
    this.#inbox.dispatch({ kind: 'close' })
    this.#inbox.stop()
    this.#storedForRejoin = { handover: this.#outboxMachine.handOver(), inbox: this.#inboxMachine }
    this.#formerRooms.store(this.#connection.name, this.#storedForRejoin)
  }

  /** Called when the room's socket has closed permanently. */
  end(error: WaypostError): void {
    this.#hasEnded = true
    this.#outbox.stop()
    this.#frames.keys.close()
    this.#onIdle?.()

    if (this.#storedForRejoin !== undefined) {
      // Our next join need not repeat what has been confirmed since we began to leave.
      this.#storedForRejoin.handover = this.#outboxMachine.handOver()
    }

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
