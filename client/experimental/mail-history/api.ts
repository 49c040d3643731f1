// The public types of `waypost/experimental/mail-history`.

import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { CallOptions, Handle, On, Schema } from '../../host/index.ts'

/** The options of `openMailHistory()`. */
export interface MailHistoryOptions<Content, Validator = unknown> extends CallOptions {
  /**
   * The channel's schema. Stored messages that do not match it are listed only in `invalid`, and
   * `send()` rejects with a `TypeError` for such content. Its `cause` has all of the schema's
   * issues.
   */
  readonly schema?: Schema<Content> & Validator
}

/** The type that a schema takes, or `Otherwise` if it declares none. */
export type SchemaInput<Validator, Otherwise> = Validator extends {
  readonly '~standard': { readonly types?: { readonly input: infer Input } | undefined }
}
  ? unknown extends Input
    ? Otherwise
    : Input
  : Otherwise

/** A message that the user has sent or received. */
export interface HistoryMessage<Content = unknown> {
  /** Unique within the history, and suitable as a React key. */
  readonly id: string
  /** The other user in the conversation. It is undefined for a guest. */
  readonly userId: string | undefined
  /** True if this user has sent the message, from any device. */
  readonly isOwn: boolean
  /** Any value that a channel can carry, including a `Date`, a `Map` or bytes. */
  readonly content: Content
  /** By the sender's clock, which may be wrong. */
  readonly sentAt: Date
  /**
   * A received message is `unread` or `read`. One of your own is `pending` while only the device
   * that wrote it has it, `sent` once it is safe in the recipient's mailbox at the edge, and
   * `delivered` once a device of the recipient has it.
   */
  readonly state: 'unread' | 'read' | 'pending' | 'sent' | 'delivered' | 'failed' | 'expired'
  /** Why it has `failed`, if that is known. */
  readonly error: Pick<WaypostError, 'code' | 'message'> | undefined
}

/** The events of a `MailHistory`. */
export interface MailHistoryEvents {
  /** `messages`, `invalid`, `state` or `error` has changed. */
  change(): void
}

/**
 * A mail channel whose messages are kept, and are the same on all of the user's devices. `send()`
 * takes `Input`, which differs from `Content` if the schema transforms it or has defaults.
 */
export interface MailHistory<Content = unknown, Input = Content>
  extends Pick<Handle, 'state' | 'error'> {
  /** The messages of all conversations, oldest first. Each change produces a new array. */
  readonly messages: readonly HistoryMessage<Content>[]
  /**
   * The stored messages that do not match the schema, for example because they are older than it.
   * They stay until you `delete()` them.
   */
  readonly invalid: readonly HistoryMessage[]
  /** The number of unread messages from each user who has any. */
  readonly unread: ReadonlyMap<string | undefined, number>
  /**
   * Returns the messages that were exchanged with one user, oldest first.
   *
   * @example
   * const history = await openMailHistory(waypost, 'dm')
   * console.log(history.conversation('bob').at(-1))
   */
  conversation(userId: string | undefined): HistoryMessage<Content>[]
  /**
   * Sends a message on the channel, and lists it. Unlike `channel.send()`, it does not reject with
   * `timeout` while the message waits in the outbox. Its `state` tells what happens.
   *
   * With a list in `to`, each recipient's conversation gets its own message. The list may include
   * this user, who is skipped. If some recipients fail, the error's `failures` lists them, and the
   * others still get the message.
   *
   * @throws {WaypostError} the errors of `channel.send()`. The message is then listed as `failed`.
   * A message to nobody but this user rejects with `not-allowed`, and is not listed.
   * @example
   * const history = await openMailHistory<string>(waypost, 'dm')
   * await history.send('Lunch?', { to: { userId: 'bob' } })
   * await history.send('Lunch!', { to: [{ userId: 'bob' }, { userId: 'cy' }] })
   */
  send(
    content: Input,
    options: {
      readonly to: { readonly userId: string } | readonly { readonly userId: string }[]
      readonly ttlMs?: number
    },
  ): Promise<void>
  /**
   * Marks the messages from a user as read, on all devices. Their sender is not told. On a closed
   * history the messages stay unread. In React, `useConversation` calls this for you.
   *
   * @example
   * const history = await openMailHistory(waypost, 'dm')
   * history.markRead('bob')
   */
  markRead(userId: string | undefined): void
  /**
   * Deletes a message on all of this user's devices. The other user keeps it.
   *
   * On the device that wrote it, this also cancels a `pending` message. That may come too late: a
   * message stays `pending` until the edge has confirmed it, so it can have left already.
   *
   * @example
   * const history = await openMailHistory(waypost, 'dm')
   * for (const { id } of history.messages.slice(0, -1_000)) history.delete(id)
   */
  delete(id: string): void
  /**
   * Stops receiving. New mail waits until the history is opened again.
   *
   * @example
   * const history = await openMailHistory(waypost, 'dm')
   * await history.close()
   */
  close(): Promise<void>
  /**
   * Adds a listener, and returns a function that removes it.
   *
   * @example
   * const history = await openMailHistory(waypost, 'dm')
   * history.on('change', () => console.log(history.messages.at(-1)))
   */
  readonly on: On<MailHistoryEvents>
}
