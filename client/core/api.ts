// The public API, as applications see it. The files in api/ declare and document it.

<<<<<<< HEAD
export type { DeclaredPresence, Fields } from '../../protocol/core/base/declarations.ts'
export type { ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
export type { Priority } from '../../protocol/core/base/priority-queue.ts'
export type { Channel, ChannelEvents, ChannelOptions, RoomChannel, Schema } from './api/channels.ts'
export type {
  ClientEvents,
  LoggedInWaypost,
  SignOutOptions,
  Status,
  Waypost,
} from './api/client.ts'
export type { Connecting, ConnectOptions, Feature } from './api/connect.ts'
export type { CallOptions, Closable, Handle, HandleEvents, HandleState, On } from './api/handles.ts'
export type { Identities, IdentitySecret, PersistentIdentity } from './api/identities.ts'
export type { MailOptions, MailReceipt, MessageInfo, Receipt, SendOptions } from './api/messages.ts'
export type {
  Contact,
  Peer,
  PeerId,
  PeerState,
  PresenceEvents,
  PresenceScope,
  RoomSelf,
  To,
  Via,
} from './api/peers.ts'
export type {
  JoinArguments,
  JoinOptions,
  MediaBlockedReason,
  Room,
  RoomEvents,
  RoomHost,
} from './api/rooms.ts'
export type {
  ByteStream,
  FileOptions,
  FileResult,
  IncomingFile,
  RoomFileOptions,
  StreamOptions,
  Transfer,
} from './api/transfers.ts'
=======
/// <reference lib="esnext.disposable" preserve="true" />

import type {
  ChannelName,
  Claims,
  DeclaredMessage,
  DeclaredPresence,
  DeclaredReply,
  Fields,
  InitialPresence,
  NameArgument,
} from '../../protocol/core/base/declarations.ts'
import type { ErrorCode, WaypostError } from '../../protocol/core/base/errors.ts'
import type { Priority } from '../../protocol/core/base/priority-queue.ts'
import type { Share } from '../../protocol/core/base/traffic.ts'

export type { DeclaredPresence, ErrorCode, Fields, Priority, WaypostError }

/**
 * A client's public id. It is the hash of the client's public key, so no other client can claim it.
 */
export type PeerId = string

/** How a message travelled: directly to the peer, through the edge, or into the peer's mailbox. */
export type Via = 'direct' | 'relay' | 'mailbox'

/** Options that every long-running call accepts. */
export interface CallOptions {
  /** Maximum time to wait, in milliseconds. After that, the call rejects with `timeout`. */
  readonly timeoutMs?: number
  /** Cancels the call, which then rejects with `aborted`. */
  readonly signal?: AbortSignal
}

/** Something that you can close, either with `close()` or with an `await using` declaration. */
export interface Closable extends AsyncDisposable {
  /**
   * Closes it and releases what it holds. Calling this again is harmless.
   *
   * @example
   * await room.close()
   */
  close(): Promise<void>
}

/** Adds a listener for the named event. Returns a function that removes the listener. */
export type On<Events> = <Name extends keyof Events>(
  event: Name,
  listener: Events[Name],
) => () => void

/**
 * The state of a handle's connection to the edge. `connecting` lasts until the first connection;
 * only a document can be open that early. While `reconnecting`, peers with a direct link stay
 * connected. `closed` is final.
 */
export type HandleState = 'connecting' | 'connected' | 'reconnecting' | 'closed'

/** The event that every handle emits. */
export interface HandleEvents {
  /**
   * Emitted when `state` or `error` changes. `closed` is the last event of every handle, whoever
   * closed it.
   */
  state(state: HandleState, error?: WaypostError): void
}

/**
 * What `join`, `openDocument`, `openTopic` and the other `open…` functions return. Each call
 * returns its own handle, and handles with the same name share their state. `close()` removes only
 * what was added through this handle, and gives its pending calls a second to finish. Closing the
 * last handle leaves the room, topic or document.
 *
 * Every action on a closed handle fails with `closed`. Reading it and adding listeners stay
 * harmless.
 */
export interface Handle extends Closable {
  /** The state of the handle's connection to the edge. */
  readonly state: HandleState
  /**
   * Why the handle has closed or does not fully work. Undefined if all is well, or if you closed
   * the handle or the client yourself.
   */
  readonly error: WaypostError | undefined
  /**
   * Aborted when the handle closes, for whatever reason. Use it to stop the code that uses the
   * handle.
   *
   * @example
   * addEventListener('pointermove', ({ x, y }) => room.updatePresence({ x, y }), {
   *   signal: room.signal,
   * })
   */
  readonly signal: AbortSignal
  /**
   * Listens to changes of `state` and `error`, and returns a function that removes the listener.
   */
  readonly on: (event: 'state', listener: HandleEvents['state']) => () => void
}

// ---- the client ---------------------------------------------------------------------------------

/**
 * A part of Waypost that runs in the background, and that a page contains only if it imports it.
 * Pass it to `connect()` in `features`.
 */
export interface Feature {
  readonly name: string
  /** Downloads the feature's code. `connect()` calls this, and then `open` with the new client. */
  load(): Promise<{ open(waypost: Waypost): void }>
}

/** The options of `connect()`. */
export interface ConnectOptions extends Pick<CallOptions, 'signal'> {
  /**
   * The features that this client runs: `mail`, `calls`, `failover`, `peerExchange` and
   * `connections`. The checks of users, keys and logins are not among them, because they always
   * run.
   *
   * @example
   * import { connect } from 'waypost'
   * import { calls } from 'waypost/calls'
   * import { mail } from 'waypost/mail'
   *
   * const waypost = await connect('/edge', { identity: 'ada', features: [mail, calls] })
   */
  readonly features?: readonly Feature[]
  /**
   * Peers in different networks cannot see or reach each other. The default network is named
   * 'default'. Any other name must be listed in the edge's NETWORKS setting.
   */
  readonly network?: string
  /**
   * The URL of your login handler, which calls `backend.authorize()`. The client gets its user,
   * tokens and identity from there, so this replaces `token` and `identity`. If your server needs
   * more than the page's cookies, pass a function that sends the request.
   *
   * If nobody is logged in, `connect()` rejects with `signed-out`. An open client closes with the
   * same code when its login ends.
   *
   * @example
   * connect('/edge', { auth: '/api/waypost' })
   * connect('/edge', {
   *   auth: (init) =>
   *     fetch('/api/waypost', { ...init, headers: { ...init.headers, Authorization: env.JWT } }),
   * })
   */
  readonly auth?:
    | string
    | ((init: {
        readonly method: string
        readonly headers: Readonly<Record<string, string>>
        readonly body: string
        readonly signal: AbortSignal
      }) => Response | Promise<Response>)
  /**
   * With `auth`, returns the user's identity secret, so that your server never knows it. It is
   * called once per device. `isNew` is true if the user has no identity yet.
   *
   * @example
   * connect('/edge', {
   *   auth: '/api/waypost',
   *   secret: ({ userId, isNew }) => passkeySecret(isNew ? { create: { userName: userId } } : {}),
   * })
   */
  secret?(user: { readonly userId: string; readonly isNew: boolean }): ReturnType<IdentitySecret>
  /**
   * Names a persistent identity, which keeps its id across reloads and is shared by all tabs on
   * this device. By default, each client gets a new id. An application with logins uses `auth`
   * instead.
   *
   * With `secret`, the identity is the same on all devices. `passphrase` locks the copy on this
   * device.
   *
   * @example
   * connect('/edge', { identity: 'ada' })
   */
  readonly identity?:
    | string
    | { readonly name: string; readonly passphrase?: string; readonly secret?: IdentitySecret }
  /**
   * Returns a token for a closed edge, if you do not use `auth`. The client calls this function
   * for each new socket, and when a token has expired. It passes the name of the `room` or the id
   * of the shared `document` that the token is for. Both are undefined for mail, the list of
   * documents, the DHT and TURN credentials.
   *
   * A client with this option cannot use an open edge, where strangers could join its rooms. Its
   * calls reject with `not-allowed`.
   *
   * Return the token, or the `Response` whose body is the token. If the function throws, hangs or
   * returns an error status, the client tries again with backoff. To refuse the user permanently,
   * return a response with status 401 or 403, or throw a `WaypostError` with the code
   * `not-allowed`. Status 401 means that the login has ended, and also sets `status().error`.
   *
   * @example
   * const waypost = await connect('/edge', { token: () => fetch('/api/token') })
   */
  token?(room?: string, document?: string): string | Response | Promise<string | Response>
  /**
   * Lets this client take the place of an identity that the user has lost. Pass it only after the
   * user has agreed, and only once.
   *
   * After `identity-conflict`, `identity: true` makes this client's identity the user's, and the
   * edge refuses the previous one from then on.
   */
  readonly replace?: { readonly identity?: boolean }
  /**
   * Sends everything through the relay, so that peers do not learn this device's IP address.
   * Default: false.
   */
  readonly relayOnly?: boolean
  /** STUN and TURN servers to use instead of those that the edge provides. */
  readonly iceServers?: RTCIceServer[]
  /**
   * Returns the `traceparent` of the application's own trace (W3C Trace Context). The edge adds its
   * spans to that trace.
   */
  traceparent?(): string | undefined
  /**
   * Logs changes of the edge, rooms and links, and background failures, to the console or to this
   * function. It logs no secrets or messages.
   */
  readonly debug?: boolean | ((line: string) => void)
}

/**
 * A client, as returned by `connect()`. An application usually has one, and opens its rooms,
 * channels and documents through it.
 */
export interface Waypost extends Closable {
  /** This client's id, which other peers use to address it. */
  readonly id: PeerId
  /**
   * The user for whom a closed edge has enrolled this client's persistent identity. It is stored
   * with the identity, so it is also known offline. With `auth`, it is always set. Otherwise it is
   * undefined for an ephemeral identity, on an open edge, and until the edge has been reached once.
   */
  readonly userId: string | undefined
  /**
   * Distinguishes this client from the identity's other tabs and devices. Other peers see it as
   * `peer.connectionId`.
   */
  readonly connectionId: string
  /**
   * Joins a room, creating it if necessary. Resolves once the list of peers is known. Each call
   * returns its own `Handle`.
   *
   * The call waits for 30 seconds, or for `timeoutMs`. The client rejoins by itself after a lost
   * connection. Watch `room.state` to show that in your UI.
   *
   * @throws {WaypostError} `not-allowed` if the token does not cover this room, `wrong-password`,
   * `room-full` or `edge-unreachable`.
   * @example
   * const room = await waypost.join('lobby', { presence: { name: 'Ada' } })
   * room.on('join', (peer) => console.log(`${peer.presence.name} joined`))
   */
  join<Presence extends object = DeclaredPresence>(
    room: string,
    ...options: JoinArguments<Presence>
  ): Promise<Room<Presence>>
  /**
   * Returns a channel for messages to any peer, addressed by id. With a persistent identity,
   * messages also reach peers that are offline. The same name returns the same channel.
   *
   * @example
   * await waypost.channel('mail').send('See you tomorrow', { to: bobId })
   */
  channel<Message = unknown, Reply = unknown, Name extends ChannelName = never>(
    name: NameArgument<Name>,
    options?: ChannelOptions<DeclaredMessage<Name, Message>>,
  ): Channel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>>
  /**
   * Blocks a peer. It disappears from your rooms and documents, and its messages are dropped. A
   * persistent identity remembers its blocked peers.
   *
   * @example
   * await waypost.block(peer.id)
   * await waypost.block(peer.id, false) // Unblocks the peer.
   */
  block(peer: PeerId, blocked?: boolean): Promise<void>
  /**
   * Closes the client in all tabs, removes this device from the user's list if the edge is
   * reachable, and deletes the identity from this device with its documents and mail. It also
   * works after the client has closed.
   *
   * With `auth`, it ends the login too, and resolves only once the login handler confirms that. If
   * you do not pass `loggedInAt` there, end your own session first.
   *
   * @throws {WaypostError} `unsent-work` if edits or mail exist only on this device and cannot be
   * sent in time, `edge-unreachable` if the login handler does not answer, or `unsupported` if the
   * user would stay logged in. Nothing is deleted then.
   * @example
   * await waypost.signOut()
   */
  signOut(options?: SignOutOptions): Promise<void>
  /**
   * Closes the client with everything that it has open, after sending its last messages and edits.
   *
   * @throws {WaypostError} `unsent-work` if an edit to a document exists only in memory. The client
   * is closed anyway.
   * @example
   * await waypost.close()
   */
  close(): Promise<void>
  /**
   * Returns a snapshot of the client's connection to the edge and of its links to other peers. The
   * `status` event reports changes.
   *
   * @example
   * if (!waypost.status().online) console.log('Reconnecting …')
   */
  status(): Status
  /**
   * Adds a listener, and returns a function that removes it.
   *
   * @example
   * const stop = waypost.on('status', ({ online }) => console.log(online ? 'online' : 'offline'))
   */
  readonly on: On<ClientEvents>
}

/** A client that was connected with `auth`, and so always has a user. */
export interface LoggedInWaypost extends Waypost {
  /** The user whom your login handler has named. */
  readonly userId: string
}

/** The result of `connect()`: a promise of the client, through which you can already join rooms. */
export interface Connecting<Client extends Waypost = Waypost> extends Promise<Client> {
  /**
   * Joins a room like `waypost.join()`, but sooner, because the request leaves while most of the
   * client is still downloading. It also rejects if `connect()` does. `timeoutMs` and `signal`
   * apply from this call on.
   *
   * @example
   * const connecting = connect('/edge')
   * const room = await connecting.join('lobby')
   * const waypost = await connecting
   */
  join<Presence extends object = DeclaredPresence>(
    room: string,
    ...options: JoinArguments<Presence>
  ): Promise<Room<Presence>>
}

/** The options of `waypost.signOut()`. */
export interface SignOutOptions {
  /** Signs out at once, even if edits or mail are lost. */
  readonly discardUnsent?: boolean
  /** How long to wait for unsent edits and mail, in milliseconds. Default: 7 seconds. */
  readonly timeoutMs?: number
}

/** The events of `waypost.on()`. */
export interface ClientEvents {
  /** Emitted when the client's status changes, for example when it goes offline. */
  status(status: Status): void
  /**
   * The client has closed. `error` says why, such as `signed-out`. It is undefined after your
   * own call of `close()`.
   */
  close(error: WaypostError | undefined): void
  /**
   * A user whom this device has looked up before now has a different identity, and therefore a
   * different safety number.
   */
  keychange(change: {
    readonly userId: string
    readonly id: PeerId
    readonly previousId: PeerId
    /** True if the user was verified, and gets nothing until you approve the new key. */
    readonly needsApproval: boolean
  }): void
}

/** A snapshot of the client's connectivity, as returned by `waypost.status()`. */
export interface Status {
  /** True while the client is connected to the edge. Direct links keep working when it is not. */
  readonly online: boolean
  /**
   * A `not-allowed` error once `token()` has returned status 401, which means that the user must
   * sign in again. It is cleared when `token()` next succeeds. An outage never sets it. With
   * `auth`, the client closes with `signed-out` instead.
   *
   * @example
   * waypost.on('status', ({ error }) => error && location.assign('/login'))
   */
  readonly error: WaypostError | undefined
  /** Address of the edge in use. */
  readonly edge: string
  /**
   * How the client talks to the edge. It switches to `http` automatically while the network blocks
   * WebSockets.
   */
  readonly transport: 'websocket' | 'http'
  /**
   * The type of NAT that this device is behind. The client detects it during the first attempt at a
   * direct connection.
   */
  readonly nat: 'open' | 'cone' | 'symmetric' | 'udp-blocked' | 'unknown' | undefined
  /**
   * Number of your reliable messages that have not reached a peer or a mailbox yet, including mail
   * that is waiting in the outbox.
   */
  readonly unsent: number
  /** The client's links to other peers, each with its current path and round-trip time. */
  readonly links: readonly {
    readonly peer: PeerId
    readonly connectionId: string
    readonly via?: Via
    readonly roundTripMs?: number
    /** The reason why messages to this peer go through the relay. */
    readonly notDirect?: string
  }[]
  /** Diagnostic details to include in a bug report. Their format may change between versions. */
  readonly report: object
}

/**
 * Returns the secret from which an identity is derived: the result of `createIdentitySecret` (or
 * the `Response` that contains it), `passkeySecret` or `recoveryPhraseSecret`, or 32 secret random
 * bytes. It is called only if this device does not have the identity yet, or if the edge has
 * refused the stored one as replaced or conflicting. If it fails, `connect()` rejects and nothing
 * is stored.
 */
export type IdentitySecret = () =>
  | string
  | Uint8Array
  | Response
  | Promise<string | Uint8Array | Response>

/** An identity that is stored on this device, as listed by `identities.list()`. */
export interface PersistentIdentity {
  readonly name: string
  /** Undefined if the stored identity is damaged. */
  readonly id: PeerId | undefined
  /** True if opening the identity requires a passphrase. */
  readonly locked: boolean
}

/** Manages persistent identities, which outlive a page. */
export interface Identities {
  /**
   * Lists the identities on this device.
   *
   * @example
   * for (const { name, id } of await identities.list()) console.log(name, id)
   */
  list(): Promise<readonly PersistentIdentity[]>
  /**
   * Returns an encrypted backup, as text, that restores the identity on this or another device. If
   * the identity is locked, pass its passphrase as `unlock`.
   *
   * @example
   * const backup = await identities.export('ada', 'correct horse battery staple')
   * await identities.import('ada', backup, 'correct horse battery staple') // On another device
   */
  export(name: string, passphrase: string, options?: { readonly unlock?: string }): Promise<string>
  /**
   * Restores an identity from a backup, and resolves to its id. If `lock` is set, opening the
   * identity on this device requires that passphrase.
   *
   * @example
   * await identities.import('ada', backup, 'correct horse battery staple')
   * const waypost = await connect('/edge', { identity: 'ada' })
   */
  import(
    name: string,
    backup: string,
    passphrase: string,
    options?: { readonly lock?: string },
  ): Promise<PeerId>
  /**
   * Deletes the identity and all data stored with it, and closes its clients. Without a backup,
   * this cannot be undone.
   *
   * @example
   * await identities.forget('ada')
   */
  forget(name: string): Promise<void>
}

// ---- rooms --------------------------------------------------------------------------------------

/** The options of `waypost.join()`. */
export interface JoinOptions<Presence> extends CallOptions {
  /** Your initial presence, which the other peers see as `peer.presence`. */
  readonly presence?: InitialPresence<Presence>
  /**
   * The first peer in an empty room sets the password. If a later peer has a different one, or
   * none, `join` rejects with `wrong-password`. Generate it with `crypto.randomUUID()`, because the
   * edge and other peers can test guesses offline.
   */
  readonly password?: string | undefined
}

/** The options of `join()`, which need a `presence` if you have declared required fields. */
export type JoinArguments<Presence> =
  Partial<DeclaredPresence> extends DeclaredPresence
    ? [options?: JoinOptions<Presence>]
    : Partial<Presence> extends Presence
      ? [options?: JoinOptions<Presence>]
      : [options: JoinOptions<Presence> & { readonly presence: object }]

/**
 * A room that you have joined with `waypost.join()`. It lists the other peers with their presence,
 * and has channels for talking to them.
 */
export interface Room<Presence extends object = DeclaredPresence>
  extends Handle,
    Omit<PresenceScope<Presence>, 'on'> {
  readonly name: string
  /**
   * Lists your server while it briefly joins the room for `backend.send()`. It can then read the
   * room's messages like any member, but it is not in `peers` and never becomes the host.
   */
  readonly servers: readonly Peer<Presence>[]
  /**
   * The members that are kept out of `peers`, because their key is not the one that this device has
   * approved for their user. They get none of your messages, but can use the room's document.
   * Their `userId` is what the edge claims, and has not been verified.
   */
  readonly unapproved: readonly Pick<Peer, 'id' | 'connectionId' | 'userId'>[]
  /** You, as the other peers see you. Each change produces a new object. */
  readonly self: RoomSelf<Presence>
  /**
   * The peer that has been connected to the room for the longest time, which may be you. Let it do
   * whatever only one peer should do, such as running a game. The `host` event reports changes.
   *
   * @example
   * if (room.host.isSelf) await room.channel('game').send('start')
   */
  readonly host: RoomHost
  /**
   * Returns the edge's time in milliseconds since 1970, which is the same for all peers whatever
   * their devices' clocks say. It is accurate to about the network's latency, and never goes back.
   *
   * @example
   * const round = { endsAt: room.now() + 10_000 }
   */
  now(): number
  /**
   * Returns a named channel that everyone in the room shares. The same name returns the same
   * channel.
   *
   * @example
   * const chat = room.channel('chat')
   * chat.on('message', (text, { from }) => console.log(from.id, text))
   */
  channel<Message = unknown, Reply = unknown, Name extends ChannelName = never>(
    name: NameArgument<Name>,
    options?: ChannelOptions<DeclaredMessage<Name, Message>>,
  ): RoomChannel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>, Peer<Presence>>
  /**
   * Shares a media stream with the peers in `to`, or with the whole room, including peers who join
   * later. Returns a function that stops sharing. The stream's tracks keep running after that.
   *
   * The call follows the stream, so use its `addTrack` and `removeTrack` to switch cameras or to
   * add video. `metadata` can be anything that a message can hold, up to 3 kB, and receivers get it
   * with the `media` event.
   *
   * @throws {WaypostError} `unsupported` without the feature `calls`, or without WebRTC.
   * @example
   * const stopSharing = room.addMedia(
   *   await navigator.mediaDevices.getUserMedia({ audio: true, video: true }),
   * )
   */
  addMedia(
    stream: MediaStream,
    options?: { readonly to?: To | readonly To[]; readonly metadata?: unknown },
  ): () => void
  /**
   * Adds a listener, and returns a function that removes it.
   *
   * @example
   * room.on('join', (peer) => console.log(`${peer.presence.name} joined`))
   * room.on('leave', (peer) => console.log(`${peer.presence.name} left`))
   */
  readonly on: On<RoomEvents<Presence>>
}

/** Your own entry in a room. */
export interface RoomSelf<Presence extends object = DeclaredPresence> extends Contact {
  readonly connectionId: string
  readonly presence: Presence
}

/** The host of a room. Pass it as `to` of a message or a request, even if you are the host. */
export interface RoomHost {
  readonly id: PeerId
  /** Undefined for a guest, and on an open edge. */
  readonly userId?: string | undefined
  readonly connectionId: string
  /**
   * Higher than the term of any earlier host of the room, even after the edge has restarted. Terms
   * are not consecutive. Send the term with whatever you decide as the host, so that the others can
   * ignore a host that has been replaced and does not know it yet.
   */
  readonly term: number
  /**
   * True if this tab is the host and is connected. A host that has lost its connection cannot know
   * its successor, so the other fields still describe it until it is back.
   */
  readonly isSelf: boolean
}

/** The events of `room.on()`. */
export interface RoomEvents<Presence extends object> extends PresenceEvents<Presence> {
  /**
   * A peer joined after you. Peers that were there before are in `room.peers`. The event does not
   * fire again when a peer merely reconnects.
   */
  join(peer: Peer<Presence>): void
  /**
   * A peer left the room, lost its access, or did not come back within the grace period of 30
   * seconds.
   */
  leave(peer: Peer<Presence>): void
  /** Your server arrived or left, so `room.servers` has changed. */
  server(server: Peer<Presence>): void
  /** `room.unapproved` has changed. */
  unapproved(): void
  /**
   * The room has another host or a new term, because the host left or lost its connection, or the
   * edge restarted. A host also gets this event when it loses its connection, and when it is back.
   */
  host(host: RoomHost): void
  /**
   * Some of the peer's room-wide messages may have been lost, because this client was disconnected
   * for too long or fell too far behind. `peer` is undefined if we cannot tell whose
   * messages they were, for example after the edge has restarted.
   *
   * @example
   * room.on('missed', async (peer = room.peers[0]) => {
   *   if (peer) show(await room.channel('history').request('all', { to: peer }))
   * })
   */
  missed(peer: Peer<Presence> | undefined): void
  /**
   * A peer shares a media stream. `ended` resolves when the peer stops sharing it, removes its last
   * track or leaves. `metadata` is what the peer passed to `addMedia`, and has not been validated.
   *
   * @example
   * room.on('media', async (stream, { ended }) => {
   *   const video = Object.assign(document.createElement('video'), {
   *     srcObject: stream,
   *     autoplay: true,
   *   })
   *   document.body.append(video)
   *   await ended
   *   video.remove()
   * })
   */
  media(
    stream: MediaStream,
    info: {
      readonly from: Peer<Presence>
      readonly ended: Promise<void>
      readonly metadata: unknown
    },
  ): void
  /**
   * A call with this peer has had no path for ten seconds, so no audio or video flows. The call
   * keeps trying, and `cleared` resolves when it connects or ends. `hint` is for the developer.
   *
   * @example
   * room.on('mediaBlocked', async (peer, { reason, hint, cleared }) => {
   *   console.warn(`No call with ${peer.id}: ${reason}. ${hint}`)
   *   await cleared
   * })
   */
  mediaBlocked(
    peer: Peer<Presence>,
    info: {
      readonly reason: MediaBlockedReason
      readonly hint: string
      readonly cleared: Promise<void>
    },
  ): void
}

/**
 * The members through which a room or a shared document shows who is there, and in what state. Each
 * room and document has a presence of its own, which only those who may enter it can see.
 */
export interface PresenceScope<Presence extends object = DeclaredPresence>
  extends Pick<Handle, 'state'> {
  /** Everyone else who is here, with their presence. Each change produces a new array. */
  readonly peers: readonly Peer<Presence>[]
  /**
   * You, as the others see you. Each change produces a new object. It is undefined in a document
   * whose client is still starting.
   */
  readonly self: RoomSelf<Presence> | undefined
  /** Your own presence, which the others see as `peer.presence`. */
  readonly presence: Presence
  /**
   * Merges the changes into your presence. Updates are throttled, so you can call this as often as
   * you like.
   *
   * @throws {WaypostError} `too-large` above 960 bytes in a room, or 60 KiB in a document.
   * @example
   * addEventListener('pointermove', ({ x, y }) => room.updatePresence({ cursor: { x, y } }), {
   *   signal: room.signal,
   * })
   */
  updatePresence(changes: Partial<Presence>): void
  /** Listens to changes of peers or presence, and returns a function that removes the listener. */
  readonly on: (event: keyof PresenceEvents, listener: () => void) => () => void
}

/** The events about presence, which rooms and shared documents have in common. */
export interface PresenceEvents<Presence extends object = DeclaredPresence> extends HandleEvents {
  /** A peer was added to `peers`. */
  join(peer: Peer<Presence>): void
  /** A peer left, lost its access, or lost its connection. */
  leave(peer: Peer<Presence>): void
  /** A peer's `presence`, `state`, `via` or user changed. */
  update(peer: Peer<Presence>): void
  /** Your own `presence` or `self` changed, through this handle or another one. */
  presence(presence: Presence): void
}

/** Why a call cannot connect. The guide to calls says what to do in each case. */
export type MediaBlockedReason =
  | 'no-answer'
  | 'no-turn'
  | 'no-credentials'
  | 'turn-unreachable'
  | 'no-path'

/** A peer that can receive messages. The peer has proved that it owns the key behind its id. */
export interface Contact {
  readonly id: PeerId
  /**
   * Set by your server, in the peer's token or by `authorize`. The peer cannot choose it. It is
   * undefined only for a guest, whose token names no user, and on an open edge.
   */
  readonly userId?: string | undefined
  /**
   * Set by your server, in the same way as `userId`. Claims apply to a room, so senders on
   * `waypost.channel()` never have any.
   */
  readonly claims?: Readonly<Claims> | undefined
}

/**
 * `reconnecting` means that the peer is currently unreachable, both through the edge and directly.
 * Messages to it are queued.
 */
export type PeerState = 'connected' | 'reconnecting'

/**
 * A snapshot of one peer in a room. A peer with several tabs in the room appears once for each tab.
 */
export interface Peer<Presence extends object = DeclaredPresence> extends Contact {
  /** Unique for each tab. Use it as the React key. */
  readonly connectionId: string
  /** Whether the peer can be reached at the moment. */
  readonly state: PeerState
  /**
   * The state that the peer shares with the room, such as its name or cursor. The peer chooses it,
   * so do not trust it.
   *
   * Each field is optional, because a room also lists those who can read it but show no presence:
   * a peer without the right `presence`, a program that has set none, or a peer whose presence has
   * not arrived within ten seconds. Your server has none either.
   */
  readonly presence: Partial<Presence>
  /**
   * Undefined while the peer cannot be reached. `waypost.status().links` has the current round-trip
   * time.
   */
  readonly via: Via | undefined
}

// ---- channels -----------------------------------------------------------------------------------

/**
 * A recipient. A `Peer` addresses that one tab. A peer id or a `userId` addresses all of the
 * recipient's tabs and devices: on a room's channel those in the room, and on `waypost.channel()`
 * also those that are offline. Requests, streams and files go to one connected tab.
 *
 * Your own tab gets a message or a request only if you name that very tab on a room's channel, as
 * `room.self` does.
 *
 * `send()`, `sendFile()` and `addMedia()` also take a list. An empty list means nobody. A recipient
 * that is listed twice, or is a `Peer` whose id or user is listed too, counts once.
 */
export type To = Contact | PeerId | { readonly userId: string }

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
   * If the user has no device, the message waits at the edge for their next login, for at most 7
   * days, instead of failing with `peer-unreachable`. Such a message is encrypted with the user's
   * long-term key, so it has no forward secrecy, and a dishonest edge can force that for any
   * message with this option. Default: true if your server holds the users' secrets, as it does
   * with `auth` and no `secret`, and otherwise false.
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
 * Options for operations that report progress. For files, `timeoutMs` limits the time without
 * progress, including outages. Without it, an accepted file outlasts an outage of any length.
 */
export interface Transfer extends CallOptions {
  /** Called with a number from 0 to 1. */
  readonly onProgress?: (fraction: number) => void
}

/** The options of `sendFile()`. */
export interface FileOptions extends Transfer {
  /** Anything that a message can hold, up to about 3 kB. The receiver sees it in the offer. */
  readonly metadata?: unknown
  /** How long the receiver may take to accept or decline. Default: `timeoutMs`, or 30 seconds. */
  readonly offerTimeoutMs?: number
}

/** The options of `sendFile()` when it offers a file to everyone in a room. */
export interface RoomFileOptions extends FileOptions {
  /**
   * Called as soon as the outcome for one peer is known, while the others may still be deciding or
   * receiving.
   */
  readonly onResult?: (result: FileResult) => void
}

/** The outcome for one of the peers to which a file was offered. */
export interface FileResult {
  readonly to: Contact & { readonly connectionId: string }
  readonly state: 'received' | 'failed'
  /**
   * Why the peer does not have the file: for example `declined`, or `timeout` if it did not answer.
   */
  readonly error: WaypostError | undefined
}

/** The options of `channel.open()`. */
export interface StreamOptions extends CallOptions {
  /**
   * The class of traffic that the stream counts as when the upload is limited. Only `bulk` streams
   * yield to calls and games. Default: 'bulk'.
   */
  readonly share?: Share
}

/** A two-way byte stream, made of the platform's own `ReadableStream` and `WritableStream`. */
export interface ByteStream {
  readonly readable: ReadableStream<Uint8Array<ArrayBuffer>>
  /**
   * Closing the writable resolves once the peer's client has received all bytes and buffered them
   * for its application to read.
   */
  readonly writable: WritableStream<Uint8Array>
  /**
   * How long a write or close may wait without progress before the stream fails with `timeout`. An
   * idle stream never times out.
   */
  timeoutMs: number
  /**
   * Aborts both directions at once. The peer's side fails with the error `reset`, whose `cause` is
   * this code.
   */
  reset(code?: number): void
}

/**
 * A file that a peer has offered. Nothing is transferred before `accept` or `stream` is called, and
 * the offer expires at the sender's `offerTimeoutMs`.
 */
export interface IncomingFile {
  /**
   * The same whenever the same peer offers the same contents, also after a reload. It is safe to
   * use as a file name.
   */
  readonly id: string
  /** The file's name, as the sender gave it. */
  readonly name: string
  /** The file's MIME type, as the sender gave it. */
  readonly type: string
  /** The file's size in bytes. */
  readonly size: number
  /** What the sender passed to `sendFile`. It has not been validated. */
  readonly metadata: unknown
  /**
   * How much of this file an earlier `accept()` has stored on this device. If it is above 0, the
   * user has accepted the file before.
   */
  readonly receivedBytes: number
  /**
   * Receives the whole file. With a persistent identity, it continues from what an earlier page has
   * received of the same file.
   *
   * @throws {WaypostError} `reset` if the sender cancels, `peer-unreachable` if it leaves, and
   * `timeout` if the offer has expired.
   * @example
   * files.on('file', async (offer) => show(await offer.accept()))
   */
  accept(options?: Transfer): Promise<File>
  /**
   * Accepts the file as a stream, which begins at byte `offset`. Use this for files that do not fit
   * into memory.
   *
   * @example
   * files.on('file', (offer) => offer.stream().pipeTo(destination))
   */
  stream(options?: Transfer & { readonly offset?: number }): ByteStream['readable']
  /**
   * Declines the offer. The sender's `sendFile()` reports the error `declined`.
   *
   * @example
   * files.on('file', async (offer) => {
   *   if (offer.size > 100_000_000) offer.decline()
   *   else show(await offer.accept())
   * })
   */
  decline(): void
}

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

/** The events of `channel.on()`. */
export interface ChannelEvents<Message, Reply, From> {
  /**
   * A message or request arrived. The listener's result is the reply to a request. While a promise
   * that the listener returned is pending, backpressure slows the sender down.
   */
  // biome-ignore lint/suspicious/noConfusingVoidType: a listener may return nothing
  message(message: Message, info: MessageInfo<From>): Reply | void | Promise<Reply | void>
  /** A peer opened a stream. */
  stream(stream: ByteStream, info: { readonly from: From }): void
  /** A peer offers a file. */
  file(file: IncomingFile, info: { readonly from: From }): void
  /**
   * Reports the progress of a message on `waypost.channel()`, whichever path it took: `delivered`
   * and then `handled`, or else `failed` or `expired`. Each state is reported once, and only after
   * `send()` has settled. Receipts require a persistent identity, and are stored until the channel
   * has a listener.
   */
  receipt(receipt: MailReceipt): void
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
   * finished with it, whether or not a person has seen it. `failed` means that it was refused, and
   * `expired` that no device had confirmed it when its `ttlMs` ended.
   */
  readonly state: 'delivered' | 'handled' | 'failed' | 'expired'
}
>>>>>>> next
