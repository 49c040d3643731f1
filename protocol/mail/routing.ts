// Decides the route and the outcome of each call of `send()` in one tab. Its host is
// client/mail/sending/send-calls.ts.
//
// A message goes to the outbox, and from there to the recipient's mailboxes, even if the recipient
// is online. It takes a link only if it cannot be mailed: it is meant for a single tab or is too
// large, the recipient does not run mail or has never had a mailbox, or our storage has failed.
// Mail that can wait for a user's next login also waits for a page that runs mail.
//
// A call's timeout limits only how long the caller waits. The message stays on its way, and a later
// failure is reported as a receipt. So each failure reaches the application in exactly one form.

import { WaypostError } from '../core/base/errors.ts'
import type { Machine } from '../core/base/machine-interface.ts'
import type { PeerId } from '../core/identity/peer-id.ts'
import { MAIL_MESSAGE_BYTES_MAX } from './limits.ts'
import type { Failure, ReceiptState } from './outbox/types.ts'

/** A message takes a link, which is direct or relayed by the edge, or it goes to a mailbox. */
type Path = 'direct' | 'relay' | 'mailbox'

/** What routing needs to know about a message. */
export interface MessageSummary {
  readonly id: string
  /** Undefined until the user has been looked up. */
  readonly to: PeerId | undefined
  readonly userId: string | undefined
  readonly channel: string
  readonly bytes: number
  readonly keepForNextLogin?: boolean
}

/** Tells the application what has become of a message. */
export interface ChannelReceipt {
  readonly id: string
  readonly to: PeerId | undefined
  readonly userId: string | undefined
  readonly channel: string
  readonly state: ReceiptState
  /** Why the message has `failed`. This is not stored. */
  readonly error?: Pick<Failure, 'code' | 'message'> | undefined
  /** The serial number under which the leader has stored the receipt. Absent if it has not. */
  readonly order?: number
}

/** What the tab knows about peers at this moment. */
export interface PeerView<Endpoint> {
  /** Returns the recipient's endpoint, if this tab has a link to one. */
  findEndpoint(message: MessageSummary): Endpoint | undefined
  /** True if the endpoint does not run mail, as is the case without a persistent identity. */
  lacksMail(endpoint: Endpoint): boolean
  /** True if the edge has said that the peer has never had a device with mail. */
  lacksMailbox(peer: PeerId): boolean
}

export type RoutingInput<Endpoint> =
  /** The application has called `send()`, and waits until the deadline. */
  | { readonly kind: 'begin'; readonly message: MessageSummary; readonly deadlineMs: number }
  /**
   * The messages that were sent before this one have been routed, so it can follow. `targetTab` is
   * set if the application has addressed one particular tab, which is connected.
   */
  | { readonly kind: 'route'; readonly id: string; readonly targetTab: Endpoint | undefined }
  /** Mails a copy to our own devices. Nobody waits for it. */
  | { readonly kind: 'mailCopy'; readonly message: MessageSummary }
  /** The leader has found the user whom this tab could not look up. */
  | { readonly kind: 'recipientFound'; readonly id: string; readonly to: PeerId }
  /** The message has reached a device or its mailbox. `via` tells the application which way. */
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
  /** A connected peer has turned out not to run mail. */
  | { readonly kind: 'peerLacksMail'; readonly peer: PeerId }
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

/** A message that has not reached a device or a mailbox yet. It can outlast its `send()`. */
interface Pending {
  message: MessageSummary
  route: 'undecided' | 'outbox' | 'link'
}

export class RoutingMachine<Endpoint>
  implements Machine<RoutingInput<Endpoint>, RoutingEffect<Endpoint>>
{
  readonly #peers: PeerView<Endpoint>
  /** Keyed by id. The messages that have a route are in the order in which they got it. */
  readonly #pending = new Map<string, Pending>()
  /** The deadlines of the messages for which `send()` is still waiting. */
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
    const ids = new Set([...outboxIds, ...this.#pending.keys()])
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
        return this.#route(input.id, input.targetTab)
      case 'mailCopy':
        return this.#mailOrFail(this.#add(input.message))
      case 'recipientFound':
        return this.#setRecipient(input.id, input.to)
      case 'sent':
        return this.#succeed(input.id, input.via)
      case 'outboxRejected':
        return this.#failIfRoutedToOutbox(input.id, input.failure)
      case 'receipt':
        return this.#handleReceipt(input.receipt, input.failure)
      case 'linkFailed':
        return this.#failAndReport(input.id, input.error)
      case 'aborted':
        this.#effects.push({ kind: 'cancelMail', id: input.id })
        return this.#failAndReport(input.id, input.error)
      case 'peerLacksMail':
        return this.#divertToLink(input.peer, (message, tab) => !this.#canMailTo(message, tab))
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

    const isOnlyDeadline = this.#deadlines.size === 0
    this.#nextCheckMs = isOnlyDeadline ? deadlineMs : Math.min(this.#nextCheckMs, deadlineMs)
    this.#deadlines.set(message.id, deadlineMs)
  }

  #add(message: MessageSummary): Pending {
    const pending: Pending = { message, route: 'undecided' }
    this.#pending.set(message.id, pending)
    return pending
  }

  #route(id: string, targetTab: Endpoint | undefined): void {
    const pending = this.#pending.get(id)
    if (pending === undefined) {
      return
    }

    // A new leader gets the messages in the order of this map, which must be the order of sending.
    // They were added as their recipients were found, so we move each to the end as it is routed.
    this.#pending.delete(id)
    this.#pending.set(id, pending)

    if (targetTab !== undefined) {
      return this.#sendByLink(pending, targetTab)
    }

    const endpoint = this.#peers.findEndpoint(pending.message)
    if (endpoint !== undefined && !this.#canMail(pending.message, endpoint)) {
      this.#sendByLink(pending, endpoint)
    } else {
      this.#mailOrFail(pending)
    }
  }

  #canMail(message: MessageSummary, endpoint: Endpoint): boolean {
    const hasStorage = this.#storageFailure === undefined
    return fitsMailbox(message) && hasStorage && this.#canMailTo(message, endpoint)
  }

  /** A user's page without mail would acknowledge a message that their inbox then never shows. */
  #canMailTo({ userId, keepForNextLogin }: MessageSummary, endpoint: Endpoint): boolean {
    const canWaitForUser = userId !== undefined && keepForNextLogin
    return canWaitForUser || !this.#peers.lacksMail(endpoint)
  }

  #mailOrFail(pending: Pending): void {
    const { message } = pending

    if (!fitsMailbox(message)) {
      const problem = `a mailed message can have at most ${MAIL_MESSAGE_BYTES_MAX} bytes; use a stream for larger data`
      this.#failAndReport(message.id, new WaypostError('too-large', problem))
    } else if (this.#storageFailure !== undefined) {
      this.#failAndReport(message.id, toError(this.#storageFailure, message))
    } else {
      pending.route = 'outbox'
      this.#effects.push({ kind: 'mail', id: message.id })
    }
  }

  #sendByLink(pending: Pending, endpoint: Endpoint): void {
    pending.route = 'link'
    this.#effects.push({ kind: 'sendByLink', id: pending.message.id, endpoint })
  }

  /** Takes the messages to a peer back from the outbox, if they should take our link to it. */
  #divertToLink(
    peer: PeerId,
    takesLink: (message: MessageSummary, endpoint: Endpoint) => boolean,
  ): void {
    for (const pending of this.#pending.values()) {
      if (pending.route !== 'outbox' || pending.message.to !== peer) {
        continue
      }

      const endpoint = this.#peers.findEndpoint(pending.message)
      if (endpoint !== undefined && takesLink(pending.message, endpoint)) {
        this.#effects.push({ kind: 'cancelMail', id: pending.message.id })
        this.#sendByLink(pending, endpoint)
      }
    }
  }

  // ---- reports from the leader ------------------------------------------------------------------

  #setRecipient(id: string, to: PeerId): void {
    const pending = this.#pending.get(id)
    if (pending !== undefined && pending.message.to === undefined) {
      pending.message = { ...pending.message, to }
    }
  }

  #failIfRoutedToOutbox(id: string, failure: Failure): void {
    // The outbox's failure does not matter if the message has meanwhile taken a link.
    const pending = this.#pending.get(id)
    if (pending?.route === 'outbox') {
      this.#failAndReport(id, toError(failure, pending.message))
    }
  }

  #handleReceipt(receipt: ChannelReceipt, failure: Failure | undefined): void {
    const pending = this.#pending.get(receipt.id)
    if (pending !== undefined && failure !== undefined) {
      return this.#handleFailureReceipt(pending, receipt, failure)
    }

    // A suspended tab may have missed the leader's `sent`. The receipt then ends the call, or we
    // would hand the delivered message to the next leader again.
    if (receipt.state === 'delivered') {
      this.#succeed(receipt.id, 'mailbox')
    }

    this.#effects.push({ kind: 'reportReceipt', receipt })
  }

  #handleFailureReceipt(pending: Pending, receipt: ChannelReceipt, failure: Failure): void {
    const { id, to } = receipt

    // The outbox has given up on a peer without a mailbox, but this tab may have a link to it.
    if (failure.code === 'peer-unreachable' && to !== undefined && this.#peers.lacksMailbox(to)) {
      this.#divertToLink(to, () => true)
    }

    // The message takes a link, perhaps since just now, so it has not failed after all.
    if (pending.route === 'link') {
      this.#effects.push({ kind: 'dismissReceipt', receipt })
      return
    }

    // `send()` can still reject, so the application needs no receipt.
    if (this.#isAwaited(id)) {
      this.#effects.push({ kind: 'dismissReceipt', receipt })
      this.#failIfRoutedToOutbox(id, failure)
      return
    }

    // `send()` has timed out, so the outbox's receipt is what reports the failure.
    this.#fail(id, toError(failure, pending.message))
    this.#effects.push({ kind: 'reportReceipt', receipt })
  }

  /** Gives a new leader the pending messages, which its predecessor may not have stored. */
  #mailAgain(): void {
    this.#storageFailure = undefined

    for (const pending of this.#pending.values()) {
      if (pending.route === 'outbox') {
        this.#mailOrFail(pending)
      }
    }
  }

  /**
   * Fails only the calls that are still awaited. A message whose `send()` has timed out may have
   * been stored by an earlier leader, so only the next leader can report its outcome.
   */
  #handleStorageFailure(failure: Failure): void {
    this.#storageFailure = failure

    for (const id of this.#pending.keys()) {
      if (this.#isAwaited(id)) {
        this.#failIfRoutedToOutbox(id, failure)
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

    for (const [id, pending] of this.#pending) {
      // A message that has no route yet goes to the outbox, which sends it the next time that this
      // identity is used.
      if (pending.route === 'undecided') {
        this.#mailOrFail(pending)
      }

      this.#fail(id, new WaypostError('closed', problem))
    }
  }

  #succeed(id: string, via: Path): void {
    this.#deadlines.delete(id)
    if (this.#pending.delete(id)) {
      this.#effects.push({ kind: 'succeed', id, via })
    }
  }

  /** Like `#fail`, but reports the failure in a receipt if no `send()` is waiting. */
  #failAndReport(id: string, error: WaypostError): void {
    const pending = this.#pending.get(id)
    const wasAwaited = this.#isAwaited(id)
    this.#fail(id, error)

    if (pending !== undefined && !wasAwaited) {
      const { to, userId, channel } = pending.message
      const summary = { code: error.code, message: error.message }
      const receipt = { id, to, userId, channel, state: 'failed', error: summary } as const
      this.#effects.push({ kind: 'reportReceipt', receipt })
    }
  }

  /** Forgets a pending message, and rejects its `send()` if that is still waiting. */
  #fail(id: string, error: WaypostError): void {
    this.#deadlines.delete(id)
    if (this.#pending.delete(id)) {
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
