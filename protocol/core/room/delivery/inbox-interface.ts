// The inputs and effects of a room's inbox (inbox.ts), which puts received messages in order.
//
// A reliable message for the whole room arrives as a *copy* over its sender's link, as a *frame* in
// the room's log, or both. Each priority of each sender is a *sequence* with its own order.
// `Message` is the caller's type for the content, which the inbox never looks into.

import type { Position, Recipient } from './messages.ts'

interface FramePosition {
  readonly sender: string
  /** Which of the sender's sequences, as an index into `PRIORITIES`. */
  readonly priorityIndex: number
  /** Counts the room-wide messages of that sequence, whichever way they travel. */
  readonly number: number
}

export interface ReceivedFrame<Message> extends FramePosition {
  readonly kind: 'frame'
  /** The number of the sequence's previous frame. The messages in between went only over links. */
  readonly previous: number
  /**
   * The members that were sent a copy over their links, and must use that instead of this frame.
   */
  readonly copiedTo: readonly Recipient[]
  /** True if the sender reports that those copies may never arrive. */
  readonly isLost: boolean
  /** Undefined if the content is only in the copies. */
  readonly message: Message | undefined
  /**
   * The frame's size, which counts against the inbox's memory limit. What comes over a link needs
   * none, because the link's own window limits it.
   */
  readonly bytes: number
}

/** A copy, or a message to us alone. */
export interface ReceivedFromLink<Message> {
  readonly kind: 'linkMessage'
  readonly sender: string
  /** The message's sequence, and its place in that sequence. */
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

/** A message that the edge has forwarded without logging it. It belongs to no sequence. */
export interface UnreliableMessage<Message> {
  readonly kind: 'unreliable'
  readonly sender: string
  /** Counts the sender's unreliable messages, so that we can drop repeats and late ones. */
  readonly counter: number
  readonly message: Message
}

export type InboxInput<Message> =
  | ReceivedFromLink<Message>
  | ReceivedFrame<Message>
  | UnreadableFrame
  | UnreliableMessage<Message>
  /** Whether our socket is in the room. */
  | { readonly kind: 'online'; readonly isOnline: boolean }
  /** We could not read a part of the log. The caller tells the application itself. */
  | { readonly kind: 'logGap' }
  /**
   * The sender has left, or we have blocked it, so we stop waiting for its missing messages. If it
   * `isBlocked` and we unblock it later, what it sent in between is not reported as missed.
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
