// The interface between the core and the feature that delivers messages to offline peers. Mail implements it.

import type { Priority } from '../../../protocol/core/base/priority-queue.ts'
import type { MailReceipt, Receipt, Via } from '../api.ts'
import type { PeerId } from '../base/types.ts'

export interface OutgoingMessage {
  readonly to: PeerId
  /** The message has one id on every way that it takes, so the peer receives it once. */
  readonly id: Uint8Array
  readonly data: Uint8Array
  readonly priority: Priority
  /** Undefined: as long as the feature keeps messages by default. */
  readonly ttlMs: number | undefined
  readonly signal: AbortSignal | undefined
  /** Undefined if no link leads to the peer. */
  readonly link: MessageLink | undefined
}

/** Leads to the peer's newest tab, which can change while the message waits for its turn. */
export interface MessageLink {
  /** Returns the connection id of that tab. */
  tab(): string | undefined
  /** Gives the message to the link, and settles when that has delivered it or given up. */
  send(timeoutMs: number): Promise<Via>
}

export interface ReceivedMessage {
  readonly from: PeerId
  readonly id: string
  readonly data: Uint8Array
  readonly via: Via
}

/** Implemented by the feature. */
export interface AwayHandler {
  /** Number of undelivered messages that this client took over from other tabs or from earlier runs. */
  readonly inherited: number
  /** Called for every message, because any link may fail. Resolves when the peer, or its mailbox, has the message. */
  send(message: OutgoingMessage): Promise<Receipt>
  /**
   * Returns false if the message has been received before. Called for messages that a link brought. A new message whose id begins with
   * an odd byte is passed on to the other tabs of the identity. `handled` settles like the result of `MessageOutlet.deliver`.
   */
  isNew(from: PeerId, id: Uint8Array, data: Uint8Array, via: Via, handled: Promise<boolean>): Promise<boolean>
  /** The peer has left, and its link delivers nothing for now. */
  peerLeft(peer: PeerId): void
}

/** Implemented by the core. */
export interface MessageOutlet {
  /** Gives the application a message. Resolves to true when a listener has handled it, and to false if the client refuses it. */
  deliver(message: ReceivedMessage): Promise<boolean>
  /** Resolves to true if any tab of the identity has blocked the peer. */
  isBlocked(peer: PeerId): Promise<boolean>
  /** Tells the application what became of a message that it sent. */
  report(receipt: MailReceipt): void
}
