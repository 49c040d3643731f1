// Runs the outbox and the inbox of one room (protocol/core/room/delivery/README.md), and connects
// them to the links, to broadcast encryption and to the promises that senders wait for.

import { BoundedMap } from '../../../protocol/core/base/bounded-map.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { PRIORITIES } from '../../../protocol/core/base/priority-queue.ts'
import type { BroadcastReport } from '../../../protocol/core/room/client/machine.ts'
import type { KnownMember } from '../../../protocol/core/room/client/roster.ts'
import {
  type InboxEffect,
  type InboxInput,
  RoomInbox,
} from '../../../protocol/core/room/delivery/inbox.ts'
import {
  encodeRepair,
  isRepairRequest,
  isStatus,
  type RepairRequest,
  type Status,
  type StreamStatus,
} from '../../../protocol/core/room/delivery/messages.ts'
import {
  type FirstNumbers,
  type LinkMessage,
  type LinkOutcome,
  type OutboxEffect,
  type OutboxInput,
  RoomOutbox,
  type SendOutcome,
  UNCONFIRMED_MAX,
} from '../../../protocol/core/room/delivery/outbox.ts'
import type { Reach } from '../../../protocol/core/room/membership/machine.ts'
import type { Lane } from '../../../protocol/core/wire/frames.ts'
import type { Via } from '../api.ts'
import { setDeadline } from '../base/deadline.ts'
import { loadPersistently } from '../base/lazy-code.ts'
import { MachineRunner } from '../base/machine-runner.ts'
import type { Endpoint } from '../base/types.ts'
import { decodeMessage, type ReceivedMessage } from '../channels/messages.ts'
import { type LinkSendOptions, UNACKNOWLEDGED } from '../link/peer-link.ts'
import type { BroadcastOwner, Broadcasts } from './broadcasts.ts'
import type { RoomConnection } from './room-connection.ts'

/** Maximum number of rooms whose message sequence numbers are remembered after we leave them. */
const FORMER_ROOMS_MAX = 16

export interface DeliveryClient extends BroadcastOwner {
  readonly formerRooms: FormerRooms
}

interface DeliveryListener {
  /** Receives a message from a frame that has just been decrypted. */
  receive(message: ReceivedMessage): void
  /**
   * Receives a message once all earlier messages from its sender have been delivered or skipped.
   */
  deliver(message: ReceivedMessage): void
  /** Reports that messages were lost. `member` is undefined if we never saw the sender. */
  missed(member?: string): void
}

type TimedOptions = LinkSendOptions & { readonly timeoutMs: number }

interface PendingSend {
  readonly options: TimedOptions
  readonly resolve: (via: Via) => void
  readonly reject: (error: unknown) => void
  /** The error from the most recent failed attempt to send the message over a link. */
  error?: WaypostError
}

interface RoomNumbers {
  readonly counts: readonly number[]
  readonly uninformed?: FirstNumbers
  readonly inbox: RoomInbox<ReceivedMessage>
}

/**
 * Members may not notice that we left and joined again, so message numbers in both directions
 * continue from where they stopped.
 */
export class FormerRooms {
  readonly #rooms = new BoundedMap<string, RoomNumbers>(FORMER_ROOMS_MAX, ({ counts }) => {
    this.#floor = Math.max(this.#floor, ...counts)
  })
  /** An upper bound on the message numbers used in rooms that have been evicted from `#rooms`. */
  #floor = 0

  take(room: string): RoomNumbers {
    const numbers = this.#rooms.get(room) ?? {
      counts: PRIORITIES.map(() => this.#floor),
      inbox: new RoomInbox(),
    }
    this.#rooms.delete(room)
    return numbers
  }

  store(room: string, numbers: RoomNumbers): void {
    this.#rooms.set(room, numbers)
  }
}

export class RoomDelivery {
  readonly #connection: RoomConnection
  readonly #client: DeliveryClient
  readonly #listener: DeliveryListener
  readonly #numbers: () => RoomNumbers
  readonly #outbox: MachineRunner<OutboxInput, OutboxEffect>
  readonly #inbox: MachineRunner<InboxInput<ReceivedMessage>, InboxEffect<ReceivedMessage>>
  readonly #members = new Map<string, Endpoint>()
  readonly #pending = new Map<number, PendingSend>()
  /** The sends that are still in progress and should finish before we leave. */
  readonly #unfinished = new Set<Promise<unknown>>()
  /** Undefined until the first broadcast frame is sent or received. */
  #broadcasts: Promise<Broadcasts | undefined> | undefined
  #lastToken = 0
  #isReceiving = true
  #hasEnded = false

  constructor(connection: RoomConnection, client: DeliveryClient, listener: DeliveryListener) {
    this.#connection = connection
    this.#client = client
    this.#listener = listener
    const { counts, uninformed, inbox } = client.formerRooms.take(connection.name)
    const outbox = new RoomOutbox(counts, Math.random, uninformed)
    this.#numbers = () => ({ counts: outbox.counts, uninformed: outbox.uninformed, inbox })
    this.#outbox = new MachineRunner(outbox, (effect) => this.#performOutbox(effect))
    this.#inbox = new MachineRunner(inbox, (effect) => this.#performInbox(effect))
  }

  // ---- members and the edge ---------------------------------------------------------------------

  added(endpoint: KnownMember): void {
    const member = endpoint.connectionId
    this.#members.set(member, endpoint)
    void this.#broadcasts?.then((broadcasts) => broadcasts?.arrived(endpoint))
    this.#outbox.dispatch({ kind: 'added', member })
    if (endpoint.joinedWhileOffline) this.#inbox.dispatch({ kind: 'joinedWhileOffline', member })
  }

  /** Stops sending to the member. */
  removed(member: string, hasLeft: boolean): void {
    this.#members.delete(member)
    void this.#broadcasts?.then((broadcasts) => broadcasts?.departed(member))
    // If the edge has removed us, all members are reported as departed before the room closes. The
    // outbox must not mistake that for an empty room.
    if (this.#connection.machine.state === 'ended')
      this.#outbox.dispatch({ kind: 'online', isOnline: false })
    this.#outbox.dispatch({ kind: 'removed', member, hasLeft })
  }

  /** Stops expecting messages from the member. */
  forget(member: string, isBlocked: boolean): void {
    this.#inbox.dispatch({ kind: 'removed', member, isBlocked })
  }

  reachChanged(member: string, reach: Reach): void {
    this.#outbox.dispatch({ kind: 'linkOnly', member, isLinkOnly: reach === 'link' })
  }

  returned(member: string): void {
    this.#inbox.dispatch({ kind: 'returned', member })
  }

  setOnline(isOnline: boolean): void {
    this.#outbox.dispatch({ kind: 'online', isOnline })
    if (!isOnline) this.#inbox.dispatch({ kind: 'interrupted', members: [...this.#members.keys()] })
  }

  report(report: BroadcastReport): void {
    if (report.kind === 'missedUnknownSender') this.#listener.missed()
    else this.#outbox.dispatch(report)
  }

  // ---- sending ----------------------------------------------------------------------------------

  /**
   * Resolves when the edge or a member has received the message, or immediately if nobody else is
   * in the room.
   */
  sendAll(data: Uint8Array, options: TimedOptions): Promise<Via> {
    const { timeoutMs, signal } = options
    const { token, stream, sending } = this.#begin(options)
    this.#outbox.dispatch({ kind: 'sendAll', token, stream, data })

    const cancelDeadline = setDeadline(options, (reason) => {
      const isJoined = this.#connection.machine.state === 'joined'
      const explanation = isJoined ? '' : ', because the room is reconnecting'
      const message =
        reason === 'timeout'
          ? `nobody confirmed the message within ${timeoutMs} ms${explanation}; it may still arrive`
          : 'send was aborted; the message may still arrive'

      this.#take(token)?.reject(new WaypostError(reason, message, { cause: signal?.reason }))
      this.#outbox.dispatch({ kind: 'cancel', token })
    })

    return this.#track(sending).finally(cancelDeadline)
  }

  /**
   * Resolves when the member has received the message. The message stays in order relative to our
   * room-wide messages.
   */
  sendTo(member: string, data: Uint8Array, options: TimedOptions): Promise<Via> {
    const { token, stream, sending } = this.#begin(options)
    this.#outbox.dispatch({ kind: 'sendTo', member, token, stream, data })
    return sending
  }

  /** Like `sendTo`, but the message does not wait for room-wide messages or for a slow listener. */
  sendUnordered(
    member: string,
    bytes: Uint8Array,
    options: LinkSendOptions,
    lane: Lane = 'replies',
  ): Promise<Via> {
    const link = this.#client.links.all.get(member)
    return this.#track(
      link?.send(lane, bytes, options) ??
        Promise.reject(new WaypostError('peer-unreachable', 'the peer has left')),
    )
  }

  #begin(options: TimedOptions) {
    const token = ++this.#lastToken
    const sending = new Promise<Via>((resolve, reject) =>
      this.#pending.set(token, { options, resolve, reject }),
    )
    return { token, stream: PRIORITIES.indexOf(options.priority ?? 'normal'), sending }
  }

  #take(token: number): PendingSend | undefined {
    const pending = this.#pending.get(token)
    this.#pending.delete(token)
    return pending
  }

  #track<Result>(sending: Promise<Result>): Promise<Result> {
    const finished = () => void this.#unfinished.delete(sending)
    this.#unfinished.add(sending)
    sending.then(finished, finished)
    return sending
  }

  #performOutbox(effect: OutboxEffect): void {
    switch (effect.kind) {
      case 'sendByLink':
        return this.#sendByLink(effect.message, effect.bytes)
      case 'sendFrame':
        return void this.#track(
          this.openBroadcasts().then((broadcasts) => broadcasts?.send(effect.bytes, effect.token)),
        )
      case 'sendStatus': {
        const { member } = effect
        const settled = (isDelivered: boolean) => () =>
          this.#outbox.dispatch({ kind: 'statusSettled', member, isDelivered })
        return void this.#sendRepair(member, effect.status).then(settled(true), settled(false))
      }
      case 'settled':
        return this.#settle(this.#take(effect.token), effect.outcome)
    }
  }

  #sendByLink(message: LinkMessage, bytes: Uint8Array): void {
    const { member, token, stream, isRoomWide } = message
    // Each copy of a room-wide message can outlive the `send()` call, which resolves as soon as any
    // member confirms the message.
    const pending = isRoomWide ? this.#pending.get(token) : this.#take(token)
    const options = (!isRoomWide && pending?.options) || {
      priority: PRIORITIES[stream] ?? 'normal',
      // A copy must not expire while its caller is still waiting.
      timeoutMs: Math.max(
        this.#client.links.settings.messageTtlMs,
        pending?.options.timeoutMs ?? 0,
      ),
    }
    const settled = (outcome: LinkOutcome) =>
      this.#outbox.dispatch({ kind: 'linkSettled', message, outcome })
    this.sendUnordered(member, bytes, options, 'control').then(
      (via) => {
        settled('delivered')
        pending?.resolve(via)
      },
      (error: WaypostError) => {
        const { code, cause } = error
        if (pending !== undefined) pending.error = error
        settled(
          cause === 'not-in-room'
            ? 'absent'
            : code === 'declined' || code === 'not-allowed'
              ? 'rejected'
              : 'failed',
        )
        if (!isRoomWide) pending?.reject(error)
      },
    )
  }

  #sendRepair(member: string, message: RepairRequest | Status): Promise<unknown> {
    return this.sendUnordered(member, encodeRepair(this.#connection.name, message), {}, 'service')
  }

  #settle(pending: PendingSend | undefined, outcome: SendOutcome): void {
    switch (outcome) {
      case 'member':
        return // `#sendByLink` resolves the call, because it knows which path was used.
      case 'edge':
      case 'empty':
        return pending?.resolve('relay')
      case 'queue-full':
        return pending?.reject(
          new WaypostError(
            'queue-full',
            `${UNCONFIRMED_MAX} messages to everyone are waiting for the edge`,
          ),
        )
      case 'unreachable':
        return pending?.reject(
          pending.error ??
            new WaypostError(
              'peer-unreachable',
              'we lost the peers in the room before any of them confirmed the message; it may still arrive',
            ),
        )
    }
  }

  // ---- receiving --------------------------------------------------------------------------------

  receive(message: ReceivedMessage): void {
    const { endpoint, position, size, handling } = message
    if (position === undefined) return this.#listener.deliver(message)
    const frameBytes = handling === UNACKNOWLEDGED ? size : undefined
    this.#inbox.dispatch({
      kind: 'message',
      member: endpoint.connectionId,
      position,
      message,
      frameBytes,
    })
  }

  receiveRepair(from: Endpoint, value: unknown): void {
    const member = from.connectionId
    if (isRepairRequest(value))
      return this.#outbox.dispatch({ kind: 'requested', member, next: value[1] })
    if (!isStatus(value)) return this.#client.dropped('malformed')
    const [kind, alias, streams] = value
    const decoded = streams.map(
      ([first, through, repairs], stream): StreamStatus<ReceivedMessage | undefined> => [
        first,
        through,
        repairs.map(([number, bytes]) => {
          const message = this.#decode(from, bytes)
          return [number, message && { ...message, position: [stream, number, []] }]
        }),
      ],
    )
    const dispatch = () =>
      this.#inbox.dispatch({ kind: 'status', member, status: [kind, alias, decoded] })
    if (kind === 'status' || this.#broadcasts === undefined) return dispatch()
    // Once the response to a repair request is processed, all messages that are still missing count
    // as lost. The response must therefore wait for frames that are still being decrypted.
    void this.#broadcasts.then((broadcasts) => broadcasts?.drain()).then(dispatch)
  }

  receiveFrame(member: Endpoint, payload: Uint8Array): void {
    if (this.#isReceiving)
      void this.openBroadcasts().then((broadcasts) => broadcasts?.receive(member, payload))
  }

  #decode(endpoint: Endpoint, bytes: Uint8Array): ReceivedMessage | undefined {
    const message = decodeMessage(
      endpoint,
      bytes,
      this.#client.links.all.get(endpoint.connectionId)?.via ?? 'relay',
      UNACKNOWLEDGED,
    )
    return message?.room === this.#connection.name
      ? message
      : void this.#client.dropped('malformed')
  }

  #performInbox(effect: InboxEffect<ReceivedMessage>): void {
    switch (effect.kind) {
      case 'deliver':
        return this.#listener.deliver(effect.message)
      case 'discard':
        return effect.message.handling.refuse('unwanted')
      case 'missed':
        return this.#listener.missed(effect.member)
      case 'request':
        // A failure can be ignored, because the inbox repeats the request until it gets an answer.
        return void this.#sendRepair(effect.member, effect.request).catch(() => {})
    }
  }

  // ---- broadcast encryption ---------------------------------------------------------------------

  /** Resolves to undefined if the room has ended before the code has loaded. */
  openBroadcasts(): Promise<Broadcasts | undefined> {
    if (this.#broadcasts !== undefined) return this.#broadcasts
    // Later changes are applied when the code has loaded.
    const members = [...this.#members.values()]
    this.#broadcasts = loadPersistently(
      () => import('./broadcasts.ts'),
      () => this.#hasEnded,
    ).then((code) =>
      code?.Broadcasts.open(this.#client, members, {
        connection: this.#connection,
        delivery: this,
        receive: (from, bytes) => {
          const message = this.#decode(from, bytes)
          if (message !== undefined) this.#listener.receive({ ...message, via: 'relay' })
        },
        lost: (member) =>
          this.#members.has(member) && this.#inbox.dispatch({ kind: 'frameLost', member }),
      }),
    )
    return this.#broadcasts
  }

  // ---- closing ----------------------------------------------------------------------------------

  /** Resolves when every pending send has either been delivered or failed. */
  async flush(): Promise<void> {
    // Loop, because encrypting a frame can queue further key messages.
    while (this.#unfinished.size > 0 && !this.#hasEnded) await Promise.allSettled(this.#unfinished)
  }

  stopReceiving(): void {
    this.#isReceiving = false
    this.#inbox.dispatch({ kind: 'close' })
    this.#inbox.stop()
    this.#client.formerRooms.store(this.#connection.name, this.#numbers())
  }

  /** Called when the room's socket has closed permanently. */
  end(error: WaypostError): void {
    this.#hasEnded = true
    this.#outbox.stop()
    void this.#broadcasts?.then((broadcasts) => broadcasts?.close())
    for (const { reject } of this.#pending.values()) reject(error)
    this.#pending.clear()
  }
}
