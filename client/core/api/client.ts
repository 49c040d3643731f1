// The client that `createClient()` returns, with its events and its status.

import type {
  ChannelName,
  DeclaredMessage,
  DeclaredPresence,
  DeclaredReply,
  LoginClaims,
  NameArgument,
} from '../../../protocol/core/base/declarations.ts'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import type { Channel, ChannelOptions } from './channels.ts'
import type { Handle, HandleEvents, On } from './handles.ts'
import type { PeerId, Via } from './peers.ts'
import type { Room, RoomArguments } from './rooms.ts'

/**
 * A client, as returned by `createClient()`. An application usually has one, and opens its rooms,
 * channels and documents through it. Its `state` is `offline` while it cannot reach the edge.
 */
export interface Waypost<Ready extends ReadyWaypost = ReadyWaypost> extends BaseWaypost<Ready> {
  /**
   * Joins a room, creating it if necessary. Each call returns its own `Handle`, at once.
   *
   * The room keeps trying through outages, also if the page opens during one, and while its `error`
   * is `room-full`. It closes with the cause if it is refused for good, such as `not-allowed` if
   * the token does not cover it. Watch `room.state` to show that in your UI.
   *
   * @example
   * const room = waypost.room('lobby', { presence: { name: 'Ada' } })
   * room.on('join', (peer) => console.log(`${peer.presence.name} is here`))
   */
  room<Presence extends object = DeclaredPresence>(
    name: string,
    ...options: RoomArguments<Presence>
  ): Room<Presence>
}

/**
 * A client without `room()`, as returned by the `createClient()` of `waypost/base`. Every `Waypost`
 * is one too. Its `state` is `offline` while it cannot reach the edge.
 */
export interface BaseWaypost<Ready extends ReadyBaseWaypost = ReadyBaseWaypost>
  extends Omit<Handle, 'on'> {
  /**
   * Resolves once the client has its identity. That does not need the edge, except that a user's
   * first start on a device waits up to ten seconds for it. With `auth`, the client first asks your
   * server who is logged in, and starts as the device's last user if there is no answer.
   *
   * @example
   * const { id } = await waypost.ready
   */
  readonly ready: Promise<Ready>
  /** This client's id, which other peers use to address it. It is set once the client is ready. */
  readonly id: PeerId | undefined
  /**
   * The user for whom a closed edge has enrolled this client's persistent identity. It is stored
   * with the identity, so it is also known offline. With `auth`, it is set once the client is
   * ready. Otherwise it is undefined for an ephemeral identity, on an open edge, and until the edge
   * has been reached once.
   */
  readonly userId: string | undefined
  /**
   * With `auth`, the claims that your login handler last gave the user, once the client is ready.
   */
  readonly claims?: LoginClaims['claims'] | undefined
  /**
   * Distinguishes this client from the identity's other tabs and devices. Other peers see it as
   * `peer.connectionId`. It is set once the client is ready.
   */
  readonly connectionId: string | undefined
  /**
   * Returns a channel for messages to any peer that is connected to this client, whatever the room.
   * The same name returns the same channel. After `openMail()`, these channels also reach peers
   * that are offline.
   *
   * @example
   * await waypost.channel('direct').send('Over here', { to: bobId })
   */
  channel<Message = unknown, Reply = unknown, Name extends ChannelName = never>(
    name: NameArgument<Name>,
    options?: ChannelOptions<DeclaredMessage<Name, Message>>,
  ): Channel<DeclaredMessage<Name, Message>, DeclaredReply<Name, Reply>>
  /**
   * Blocks a peer. It disappears from your rooms and documents, and its messages are dropped. A
   * persistent identity remembers its blocked peers.
   *
   * The peer can still read what you send to a whole room. To keep it out, ban it at the edge, or
   * revoke its access with `backend.revoke()`.
   *
   * @example
   * await waypost.block(peer.id)
   * await waypost.block(peer.id, false) // Unblocks the peer.
   */
  block(peer: PeerId, blocked?: boolean): Promise<void>
  /**
   * Closes the client in all tabs, removes this device from the user's list if the edge is
   * reachable, and deletes the identity from this device with its documents and mail. It also
   * works after the client has closed, provided that it was ever ready.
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

/** A client after `await waypost.ready`. */
export interface ReadyWaypost extends Waypost {
  readonly id: PeerId
  readonly connectionId: string
}

/** A client with `auth` after `await waypost.ready`, which always has a user. */
export interface LoggedInWaypost extends ReadyWaypost {
  /** The user whom your login handler has named. */
  readonly userId: string
  /**
   * The claims that your login handler last gave this user. They are stored on the device, so they
   * are also known offline. They can be undefined only if your `Claims` have no required field. The
   * `status` event reports a change.
   */
  readonly claims: LoginClaims['claims']
}

/** Like `ReadyWaypost`, for a client from `waypost/base`. */
export interface ReadyBaseWaypost extends BaseWaypost {
  readonly id: PeerId
  readonly connectionId: string
}

/** Like `LoggedInWaypost`, for a client from `waypost/base`. */
export interface LoggedInBaseWaypost extends ReadyBaseWaypost {
  readonly userId: string
  readonly claims: LoginClaims['claims']
}

/** The options of `waypost.signOut()`. */
export interface SignOutOptions {
  /** Signs out even if edits or mail are lost. With `auth`, the login handler must still answer. */
  readonly discardUnsent?: boolean
  /**
   * How long to wait for unsent edits and mail, in milliseconds. Default: 7 seconds, or 0.3 while
   * the device has no network.
   */
  readonly timeoutMs?: number
}

/** The events of `waypost.on()`. */
export interface ClientEvents extends HandleEvents {
  /** Emitted when the client's status changes, for example when it goes offline. */
  status(status: Status): void
  /**
   * With `auth`, your login handler has granted a room or a document that was refused, or a new
   * right. Open again whatever has failed with `not-allowed`. React's hooks do that for you.
   *
   * @example
   * waypost.on('access', () => {
   *   if (room.error?.code === 'not-allowed') show(waypost.room(room.name))
   * })
   */
  access(): void
  /**
   * The client has closed, and has saved and released everything. `error` says why, such as
   * `signed-out`. It is undefined after your own call of `close()`.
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
   * The type of NAT that this device is behind. After `enableConnections()`, the client detects it
   * during the first attempt at a direct connection.
   */
  readonly nat: 'open' | 'cone' | 'symmetric' | 'udp-blocked' | 'unknown' | undefined
  /**
   * Number of your reliable messages that have not reached a peer or a mailbox yet, including mail
   * that is waiting in the outbox, and the pending posts of rooms and documents with an open feed.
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
