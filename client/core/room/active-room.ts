// A room that this client is in, from the start of the join until its socket has closed. It owns
// the room's connection (room-connection.ts). For each member that the connection reports, it
// checks the member's user, creates a link, and then informs the application's *view*
// (room-view.ts), which is behind the public `Room`. A room that only features have joined has no
// view, and is hidden from the application.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { isReservedName } from '../../../protocol/core/base/names.ts'
import { withDeadline } from '../../../protocol/core/base/promises.ts'
import { NO_BYTES } from '../../../protocol/core/base/units.ts'
import type { LogEntry, Resumption } from '../../../protocol/core/room/client/log-reader.ts'
import type { EndReason } from '../../../protocol/core/room/client/machine.ts'
import type { Departure, KnownMember } from '../../../protocol/core/room/client/roster.ts'
import { hasPasswordProof } from '../../../protocol/core/room/key/credentials.ts'
import { type Hello, makeHello } from '../../../protocol/core/session/handshake/hello.ts'
import type { HandleState } from '../api.ts'
import { nowMs } from '../base/clock.ts'
import { setDeadline } from '../base/deadline.ts'
import { loadCode } from '../base/lazy-code.ts'
import type { Endpoint, RoomStatus } from '../base/types.ts'
import { toRoomError } from '../edge/socket-error.ts'
import type { PeerLink } from '../link/peer-link.ts'
import type { ClientServices, Membership } from './key-session-types.ts'
import {
  type ConnectionListener,
  RoomConnection,
  type RoomConnectionOptions,
  wrongPasswordError,
} from './room-connection.ts'

const loadPasswords = () => loadCode(() => import('./password-filter.ts'))

export interface ActiveRoomOwner extends ClientServices {
  readonly allRooms: Set<ActiveRoom>
  /** Checks the member's key against its user. This must precede any use of its access. */
  checkUser(room: RoomConnection, member: KnownMember): void
  readonly streams:
    | { closeRoom(room: string): Promise<void>; failAll(link: PeerLink): void }
    | undefined
  /**
   * Called when we start leaving. From then on, joining the same name creates a new room. `leaving`
   * resolves when our last messages have been delivered.
   */
  roomLeft(room: ActiveRoom, leaving: Promise<void>): void
  /** Called when the socket has closed and will not reconnect. */
  roomEnded(room: ActiveRoom): void
}

/** Receives the events of a room on behalf of the application. */
export interface ApplicationView {
  arrived(member: KnownMember): void
  departed(member: KnownMember, departure: Departure): void
  /** The member has lost its socket, or either of us has reconnected. */
  reachChanged(member: KnownMember): void
  /** The member's entry in the roster changed. */
  described(member: KnownMember): void
  /** The member has sent us something through the relay. */
  markAlive(member: KnownMember): void
  /** Reads what is sent to the whole room through the edge. See sealed-frames.ts. */
  readonly frames: {
    /** We have a new socket, and the entries of the room's log that we have missed follow. */
    resumed(resumption: Resumption): void
    /** The next entry of the log in which the edge orders joins, leaves and room-wide messages. */
    logged(entry: LogEntry): void
    open(kind: 'unreliable', sender: KnownMember, frame: Uint8Array): Promise<void>
    readonly keys: { receive(from: Endpoint, message: Uint8Array): void }
  }
  /** Resolves when the members that were in the room before us are listed. */
  readonly ready: Promise<void>
  /** If the room closed although we did not leave it, `error` is the cause. */
  stateChanged(state: HandleState, error?: WaypostError): void
  readonly delivery: {
    resend(): void
    end(error: WaypostError): void
  }
}

/**
 * How long we wait for our last messages to be delivered when leaving. This allows for a handshake
 * over a slow relay.
 */
const FLUSH_TIMEOUT_MS = 1_000

/** Without credentials, we join as a guest, who has no presence and does not get the room key. */
export interface ActiveRoomOptions extends Partial<RoomConnectionOptions> {
  readonly password?: string | undefined
}

export class ActiveRoom {
  readonly name: string
  readonly password: string | undefined
  readonly connection: RoomConnection
  readonly membership: Membership
  state: HandleState = 'connecting'
  readonly #owner: ActiveRoomOwner
  /** Settles when we have entered the room for the first time, or cannot. */
  readonly #entering = Promise.withResolvers<void>()
  #isStarted = false
  /** `joinRoom` sets this when the application joins the room. */
  view: ApplicationView | undefined
  /** Set once `leave` has been called. */
  #leaving: Promise<void> | undefined
  /** True if the client has joined a room of this name again while we were leaving. */
  #isReplaced = false
  /** Number of `join()` calls that are waiting for us to enter the room. */
  #waitingCalls = 0
  /** When the password's key was derived, or Infinity. The edge is not contacted before that. */
  #passwordReadyAtMs = Number.POSITIVE_INFINITY

  constructor(
    name: string,
    owner: ActiveRoomOwner,
    { password, credentials = NO_BYTES, ...connectionOptions }: ActiveRoomOptions = {},
  ) {
    this.name = name
    this.password = password
    this.membership = { name, credentials }
    this.#owner = owner

    const { network, identity, edges } = owner.parts
    this.connection = new RoomConnection(
      {
        name,
        network,
        identity,
        edges,
        credentials,
        metadata: NO_BYTES,
        firstJoinWithinMs: Number.POSITIVE_INFINITY,
        onConnecting: () => owner.links.prepareDirect(),
        ...connectionOptions,
      },
      this.#createListener(),
    )

    owner.allRooms.add(this)
    this.#entering.promise.catch(() => {}) // The error is reported to each caller of `wait()`.
  }

  /**
   * Starts joining. Later calls do nothing. A *hello* is our first handshake message, which travels
   * with the join. Pass it if `connect()` has already begun this join with one.
   */
  start(hello?: Promise<Hello>): void {
    if (this.#isStarted) {
      return
    }

    this.#isStarted = true

    if (this.password === undefined) {
      // Only the application's rooms create links at once, so only they send a hello.
      const ourHello = this.isHidden ? undefined : (hello ?? makeHello(this.#owner.parts.suite))
      void this.connection.start(ourHello)
      return
    }

    loadPasswords()
      .then((code) => code.joinWithPassword(this, this.#owner))
      .then(() => {
        this.#passwordReadyAtMs = nowMs()
      })
      .catch((error) => this.fail(error))
  }

  /** Abandons the join with the given error. */
  fail(error: unknown): void {
    this.#entering.reject(error)
    this.#setState('closed')
    void this.leave()
  }

  /** True while only features have joined the room. */
  get isHidden(): boolean {
    return this.view === undefined
  }

  /** All other endpoints in the room. */
  get members(): readonly KnownMember[] {
    // In a room with a password, password-filter.ts has put its filter in place of our listener.
    // Only that filter has `proven`, the members that know the password.
    const { machine, listener: passwordFilter } = this.connection

    return [...machine.roster.members()].filter(
      (member) => passwordFilter.proven?.has(member) ?? true,
    )
  }

  get status(): RoomStatus {
    const { name, state, members, connection } = this
    return {
      name,
      state,
      peers: members.length,
      waitingBytes: connection.machine.outgoing.waitingBytes,
    }
  }

  /**
   * Resolves when we are in the room. Each caller has its own timeout and signal, and the join is
   * cancelled once no caller is waiting.
   */
  wait(signal: AbortSignal | undefined, timeoutMs: number): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    this.#waitingCalls++

    const cancelDeadline = setDeadline({ timeoutMs, signal }, (reason) => {
      if (reason === 'timeout' && this.state === 'connected') {
        // We are in the room, and were only waiting for the presence of some members. They will
        // cause `join` events instead.
        resolve()
      } else if (reason === 'timeout') {
        reject(this.#timeoutError(timeoutMs))
      } else {
        const message = `joining '${this.name}' was aborted`
        reject(new WaypostError(reason, message, { cause: signal?.reason }))
      }

      this.#waitingCalls--

      if (this.#waitingCalls === 0 && this.state === 'connecting') {
        void this.leave()
      }
    })

    void this.#entering.promise
      .then(() => this.view?.ready)
      .then(resolve, reject)
      .finally(cancelDeadline)

    return promise
  }

  /**
   * Returns the error for a join that has timed out. It names the step that took the time: waiting
   * for members to confirm the password, deriving a key from the password, or reaching the edge.
   */
  #timeoutError(timeoutMs: number): WaypostError {
    // As in `members`, the listener has this property only if it is the password filter.
    const { listener: passwordFilter, problem, edge } = this.connection
    if (passwordFilter.timeoutError) {
      return passwordFilter.timeoutError
    }

    // The edge is not to blame if deriving the password's key has left it less than half of the
    // timeout, or no time at all.
    const hasEdgeHadLittleTime = nowMs() - this.#passwordReadyAtMs < timeoutMs / 2
    if (this.password && !problem && hasEdgeHadLittleTime) {
      return new WaypostError('timeout', `preparing the password of '${this.name}' took too long`)
    }

    return toRoomError('unreachable', this.name, problem, edge)
  }

  // ---- leaving ----------------------------------------------------------------------------------

  /**
   * Leaves the room once our last messages have been delivered and `sending` has settled, or after
   * one second at the latest.
   */
  leave(sending?: Promise<unknown>): Promise<void> {
    if (this.#leaving === undefined) {
      this.#leaving = this.#leave(sending)
      this.#owner.roomLeft(this, this.#leaving)
    }

    return this.#leaving
  }

  /**
   * Called when the client joins the same room again. This instance stops reconnecting to deliver
   * its last messages, because reconnecting would make the edge close the new instance's socket.
   */
  markReplaced(): void {
    this.#isReplaced = true
    if (this.connection.machine.state !== 'joined') {
      this.connection.dispatch({ kind: 'leave' })
    }
  }

  async #leave(sending?: Promise<unknown>): Promise<void> {
    if (this.view || sending) {
      const closingStreams = this.view && this.#owner.streams?.closeRoom(this.name)
      await withDeadline(Promise.all([sending, closingStreams]), FLUSH_TIMEOUT_MS, () => {})
    }

    this.connection.dispatch({ kind: 'leave' })
  }

  // ---- events of the connection -----------------------------------------------------------------

  #createListener(): ConnectionListener {
    const { links, dropped } = this.#owner

    return {
      entered: (isRejoin) => this.#onEntered(isRejoin),
      interrupted: () => this.#onInterrupted(),
      arrived: (member, hello) => this.#onArrived(member, hello),
      departed: (member, departure) => this.#onDeparted(member, departure),
      described: (member) => {
        this.#owner.checkUser(this.connection, member)
        this.view?.described(member)
      },
      reachChanged: (member) => {
        links.roomChanged(member.connectionId)
        this.view?.reachChanged(member)
      },
      resumed: (resumption) => this.view?.frames.resumed(resumption),
      logged: (entry) => this.view?.frames.logged(entry),
      throttled: () => this.view?.delivery.resend(),
      received: (as, member, payload) => this.#onReceived(as, member, payload),
      dropped,
      ended: (reason, cause, edge) => this.#onEnded(reason, cause, edge),
    }
  }

  #onEntered(isRejoin: boolean): void {
    const isFirstJoinWithoutPassword = !isRejoin && this.password === undefined
    if (isFirstJoinWithoutPassword && this.#needsPassword()) {
      return this.fail(wrongPasswordError(this.name))
    }

    const { links } = this.#owner
    links.roomChanged()
    if (!isRejoin && !this.isHidden) {
      links.connectAll(this.members)
    }

    this.#setState('connected')
    this.#entering.resolve()
  }

  /**
   * Called when we have joined without a password, to find out whether the room has one. It counts
   * as protected only if every member has a password, and at least one of them is connected.
   * Otherwise a single member could lock an open room. The rooms of features have no password.
   */
  #needsPassword(): boolean {
    const { members } = this
    return (
      !isReservedName(this.name) &&
      members.some(({ attendance }) => attendance === 'present') &&
      members.every(({ credentials }) => hasPasswordProof(credentials))
    )
  }

  #onInterrupted(): void {
    // A newer instance of this room exists, so this one must not reconnect.
    if (this.#isReplaced) {
      this.connection.dispatch({ kind: 'leave' })
    }

    this.#owner.links.roomChanged()

    if (this.state === 'connected') {
      this.#setState('reconnecting')
    } else {
      // We had not finished entering, so the room's state does not change. The view must still
      // learn that the members listed so far are out of reach.
      for (const member of this.members) {
        this.view?.reachChanged(member)
      }
    }
  }

  #onArrived(member: KnownMember, hello: Uint8Array | undefined): void {
    this.#owner.checkUser(this.connection, member)

    const isApplicationRoom = !this.isHidden
    const link = this.#owner.links.arrived(this.connection, member, isApplicationRoom)
    if (hello !== undefined) {
      link.receiveHello(this.connection, hello)
    }

    this.view?.arrived(member)
  }

  #onDeparted(member: KnownMember, departure: Departure): void {
    const { links } = this.#owner
    links.departed(this.connection, member, departure)
    this.view?.departed(member, departure)
  }

  /**
   * `relay` carries a link's encrypted traffic, `signal` its WebRTC negotiation, and `broadcast` an
   * unreliable message to the whole room.
   */
  #onReceived(
    as: 'relay' | 'signal' | 'broadcast',
    member: KnownMember,
    payload: Uint8Array,
  ): void {
    const link = this.#owner.links.all.get(member.connectionId)
    if (as === 'relay') {
      this.view?.markAlive(member)
      link?.receiveRelayed(this.connection, payload)
    } else if (as === 'signal') {
      link?.receiveSignal(payload)
    } else {
      void this.view?.frames.open('unreliable', member, payload)
    }
  }

  #setState(state: HandleState, error?: WaypostError): void {
    if (this.state === state) {
      return
    }

    this.state = state
    this.view?.stateChanged(state, error)
  }

  #onEnded(endReason: EndReason, cause: unknown, edge: URL): void {
    // If our own later join has replaced the socket, we have simply left.
    const reason = this.#isReplaced && endReason === 'superseded' ? 'left' : endReason
    const error = toRoomError(reason, this.name, cause, edge)

    this.#entering.reject(error)
    this.view?.delivery.end(error)
    this.#setState('closed', reason === 'left' ? undefined : error)

    // The room has ended without `leave`, which would have closed its streams.
    if (this.view && !this.#leaving) {
      void this.#owner.streams?.closeRoom(this.name)
    }

    this.#owner.roomEnded(this)
  }
}
