// The channels of a room and of the client, as an application sees them.

import type { On } from './handles.ts'
import type { MailOptions, MailReceipt, MessageInfo, Receipt, SendOptions } from './messages.ts'
import type { Contact, To } from './peers.ts'
import type {
  ByteStream,
  FileOptions,
  FileResult,
  IncomingFile,
  RoomFileOptions,
  StreamOptions,
} from './transfers.ts'

/**
 * A named channel for messages, requests, streams and files. One from `waypost.channel()` reaches
 * any peer by its id.
 *
 * A message can be a string, a number, a boolean, bytes, a `Date`, a `Map`, a `Set` or a `bigint`,
 * or plain objects and arrays of these.
 */
export interface Channel<Message = unknown, Reply = unknown, From = Contact> {
  /**
   * Sends the message to each recipient in a list, and resolves with their receipts once all of
   * them have it. A recipient that fails does not stop the others.
   *
   * @throws {WaypostError} of the first recipient that has failed, once all outcomes are known. Its
   * `failures` lists everyone who has failed.
   * @example
   * await dm.send('Lunch?', { to: [{ userId: 'bob' }, { userId: 'cy' }] })
   */
  send<Recipient extends To>(
    message: Message,
    options: MailOptions & { readonly to: readonly Recipient[] },
  ): Promise<(Receipt & { readonly to: Recipient })[]>
  /**
   * Resolves when the peer, or its mailbox, has the message. The promise has the message's `id` at
   * once, even offline, so you can show the message as pending and match it with its `receipt`
   * events.
   *
   * @throws {WaypostError} `not-found` if `to` names a user who has never connected, and
   * `edge-unreachable` if the user cannot be looked up. Nothing is sent in these cases. After a
   * `timeout` with a `messageId`, the client keeps trying.
   * @example
   * const sending = waypost.channel('dm').send('Hi', { to: { userId: 'bob' } })
   * showPending(sending.id, 'Hi')
   * await sending
   */
  send(
    message: Message,
    options: MailOptions & { readonly to: To },
  ): Promise<Receipt> & Pick<Receipt, 'id'>
  /**
   * Takes a `to` that may be one recipient or a list, and resolves with one receipt or a list.
   *
   * @example
   * await dm.send('Lunch?', { to: room.peers.length > 0 ? room.peers : { userId: 'bob' } })
   */
  send(
    message: Message,
    options: MailOptions & { readonly to: To | readonly To[] },
  ): Promise<Receipt | (Receipt & { readonly to: To })[]>
  /**
   * Sends a request without a message, if the channel's type allows that. The peer's listener gets
   * `undefined`.
   *
   * @example
   * const round = await room.channel('current-round').request({ to: room.host })
   */
  request(
    options: undefined extends Message ? SendOptions & { readonly to: To } : never,
  ): Promise<Reply>
  /**
   * Sends a message, and resolves with the value that the peer's listener returns.
   *
   * @example
   * const sum = room.channel<[number, number], number>('sum')
   * sum.on('message', ([a, b]) => a + b) // On the peer that answers
   * const three = await sum.request([1, 2], { to: peer })
   */
  request(message: Message, options: SendOptions & { readonly to: To }): Promise<Reply>
  /**
   * Opens a bidirectional stream. Resolves when the peer's client has accepted it.
   *
   * @throws {WaypostError} `declined` or `not-allowed` if the peer's client will not hand the
   * stream to its application.
   * @example
   * const { writable } = await channel.open({ to: peer })
   * await new Blob(['hello']).stream().pipeTo(writable)
   */
  open(options: StreamOptions & { readonly to: To }): Promise<ByteStream>
  /**
   * Offers a file, and resolves when the peer has all of it. The transfer resumes after an outage,
   * and after the receiver has reloaded. With a list, every recipient must get the file, or else
   * the error's `failures` says who did not.
   *
   * @throws {WaypostError} `declined` if the peer declines the file, and `timeout` if it does not
   * answer or the transfer stalls.
   * @example
   * // A person has two minutes to accept.
   * await channel.sendFile(file, { to: peer, offerTimeoutMs: 120_000 })
   */
  sendFile(file: Blob, options: FileOptions & { readonly to: To | readonly To[] }): Promise<void>
  /**
   * Adds a listener, and returns a function that removes it. Messages wait for the channel's first
   * listener.
   *
   * @example
   * chat.on('message', (text, { from }) => console.log(from.id, text))
   */
  readonly on: On<ChannelEvents<Message, Reply, From>>
}

/**
 * A channel from `room.channel()`. It works like a `Channel`, and can also send messages and files
 * to everyone in the room.
 */
export interface RoomChannel<Message = unknown, Reply = unknown, From = Contact>
  extends Omit<Channel<Message, Reply, From>, 'send' | 'sendFile'> {
  /**
   * Sends the message to each recipient in a list, and resolves with their receipts once all of
   * them have it. If some fail, the error's `failures` lists them, and the others have the message.
   *
   * @example
   * await chat.send('Psst', { to: room.peers.filter(({ claims }) => claims?.role === 'teacher') })
   */
  send<Recipient extends To>(
    message: Message,
    options: SendOptions & { readonly to: readonly Recipient[] },
  ): Promise<(Receipt & { readonly to: Recipient })[]>
  /**
   * Without `to`, sends the message to everyone in the room. Resolves as soon as one member or the
   * relay has it, or immediately if nobody else is in the room. While the client is disconnected,
   * the call waits.
   *
   * @throws {WaypostError} `timeout` if nobody confirms the message in time. It may still arrive.
   * @example
   * await chat.send('Hello, everyone')
   */
  send(message: Message, options?: SendOptions & { readonly to?: To }): Promise<Receipt>
  /**
   * Takes a `to` that may be one recipient or a list, and resolves with one receipt or a list.
   *
   * For "these peers, or else everyone", leave out the options. `to: undefined` is refused, so that
   * a failed search for a peer cannot send a private message to the whole room.
   *
   * @example
   * const teachers = room.peers.filter(({ claims }) => claims?.role === 'teacher')
   * await chat.send('Help!', teachers.length > 0 ? { to: teachers } : undefined)
   */
  send(
    message: Message,
    options?: SendOptions & { readonly to: To | readonly To[] },
  ): Promise<Receipt | (Receipt & { readonly to: To })[]>
  /**
   * Offers a file to everyone in the room, and resolves with one result for each peer. A peer that
   * fails does not make the call reject.
   *
   * @example
   * const results = await files.sendFile(photo, { metadata: { album: 'Rome' } })
   * for (const { to, error } of results)
   *   if (error) console.log(`${to.id} did not get it: ${error.message}`)
   */
  sendFile(file: Blob, options?: RoomFileOptions & { readonly to?: never }): Promise<FileResult[]>
  /**
   * Offers a file to one peer or to a list, and resolves when each of them has all of it. If some
   * in a list fail, the error's `failures` lists them, and the others have the file.
   *
   * @example
   * await files.sendFile(file, { to: peer, onProgress: (fraction) => console.log(fraction) })
   */
  sendFile(file: Blob, options: FileOptions & { readonly to: To | readonly To[] }): Promise<void>
}

/** The events of `channel.on()`. */
export interface ChannelEvents<Message, Reply, From> {
  /**
   * A message or request arrived. The listener's result is the reply to a request, so it must
   * return one if the channel's type has a reply. While a promise that the listener returned is
   * pending, backpressure slows the sender down.
   *
   * `Literal` only keeps TypeScript from widening the result of `async () => 'won'` to a string.
   */
  message<const Literal extends Reply>(
    message: Message,
    info: MessageInfo<From>,
  ): Reply | Literal | Promise<Reply>
  /** A peer opened a stream. */
  stream(stream: ByteStream, info: { readonly from: From }): void
  /** A peer offers a file. */
  file(file: IncomingFile, info: { readonly from: From }): void
  /**
   * Reports the progress of a message on `waypost.channel()`: `delivered` and then, if it was
   * mailed, `handled`, or else `failed` or `expired`. Each state is reported once, and only after
   * `send()` has settled. Receipts require a persistent identity, and are stored until a listener
   * in any tab has had them.
   */
  receipt(receipt: MailReceipt): void
}

/** The options of `room.channel()` and `waypost.channel()`. */
export interface ChannelOptions<Message> {
  /** Validates incoming messages, and gives the channel its message type. */
  readonly schema?: Schema<Message>
  /**
   * Compresses the messages and requests that this client sends on the channel from now on, through
   * any handle. Receivers need no option.
   *
   * Encryption does not hide a message's length, and after compression the length depends on the
   * content. Do not compress messages that combine a secret with text that someone else can
   * influence. Default: false, except in topics.
   *
   * @example
   * await room.channel('history', { compress: true }).send(entries)
   */
  readonly compress?: boolean
}

/**
 * A Standard Schema, as made by Zod, Valibot, ArkType and others. A message that does not match the
 * schema is rejected. If that message was addressed only to you, the sender's call fails.
 */
export interface Schema<T> {
  readonly '~standard': {
    validate(value: unknown): unknown
    readonly types?: { readonly output: T } | undefined
  }
}
