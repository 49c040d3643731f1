// The options with which an application sends messages, and what it learns about their delivery.

import type { Priority } from '../../../protocol/core/base/containers/priority-queue.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { CallOptions } from './handles.ts'
import type { Contact, PeerId, Via } from './peers.ts'

/** The options of `send()` and `request()`. */
export interface SendOptions extends CallOptions {
  /** Decides which of the waiting messages is sent first. Default: 'normal'. */
  readonly priority?: Priority
  /**
   * If false, the message is not retransmitted and may be lost. Use this for data that is soon out
   * of date, such as positions.
   */
  readonly reliable?: boolean
}

/**
 * The options of `send()` on a channel from `waypost.channel()`, which can also reach peers that
 * are offline.
 */
export interface MailOptions extends SendOptions {
  /**
   * How long the message may wait for an offline peer, first in your outbox and then in the peer's
   * mailbox. It is independent of `timeoutMs`, which limits only how long `send()` waits. Default:
   * 7 days. Maximum: 30 days.
   *
   * @example
   * await dm.send('Lunch at noon?', { to: bob, ttlMs: 3_600_000 })
   */
  readonly ttlMs?: number
  /**
   * Also delivers the message to your other tabs and devices, so that they can show both sides of a
   * conversation. They get a `message` event in which `to` names the recipient. The copy is sent at
   * once, whether or not the message reaches the recipient. Default: false.
   *
   * @example
   * dm.on('message', (text, { from, to }) => show((to ?? from).userId, text))
   * await dm.send('Hi', { to: { userId: 'bob' }, copyToSelf: true })
   */
  readonly copyToSelf?: boolean
  /**
   * If the user has no device that has opened mail, the message waits at the edge until one does,
   * for at most 7 days, instead of failing with `peer-unreachable`. Such a message is encrypted
   * with the user's long-term key, so it has no forward secrecy, and a dishonest edge can force
   * that for any message with this option. Default: true if your server holds the users' secrets,
   * as it does with `auth` and no `secret`, and otherwise false.
   *
   * @example
   * await dm.send('Hi', { to: { userId: 'bob' }, keepForNextLogin: true })
   */
  readonly keepForNextLogin?: boolean
}

/** What `send()` resolves to: the id of the message, and the path that it took. */
export interface Receipt {
  readonly id: string
  readonly via: Via
}

/** The second argument of a `message` listener, which describes the sender and the delivery. */
export interface MessageInfo<From> {
  /** The sender. On a room's channel this is a `Peer`, which has the sender's presence. */
  readonly from: From
  /** Unique among all messages from this sender. */
  readonly id: string
  readonly via: Via
  /** When `send()` was called, according to the sender's clock, which may be wrong. */
  readonly sentAt: Date
  /**
   * Set only on a copy of your own message from another tab or device (see `copyToSelf`). It names
   * that message's recipient.
   */
  readonly to?: Contact | undefined
  /**
   * Aborted when a request no longer needs an answer: its sender has cancelled it, timed out or
   * left, or you have left the room or closed the client. The listener's result is then dropped.
   * For a message from `send()`, it is never aborted.
   *
   * @example
   * const search = room.channel<string>('search')
   * search.on('message', async (query, { signal }) =>
   *   (await fetch('/search', { method: 'POST', body: query, signal })).json(),
   * )
   */
  readonly signal: AbortSignal
}

/** Reports how far a message that was sent on `waypost.channel()` has got. */
export interface MailReceipt {
  /** The `id` that `send()` returned. */
  readonly id: string
  /** The recipient. It is undefined if the message ended before its user was found. */
  readonly to: PeerId | undefined
  /**
   * The recipient's user, on an edge with logins. It can be missing if the message was sent to a
   * peer id and the edge is unreachable.
   */
  readonly userId?: string | undefined
  /**
   * `delivered` means that the peer's device has the message, and `handled` that a listener has
   * finished with it, whether or not a person has seen it. `failed` means that it could not be
   * sent, or that all of the peer's devices refused it. `expired` means that no device had
   * confirmed it when its `ttlMs` ended, or when the last one signed out.
   */
  readonly state: 'delivered' | 'handled' | 'failed' | 'expired'
  /** Why the message has `failed`. A receipt from an earlier page load lacks it. */
  readonly error?: Pick<WaypostError, 'code' | 'message'>
}
