// The public API, as applications see it.

/// <reference lib="esnext.disposable" preserve="true" />

import type { ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'

export type { ErrorCode, Priority, WaypostError }

/** A client's public id. It is the hash of a key, so no other client can use it. */
export type PeerId = string

/** How a message travelled: straight to the peer, through the edge, or into the peer's mailbox. */
export type Via = 'direct' | 'relay' | 'mailbox'

export type Fields = Record<string, unknown>

/** Options of everything that can take long. */
export interface CallOptions {
  /** Reject with `timeout` after this many milliseconds. */
  readonly timeoutMs?: number
  /** Reject with `aborted` when the signal fires. */
  readonly signal?: AbortSignal
}

export interface Closable extends AsyncDisposable {
  close(): Promise<void>
}

/** Calls the listener at each event of that name. Returns a function that removes the listener. */
export type On<Events> = <Name extends keyof Events>(event: Name, listener: Events[Name]) => () => void

// ---- the client --------------------------------------------------------------------------------------------------

export interface ConnectOptions extends CallOptions {
  /** Peers of different networks never meet. The edge's setting NETWORKS must list any name but the default, 'default'. */
  readonly network?: string
  /** Keeps the same id across reloads, on this device and for all its tabs. Default: a new id each time. */
  readonly identity?: string | { readonly name: string; readonly passphrase: string }
  /**
   * Returns a token from your server, for a closed edge. The client calls it for each new socket, and when a token has expired. `room` is
   * undefined for mail, documents, the DHT and TURN credentials.
   *
   * Return the token, or the `Response` whose body is the token. If the function throws, hangs or returns an error status, the client tries
   * again with backoff. To refuse the user for good, return a response with status 401 or 403, or throw a `WaypostError` with the code
   * `not-allowed`.
   *
   * @example
   * const waypost = await connect('/edge', { token: () => fetch('/api/token') })
   */
  token?(room?: string): string | Response | Promise<string | Response>
  /** Never connect directly, so that peers do not learn this device's address. Default: false. */
  readonly relayOnly?: boolean
  /** Use these STUN and TURN servers instead of the edge's. */
  readonly iceServers?: RTCIceServer[]
  /** Returns the `traceparent` of the application's own trace (W3C Trace Context). The edge continues it. */
  traceparent?(): string | undefined
}

export interface Waypost extends Closable {
  /** Our own id. Others send to it. */
  readonly id: PeerId
  /** Resolves when we are in the room and know who is there. Joining a room again gives the same room. */
  join<Presence extends object = Fields>(
    room: string,
    options?: JoinOptions<Presence>,
  ): Promise<Room<Presence>>
  /** A channel to any peer by its id, also while the peer is away. The same name gives the same channel. */
  channel<Message = unknown, Reply = unknown>(
    name: string,
    options?: ChannelOptions<Message>,
  ): Channel<Message, Reply>
  /** Hides a peer: it is in no room for us, and its messages are dropped. Kept with the identity. */
  block(peer: PeerId, blocked?: boolean): Promise<void>
  status(): Status
  readonly on: On<ClientEvents>
}

export interface ClientEvents {
  status(status: Status): void
}

export interface Status {
  /** True while the edge answers. Direct links work without it. */
  readonly online: boolean
  /** Address of the edge in use. */
  readonly edge: string
  /** `http` while the network blocks WebSockets. The client finds that out by itself. */
  readonly transport: 'websocket' | 'http'
  /** The NAT of this device. The first direct attempt measures it. */
  readonly nat: 'open' | 'cone' | 'symmetric' | 'udp-blocked' | 'unknown' | undefined
  /** Number of your reliable messages that no peer and no mailbox has yet, including mail that waits in the outbox. */
  readonly unsent: number
  readonly links: readonly {
    readonly peer: PeerId
    readonly via?: Via
    readonly roundTripMs?: number
    /** Why messages take the relay. */
    readonly notDirect?: string
  }[]
  /** Everything a bug report needs. Its fields may change. */
  readonly report: object
}

export interface PersistentIdentity {
  readonly name: string
  /** Undefined if the stored identity is damaged. */
  readonly id: PeerId | undefined
  /** True if only a passphrase opens it. */
  readonly locked: boolean
}

/** Identities that outlive a page. */
export interface Identities {
  /** Those on this device. */
  list(): Promise<readonly PersistentIdentity[]>
  /** Returns a text that brings the identity back, here or on another device. `unlock` is the passphrase of a locked identity. */
  export(name: string, passphrase: string, options?: { readonly unlock?: string }): Promise<string>
  /** With `lock`, the identity opens only with that passphrase on this device. */
  import(
    name: string,
    backup: string,
    passphrase: string,
    options?: { readonly lock?: string },
  ): Promise<PeerId>
  /** Deletes the identity and all that is kept with it. Without a backup it is lost. */
  forget(name: string): Promise<void>
}

// ---- rooms -------------------------------------------------------------------------------------------------------

export interface JoinOptions<Presence> extends CallOptions {
  /** Our presence from the start. */
  readonly presence?: Partial<Presence>
  /** The first peer in an empty room sets it. With another one, or none, `join` rejects with `wrong-password`. */
  readonly password?: string | undefined
}

export interface Room<Presence extends object = Fields> extends Closable {
  readonly name: string
  readonly state: RoomState
  /** Everyone else in the room. A new array after each change. */
  readonly peers: readonly Peer<Presence>[]
  /** Our presence, which all others see. Each field is optional, because a peer may not have set it yet. */
  readonly presence: Partial<Presence>
  /** Merges the changes into our presence. Call it as often as you like, for instance on every mouse move. */
  updatePresence(changes: Partial<Presence>): void
  /** A named channel between everyone in the room. The same name gives the same channel. */
  channel<Message = unknown, Reply = unknown>(
    name: string,
    options?: ChannelOptions<Message>,
  ): RoomChannel<Message, Reply, Peer<Presence>>
  /**
   * Sends sound and pictures to one peer, or to everyone in the room, also to those who come later. Returns a function that ends it. The
   * stream goes on for other uses.
   */
  addMedia(stream: MediaStream, options?: { readonly to?: To }): () => void
  readonly on: On<RoomEvents<Presence>>
}

/** `reconnecting`: the edge is out of reach. Peers with a direct link stay connected. */
export type RoomState = 'joined' | 'reconnecting' | 'closed'

export interface RoomEvents<Presence extends object> {
  /** A peer came after us. A peer that only reconnects does not join again. */
  join(peer: Peer<Presence>): void
  /** A peer closed the room, lost its access, or did not come back within the grace period of 30 seconds. */
  leave(peer: Peer<Presence>): void
  /** A peer's `presence`, `state` or user changed. */
  update(peer: Peer<Presence>): void
  /**
   * Messages that the peer sent to everyone are lost to us, or may be: we were cut off for too long, or fell too far behind. `peer` is
   * undefined if the edge cannot rule out that a sender came and went while we were cut off, for example after it has restarted.
   *
   * @example
   * room.on('missed', async (peer = room.peers[0]) => peer && showHistory(await history.request('all', { to: peer })))
   */
  missed(peer: Peer<Presence> | undefined): void
  /** A peer sends sound or pictures. `ended` resolves when nothing more comes. */
  media(stream: MediaStream, info: { readonly from: Peer<Presence>; readonly ended: Promise<void> }): void
  /** `error` says why a room closed that we did not leave. */
  state(state: RoomState, error?: WaypostError): void
}

/** Someone who can be written to. The id is proven by a key. */
export interface Contact {
  readonly id: PeerId
  /** Set by your server, in the peer's token or by `authorize`. The peer cannot choose it. Mail from a mailbox has no user. */
  readonly userId?: string | undefined
  /** Set by your server, as `userId` is. */
  readonly claims?: Readonly<Fields> | undefined
}

/** `reconnecting`: neither the edge nor a direct link leads to the peer right now. Messages to it wait. */
export type PeerState = 'connected' | 'reconnecting'

/** One tab of a peer in a room, as it was when the object was made. */
export interface Peer<Presence extends object = Fields> extends Contact {
  /** Unique for each tab. Use it as the React key. */
  readonly connectionId: string
  readonly state: PeerState
  readonly presence: Partial<Presence>
  /** Undefined while the peer cannot be reached. */
  readonly via: Via | undefined
  readonly roundTripMs: number | undefined
}

// ---- channels ----------------------------------------------------------------------------------------------------

/** A `Peer` means that tab. An id means all tabs of the peer, or its mailbox. */
export type To = Contact | PeerId

export interface SendOptions extends CallOptions {
  /** Which of the waiting messages leaves first. Default: 'normal'. */
  readonly priority?: Priority
  /** False: the message may be lost, and never waits. For positions and other things that are soon out of date. */
  readonly reliable?: boolean
}

export interface MailOptions extends SendOptions {
  /**
   * How long the message may wait for an offline peer, first in our outbox and then in the peer's mailbox. It is independent of
   * `timeoutMs`, which limits only how long `send()` waits. Default: 7 days. Maximum: 30 days.
   *
   * @example
   * await mail.send('Lunch at noon?', { to: bob, ttlMs: 3_600_000 })
   */
  readonly ttlMs?: number
}

export interface Receipt {
  readonly id: string
  readonly via: Via
}

/** Zod, Valibot, ArkType and others have schemas of this kind. A message that does not match is rejected, and a send to us alone fails. */
export interface Schema<T> {
  readonly '~standard': {
    validate(value: unknown): unknown
    readonly types?: { readonly output: T } | undefined
  }
}

export interface ChannelOptions<Message> {
  readonly schema?: Schema<Message>
}

/** Options of work that reports progress. For files, `timeoutMs` limits the time without progress, and not the whole transfer. */
export interface Transfer extends CallOptions {
  /** Called with a number from 0 to 1. */
  readonly onProgress?: (fraction: number) => void
}

/** A peer that accepted a file and did not get it. When `sendFile` to everyone fails for some peers, the error's `cause` lists them. */
export interface FileFailure {
  readonly peer: PeerId
  readonly error: WaypostError
}

/** Bytes in both directions, as the platform's own streams. */
export interface ByteStream {
  readonly readable: ReadableStream<Uint8Array<ArrayBuffer>>
  /** Closing it resolves when the peer's client has all bytes, and keeps them for its application. */
  readonly writable: WritableStream<Uint8Array>
  /** How long a write or close may wait without progress before the stream fails with `timeout`. An idle stream never times out. */
  timeoutMs: number
  /** Ends both directions at once. The peer's fail with `reset`, and the code as `cause`. */
  reset(code?: number): void
}

/** An offer of a file. Nothing is transferred before `accept` or `stream` is called, and the offer expires at the sender's `timeoutMs`. */
export interface IncomingFile {
  readonly name: string
  readonly type: string
  readonly size: number
  accept(options?: Transfer): Promise<File>
  /** For files that are larger than memory. */
  stream(options?: Transfer): ByteStream['readable']
  decline(): void
}

export interface Channel<Message = unknown, Reply = unknown, From = Contact> {
  /** Resolves when the peer, or its mailbox, has the message. */
  send(message: Message, options: MailOptions & { readonly to: To }): Promise<Receipt>
  /** Resolves with what a listener of the peer returns. */
  request(message: Message, options: SendOptions & { readonly to: To }): Promise<Reply>
  /**
   * Opens a stream in both directions. Resolves when the peer's client has accepted it.
   *
   * @throws {WaypostError} `declined` or `not-allowed` if the peer's client will not hand the stream to its application.
   * @example
   * const { writable } = await channel.open({ to: peer })
   * await new Blob(['hello']).stream().pipeTo(writable)
   */
  open(options: CallOptions & { readonly to: To }): Promise<ByteStream>
  /**
   * Offers a file, and resolves when the peer has all of it.
   *
   * @throws {WaypostError} `declined` if the peer does not want it, and `timeout` if it does not answer or the transfer stalls.
   * @example
   * await channel.sendFile(file, { to: peer, timeoutMs: 120_000 }) // A person has two minutes to accept.
   */
  sendFile(file: Blob, options: Transfer & { readonly to: To }): Promise<void>
  readonly on: On<ChannelEvents<Message, Reply, From>>
}

export interface RoomChannel<Message = unknown, Reply = unknown, From = Contact>
  extends Omit<Channel<Message, Reply, From>, 'send' | 'sendFile'> {
  /**
   * Without `to`: sends to everyone in the room. Resolves when the first of them or the relay has the message, or at once if nobody else is
   * in the room. While the client is cut off, it waits.
   *
   * @throws {WaypostError} `timeout` if nobody confirms the message in time. It may still arrive.
   * @example
   * await chat.send('Hello, everyone')
   */
  send(message: Message, options?: SendOptions & { readonly to?: To }): Promise<Receipt>
  /** Without `to`: offers the file to everyone in the room. Resolves when all who accept it have it. */
  sendFile(file: Blob, options?: Transfer & { readonly to?: To }): Promise<void>
}

export interface MessageInfo<From> {
  readonly from: From
  /** No other message of this sender has it. */
  readonly id: string
  readonly via: Via
}

export interface ChannelEvents<Message, Reply, From> {
  /** The result of the listener is the reply to a `request`. While a promise is open, the sender is slowed down. */
  // biome-ignore lint/suspicious/noConfusingVoidType: a listener may return nothing
  message(message: Message, info: MessageInfo<From>): Reply | void | Promise<Reply | void>
  /** A peer opened a stream. */
  stream(stream: ByteStream, info: { readonly from: From }): void
  /** A peer offers a file. */
  file(file: IncomingFile, info: { readonly from: From }): void
  /** A message that went to a mailbox was delivered or read, or failed. */
  receipt(receipt: MailReceipt): void
}

export interface MailReceipt {
  /** As in the `Receipt` of `send()`. */
  readonly id: string
  readonly to: PeerId
  /** `delivered`: the peer's device has it. `read`: a listener has handled it. */
  readonly state: 'delivered' | 'read' | 'failed'
}
