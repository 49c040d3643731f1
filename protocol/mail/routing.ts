// Decides the route and the outcome of each call of `send()` in one tab. Its host is
// client/mail/send-calls.ts.
//
// A message normally goes to the outbox, which runs in the *leader*, the one tab of this device
// that stores mail. It takes a link directly if it is meant for a single tab, if the peer has no
// mailbox, or if it cannot be mailed.
//
// A call's timeout limits only how long the caller waits. The message stays on its way, and a later
// failure is reported as a receipt. So each failure reaches the application in exactly one form.

import { WaypostError } from '../core/base/errors.ts'
import type { Machine } from '../core/base/machine-interface.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import type { Path } from './envelope-content.ts'
import { MAIL_MESSAGE_BYTES_MAX } from './limits.ts'
import type { Failure, ReceiptState } from './outbox/types.ts'

/** What routing needs to know about a message. */
export interface MessageSummary {
  readonly id: string
  /** Undefined until the user has been looked up. */
  readonly to: PeerId | undefined
  readonly userId: string | undefined
  readonly channel: string
  readonly bytes: number
}

/** Tells the application what has become of a message. */
export interface ChannelReceipt {
  readonly id: string
  readonly to: PeerId | undefined
  readonly userId: string | undefined
  readonly channel: string
  readonly state: ReceiptState
  /** Identifies the receipt in the leader's storage. Absent if it was never stored. */
  readonly order?: number
}

/** What the tab knows about peers at this moment. An *endpoint* is one tab of a peer. */
export interface PeerView<Endpoint> {
  /** Returns the recipient's endpoint, if this tab has a link to one. */
  findEndpoint(message: MessageSummary): Endpoint | undefined
  /** True if the endpoint has no persistent identity, and so no mailbox. */
  isEphemeral(endpoint: Endpoint): boolean
  /** True if the edge has said that the peer has never had a device. */
  lacksMailbox(peer: PeerId): boolean
}

type Route = 'undecided' | 'outbox' | 'link'

export type RoutingInput<Endpoint> =
  /** The application has called `send()`, and waits until the deadline. */
  | { readonly kind: 'begin'; readonly message: MessageSummary; readonly deadlineMs: number }
  /** It is this message's turn. `namedTab` is set if it is for one tab, which is connected. */
  | { readonly kind: 'route'; readonly id: string; readonly namedTab: Endpoint | undefined }
  /** Mails a copy to our own devices. Nobody waits for it. */
  | { readonly kind: 'mailCopy'; readonly message: MessageSummary }
  /** The leader has found the user whom this tab could not look up. */
  | { readonly kind: 'recipientFound'; readonly id: string; readonly to: PeerId }
  /** The message has reached a device or its mailbox. */
  | { readonly kind: 'sent'; readonly id: string; readonly via: Path }
  /** The outbox has not taken the message. */
  | { readonly kind: 'outboxRejected'; readonly id: string; readonly failure: Failure }
  /** The outbox reports what has become of a message, which may be from an earlier run. */
  | {
      readonly kind: 'receipt'
      readonly receipt: ChannelReceipt
      readonly failure?: Failure | undefined
    }
  /** The link could not deliver the message, or the application has aborted the call. */
  | { readonly kind: 'linkFailed' | 'aborted'; readonly id: string; readonly error: WaypostError }
  /** A connected peer has turned out to have no persistent identity. */
  | { readonly kind: 'peerIsEphemeral'; readonly peer: PeerId }
  /** No tab can open the outbox. This holds until the next `leaderChanged`. */
  | { readonly kind: 'storageFailed'; readonly failure: Failure }
  | { readonly kind: 'leaderChanged' | 'close' | 'wake' }

export type RoutingEffect<Endpoint> =
  /** Give the message to the leader, or take it back. */
  | { readonly kind: 'mail' | 'cancelMail'; readonly id: string }
  /** Answer with `sent` or `linkFailed`. */
  | { readonly kind: 'sendByLink'; readonly id: string; readonly endpoint: Endpoint }
  /** Reject `send()`, but keep the message. */
  | { readonly kind: 'timeOut'; readonly id: string }
  /** Settle `send()`, if it is still waiting, and forget the message. */
  | { readonly kind: 'succeed'; readonly id: string; readonly via: Path }
  | { readonly kind: 'fail'; readonly id: string; readonly error: WaypostError }
  /** Emit the receipt, or let the leader delete it without emitting it. */
  | { readonly kind: 'reportReceipt' | 'dismissReceipt'; readonly receipt: ChannelReceipt }

interface Call {
  message: MessageSummary
  route: Route
}

export class RoutingMachine<Endpoint>
  implements Machine<RoutingInput<Endpoint>, RoutingEffect<Endpoint>>
{
  readonly #peers: PeerView<Endpoint>
  /** Routing moves a call to the end, so the routed calls are in the order of sending. */
  readonly #calls = new Map<string, Call>()
  /** The deadline of each call for which `send()` is still waiting. */
  readonly #deadlines = new Map<string, number>()
  /** No deadline is earlier than this. It is not updated when a call ends, which would be slow. */
  #nextCheckMs = Infinity
  #storageFailure: Failure | undefined
  #effects: RoutingEffect<Endpoint>[] = []

  constructor(peers: PeerView<Endpoint>) {
    this.#peers = peers
  }

  get wakeAtMs(): number | undefined {
    return this.#deadlines.size > 0 ? this.#nextCheckMs : undefined
  }

  /** Counts the unsent messages, here and in the outbox, for which no `send()` is waiting. */
  countUnawaited(outboxIds: readonly string[]): number {
    const ids = new Set([...outboxIds, ...this.#calls.keys()])
    return [...ids].filter((id) => !this.#isAwaited(id)).length
  }

  receive(input: RoutingInput<Endpoint>, nowMs: number): readonly RoutingEffect<Endpoint>[] {
    this.#effects = []
    this.#handle(input, nowMs)
    return this.#effects
  }

  #handle(input: RoutingInput<Endpoint>, nowMs: number): void {
    switch (input.kind) {
      case 'begin':
        return this.#begin(input.message, input.deadlineMs)
      case 'route':
        return this.#route(input.id, input.namedTab)
      case 'mailCopy':
        return this.#mail(this.#add(input.message))
      case 'recipientFound':
        return this.#setRecipient(input.id, input.to)
      case 'sent':
        return this.#succeed(input.id, input.via)
      case 'outboxRejected':
        return this.#failIfInOutbox(input.id, input.failure)
      case 'receipt':
        return this.#handleReceipt(input.receipt, input.failure)
      case 'linkFailed':
        return this.#fail(input.id, input.error)
      case 'aborted':
        this.#effects.push({ kind: 'cancelMail', id: input.id })
        return this.#fail(input.id, input.error)
      case 'peerIsEphemeral':
        return this.#divertToLink(input.peer)
      case 'storageFailed':
        return this.#handleStorageFailure(input.failure)
      case 'leaderChanged':
        return this.#mailAgain()
      case 'close':
        return this.#close()
      case 'wake':
        return this.#timeOut(nowMs)
    }
  }

  // ---- choosing a route -------------------------------------------------------------------------

  #begin(message: MessageSummary, deadlineMs: number): void {
    this.#add(message)
    this.#nextCheckMs = Math.min(this.wakeAtMs ?? Infinity, deadlineMs)
    this.#deadlines.set(message.id, deadlineMs)
  }

  #add(message: MessageSummary): Call {
    const call: Call = { message, route: 'undecided' }
    this.#calls.set(message.id, call)
    return call
  }

  #route(id: string, namedTab: Endpoint | undefined): void {
    const call = this.#calls.get(id)
    if (call === undefined) {
      return
    }

    // Calls begin as their lookups finish, in any order. We move this one to the end, so that a new
    // leader gets the messages in the order in which the first one did.
    this.#calls.delete(id)
    this.#calls.set(id, call)

    if (namedTab !== undefined) {
      return this.#sendByLink(call, namedTab)
    }

    const endpoint = this.#peers.findEndpoint(call.message)
    const canBeMailed = fitsMailbox(call.message) && this.#storageFailure === undefined
    if (endpoint !== undefined && (!canBeMailed || this.#peers.isEphemeral(endpoint))) {
      this.#sendByLink(call, endpoint)
    } else {
      this.#mail(call)
    }
  }

  #mail(call: Call): void {
    const { message } = call
    call.route = 'outbox'

    if (!fitsMailbox(message)) {
      const problem = `a mailed message can have at most ${MAIL_MESSAGE_BYTES_MAX} bytes; use a stream for larger data`
      this.#fail(message.id, new WaypostError('too-large', problem))
    } else if (this.#storageFailure !== undefined) {
      this.#fail(message.id, toError(this.#storageFailure, message))
    } else {
      this.#effects.push({ kind: 'mail', id: message.id })
    }
  }

  #sendByLink(call: Call, endpoint: Endpoint): void {
    call.route = 'link'
    this.#effects.push({ kind: 'sendByLink', id: call.message.id, endpoint })
  }

  /** Takes the messages to a peer back from the outbox, if we have a link to that peer. */
  #divertToLink(peer: PeerId): void {
    for (const call of this.#calls.values()) {
      if (call.route !== 'outbox' || call.message.to !== peer) {
        continue
      }

      const endpoint = this.#peers.findEndpoint(call.message)
      if (endpoint !== undefined) {
        this.#effects.push({ kind: 'cancelMail', id: call.message.id })
        this.#sendByLink(call, endpoint)
      }
    }
  }

  // ---- reports from the leader ------------------------------------------------------------------

  #setRecipient(id: string, to: PeerId): void {
    const call = this.#calls.get(id)
    if (call !== undefined && call.message.to === undefined) {
      call.message = { ...call.message, to }
    }
  }

  /** The outbox's failure does not matter if the message has meanwhile taken a link. */
  #failIfInOutbox(id: string, failure: Failure): void {
    const call = this.#calls.get(id)
    if (call?.route === 'outbox') {
      this.#fail(id, toError(failure, call.message))
    }
  }

  #handleReceipt(receipt: ChannelReceipt, failure: Failure | undefined): void {
    const call = this.#calls.get(receipt.id)
    if (call !== undefined && failure !== undefined) {
      return this.#handleOutboxFailure(call, receipt, failure)
    }

    // A suspended tab may have missed the leader's `sent`. The receipt then ends the call, or we
    // would hand the delivered message to the next leader again.
    if (receipt.state === 'delivered') {
      this.#succeed(receipt.id, 'mailbox')
    }

    this.#effects.push({ kind: 'reportReceipt', receipt })
  }

  #handleOutboxFailure(call: Call, receipt: ChannelReceipt, failure: Failure): void {
    const { id, to } = receipt

    // A peer without a mailbox may be connected to this tab, and only have been slow to say so.
    if (failure.code === 'peer-unreachable' && to !== undefined && this.#peers.lacksMailbox(to)) {
      this.#divertToLink(to)
    }

    // No `receipt` event is due if the message now takes a link, or if `send()` can still reject.
    if (call.route === 'link' || this.#isAwaited(id)) {
      this.#effects.push({ kind: 'dismissReceipt', receipt })
      this.#failIfInOutbox(id, failure)
    } else {
      this.#endWithError(id, toError(failure, call.message))
      this.#effects.push({ kind: 'reportReceipt', receipt })
    }
  }

  /** Gives a new leader the pending messages, which its predecessor may not have stored. */
  #mailAgain(): void {
    this.#storageFailure = undefined

    for (const call of this.#calls.values()) {
      if (call.route === 'outbox') {
        this.#mail(call)
      }
    }
  }

  /**
   * Fails only the calls that are still awaited. A message whose `send()` has timed out may have
   * been stored by an earlier leader, so only the next leader can report its outcome.
   */
  #handleStorageFailure(failure: Failure): void {
    this.#storageFailure = failure

    for (const id of this.#calls.keys()) {
      if (this.#isAwaited(id)) {
        this.#failIfInOutbox(id, failure)
      }
    }
  }

  // ---- ending calls -----------------------------------------------------------------------------

  #isAwaited(id: string): boolean {
    return this.#deadlines.has(id)
  }

  #timeOut(nowMs: number): void {
    this.#nextCheckMs = Infinity

    for (const [id, deadlineMs] of this.#deadlines) {
      if (deadlineMs <= nowMs) {
        this.#deadlines.delete(id)
        this.#effects.push({ kind: 'timeOut', id })
      } else {
        this.#nextCheckMs = Math.min(this.#nextCheckMs, deadlineMs)
      }
    }
  }

  #close(): void {
    const problem =
      'closed before the message was delivered; it may still be sent when this identity is used again'

    for (const [id, call] of this.#calls) {
      // The outbox keeps the message for the next time that this identity is used.
      if (call.route === 'undecided') {
        this.#mail(call)
      }

      this.#endWithError(id, new WaypostError('closed', problem))
    }
  }

  #succeed(id: string, via: Path): void {
    this.#deadlines.delete(id)
    if (this.#calls.delete(id)) {
      this.#effects.push({ kind: 'succeed', id, via })
    }
  }

  /** Ends the call. If `send()` has already timed out, a receipt reports the failure. */
  #fail(id: string, error: WaypostError): void {
    const call = this.#calls.get(id)
    const wasAwaited = this.#isAwaited(id)
    this.#endWithError(id, error)

    if (call !== undefined && !wasAwaited) {
      const { to, userId, channel } = call.message
      const receipt = { id, to, userId, channel, state: 'failed' } as const
      this.#effects.push({ kind: 'reportReceipt', receipt })
    }
  }

  #endWithError(id: string, error: WaypostError): void {
    this.#deadlines.delete(id)
    if (this.#calls.delete(id)) {
      this.#effects.push({ kind: 'fail', id, error })
    }
  }
}

function fitsMailbox({ bytes }: MessageSummary): boolean {
  return bytes <= MAIL_MESSAGE_BYTES_MAX
}

/**
 * Turns the outbox's failure into an error. Its text names the recipient by peer id, which we
 * replace with the user id if that is what the application passed.
 */
function toError(
  { code, reason, message, hint }: Failure,
  { to, userId }: MessageSummary,
): WaypostError {
  const wasSentToUser = userId !== undefined && to !== undefined
  const problem = wasSentToUser ? message.replace(to, () => `'${userId}'`) : message

  return new WaypostError(code, problem, hint === undefined ? { reason } : { reason, hint })
}
