// The inputs and effects of a room's inbox (inbox.ts), which puts received messages in order.
//
// A message for the whole room arrives as a *copy* over its sender's link, as a *frame* in the
// room's log, or both. A *placeholder* is a frame without content, which tells us to wait for the
// copy. `Message` is the caller's type for the content, which the inbox never looks into.

import type { Position, Recipient } from './messages.ts'

interface FramePosition {
  readonly sender: string
  /** The index of the message's priority. */
  readonly stream: number
  readonly number: number
}

export interface ReceivedFrame<Message> extends FramePosition {
  readonly kind: 'frame'
  /** The number of the sender's previous frame. See also `isLossReport` in messages.ts. */
  readonly previous: number
  /**
   * The members that must wait for their copy over the link. If the message is lost, these are the
   * members that may lack it.
   */
  readonly byLink: readonly Recipient[]
  /** Undefined if the frame is a placeholder. */
  readonly message: Message | undefined
  readonly bytes: number
}

export interface ReceivedByLink<Message> {
  readonly kind: 'linkMessage'
  readonly sender: string
  readonly position: Position
  readonly message: Message
}

/** A frame whose key we do not have. */
export interface UnreadableFrame extends FramePosition {
  readonly kind: 'unreadable'
  /**
   * False if the sender encrypted the frame before it saw us join, so that the frame was not meant
   * for us.
   */
  readonly isForUs: boolean
}

export interface UnreliableFrame<Message> {
  readonly kind: 'unreliable'
  readonly sender: string
  readonly counter: number
  readonly message: Message
}

export type InboxInput<Message> =
  | ReceivedByLink<Message>
  | ReceivedFrame<Message>
  | UnreadableFrame
  | UnreliableFrame<Message>
  /** Whether our socket is in the room. */
  | { readonly kind: 'online'; readonly isOnline: boolean }
  /** We could not read a part of the log. The host reports that loss itself. */
  | { readonly kind: 'logGap' }
  /**
   * Nothing more will arrive from the sender, because it has left or we have blocked it. The
   * messages that we skip while it is blocked are not reported as lost.
   */
  | { readonly kind: 'removed'; readonly sender: string; readonly isBlocked: boolean }
  /** We are leaving the room. The inbox can be reused for the next join. */
  | { readonly kind: 'close' }
  | { readonly kind: 'wake' }

export type InboxEffect<Message> =
  /**
   * What to do with a message. A `repeat` has been delivered or reported as missed before. A
   * message to us alone is `overtaken` if a later message has already been delivered, so that
   * delivering it now would break the order.
   */
  | { readonly kind: 'deliver' | 'repeat' | 'overtaken'; readonly message: Message }
  /** At least one of the sender's messages to us is lost. */
  | { readonly kind: 'missed'; readonly sender: string }
