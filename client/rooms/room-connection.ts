// The client's connection to one room, from the start of the join until its socket has closed. It
// owns the socket and the roster, as the host of protocol/rooms/client/machine.ts, and relays the
// links to the members. If the application has joined the room, the events also go to its `AppRoom`
// (app-room.ts). A *filter* may first hide some members, such as those without the password.
//
// We have *entered* the room once the edge has listed its members. `state` is `loading` until then,
// alternates between `online` and `offline`, and ends as `closed`. `leave()` does not change it
// until our last messages have been delivered.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { CLOSE_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { SMALL_ROOM_PEERS_MAX } from '../../protocol/core/webrtc/negotiation/limits.ts'
import {
  type EndReason,
  type RoomClientEffect,
  type RoomClientInput,
  RoomClientMachine,
  type RoomEvent,
  type RoomEventOf,
} from '../../protocol/rooms/client/machine.ts'
import type { KnownMember } from '../../protocol/rooms/client/roster.ts'
import { findParentOfNewcomer } from '../../protocol/rooms/key-tree.ts'
import { joinSubprotocols } from '../../protocol/rooms/upgrade-headers.ts'
import type { HandleState } from '../core/api.ts'
import { setDeadline } from '../core/base/deadline.ts'
import { type FailureDisplay, loadCode } from '../core/base/lazy-code.ts'
import { MachineRunner } from '../core/base/machine-runner.ts'
import { type CreateSocketQueue, EdgeSocket } from '../core/edge/edge-socket.ts'
import { errorForEndReason } from '../core/edge/socket-error.ts'
import type { Monitor } from '../core/extensions.ts'
import type { PeerLink, Relay } from '../core/link/peer-link.ts'
import type { PasswordFilter } from './password-filter.ts'
import type { RoomServices } from './room-services.ts'

/** What a connection needs from the peering (../runtime/peering.ts). */
interface ConnectionOwner extends RoomServices {
  /** A connection is in this set from its construction until its socket has closed for good. */
  readonly connections: Set<RoomConnection>
  readonly monitor?: Monitor<RoomConnection> | undefined
  readonly streams:
    | {
        onDeparted(member: KnownMember, room: string): void
        closeRoom(room: string): Promise<void>
      }
    | undefined
  /** Checks the member's key against its user. This must precede any use of the member's rights. */
  verifyMember(room: RoomConnection, member: KnownMember): void
  /** Called when a connection has stopped being current. */
  onRoomLeft(): void
}

/** What a connection needs from the application's room (app-room.ts). */
interface ConnectedRoom {
  readonly shared: FailureDisplay & { readonly error: WaypostError | undefined }
  readonly transport: { end(error: WaypostError): void }
  /** Receives the events about members and messages, after the links have been updated. */
  onEvent(event: RoomEvent): void
  /** `error` is the cause if the connection has ended although we did not leave the room. */
  stateChanged(state: HandleState, error?: WaypostError): void
}

/** Hides some members' events from the listener, such as those of members without the password. */
export interface EventFilter {
  /** Receives every event, and calls the connection's `listener` with those that may pass. */
  onEvent(event: RoomEvent): void
}

export interface RoomConnectionOptions {
  /** Without these, we join as a guest, who has no presence and does not get the room key. */
  readonly credentials?: Uint8Array
  readonly password?: string | undefined
  readonly metadata?: Uint8Array | undefined
  readonly firstJoinWithinMs?: number
  /**
   * True if one feature has the connection to itself, and chooses the members that get a link. A
   * member that has lost its socket then counts as gone, and we do not wait for it to return.
   */
  readonly isSelective?: boolean
}

/**
 * The frames that these inputs produce are batched into one WebSocket message per event loop turn.
 */
const BATCHED_INPUTS: ReadonlySet<RoomClientInput['kind']> = new Set([
  'relay',
  'broadcast',
  'append',
  'setMetadata',
])

/** A link that never stops sealing must not hold a batch back for long. */
const SEALING_ROUNDS_MAX = 3

const roomPath = (room: string) => `v1/rooms/${encodeURIComponent(room)}`

export class RoomConnection {
  readonly name: string
  readonly network: string
  readonly machine: RoomClientMachine
  /** The connection id of the room's host, which members.ts sets for the links. */
  hostId?: string
  state: HandleState = 'loading'
  /**
   * True while others can find and share this connection by its room's name. That is never so for a
   * selective one, and ends when we begin to leave, which frees the name for another join.
   */
  isCurrent: boolean
  /** Undefined if only features have joined the room. */
  appRoom: ConnectedRoom | undefined
  /** If false, a feature may close the link to a member although we share this room. */
  keepsLinksInUse = true

  readonly #peering: ConnectionOwner
  readonly #options: RoomConnectionOptions
  readonly #runner: MachineRunner<RoomClientInput, RoomClientEffect>
  readonly #socket: EdgeSocket
  #filter: EventFilter | undefined
  /** Hides the members that lack our password. Undefined until the password's key is derived. */
  #passwordFilter: PasswordFilter | undefined
  /** Settles when we have entered the room for the first time, or cannot. */
  readonly #entering = Promise.withResolvers<void>()
  /** How many calls of `waitUntilJoined` have not timed out or been aborted. */
  #waitingCalls = 0
  /** Set by `leave()`. Resolves when our last messages have been delivered. */
  #leaving: Promise<void> | undefined
  /** True if the client has joined a room of this name again while we are leaving. */
  #isReplaced = false
  /** The frames for this room's relay that links are still sealing. */
  readonly #encrypting = new Set<Promise<unknown>>()
  #isBatchScheduled = false

  constructor(name: string, peering: ConnectionOwner, options: RoomConnectionOptions = {}) {
    const { network, identity, edges } = peering.parts
    const { metadata = NO_BYTES, firstJoinWithinMs = Infinity, isSelective = false } = options

    this.name = name
    this.network = network
    this.isCurrent = !isSelective
    this.#peering = peering
    this.#options = options

    this.#socket = new EdgeSocket({
      edges,
      path: roomPath(name),
      scope: name,
      getPass: (edge, signal) => edge.passForRoom(name, signal),
      dispatch: (input) => this.dispatch(input),
    })

    this.machine = new RoomClientMachine({
      peer: identity.bytes,
      session: identity.session,
      sessionSecret: identity.sessionSecret,
      credentials: options.credentials,
      metadata,
      random: Math.random,
      firstJoinWithinMs,
      dropsLostMembers: isSelective,
      hearsDirectly: (member) => peering.links.findByEndpoint(member)?.isKnownOnline ?? false,
    })

    this.#runner = new MachineRunner(this.machine, (effect) => this.#perform(effect))
    this.#entering.promise.catch(() => {}) // `waitUntilJoined` reports the error.
    peering.connections.add(this)
  }

  /** All other endpoints in the room. */
  get members(): readonly KnownMember[] {
    const members = [...this.machine.roster.members()]
    return members.filter((member) => this.#passwordFilter?.isVisible(member) ?? true)
  }

  /** The most likely reason why the socket is not connected. */
  get disconnectCause(): unknown {
    return this.#socket.cause
  }

  // ---- joining ----------------------------------------------------------------------------------

  /** Call this before `start`, so that no event gets past the filter. */
  setFilter(filter: EventFilter): void {
    this.#filter = filter
  }

  /** Call this before `start`. The edge has a separate room for each tag. */
  setPasswordTag(tag: string, createQueue: CreateSocketQueue): void {
    this.#socket.createQueue = createQueue
    this.#socket.setPath(`${roomPath(this.name)}?tag=${tag}`)
  }

  start(appRoom?: ConnectedRoom): void {
    this.appRoom = appRoom
    this.#start().catch((error) => this.#fail(error))
  }

  async #start(): Promise<void> {
    const { password, credentials = NO_BYTES } = this.#options
    const { links, parts } = this.#peering
    const options = {
      retryWhile: () => this.#leaving === undefined && this.machine.state !== 'ended',
      shownOn: this.appRoom?.shared,
    }

    // The application's join carries our card, so that the members can send to us at once. It
    // follows over each link if its code is still loading, or if it is that of a persistent
    // identity, which is too large.
    if (parts.suite.kem.load !== undefined) {
      loadCode(() => links.ownKeys.card(), options).catch(parts.failures.reporter('making a card'))
    } else if (this.appRoom !== undefined && !parts.isPersistent) {
      this.dispatch({ kind: 'setHello', hello: await links.ownKeys.cardFrame('both') })
    }

    // This sets the room's address, our proof of the password, and the filter.
    if (password !== undefined) {
      const code = await loadCode(() => import('./password-filter.ts'), options)
      this.#passwordFilter = await code.protectRoom(
        { password, connection: this },
        credentials,
        this.#peering,
      )
    }

    this.dispatch({ kind: 'start' })
  }

  /** Gives up before we have entered the room. */
  #fail(error: WaypostError): void {
    this.#entering.reject(error)
    void this.leave()
    this.#setState('closed', error)
  }

  /**
   * Resolves when we have entered the room, for a feature. Each caller has its own timeout and
   * signal. If all of them give up first, we leave, unless the application is in the room too.
   */
  waitUntilJoined(signal: AbortSignal | undefined, timeoutMs: number): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    this.#waitingCalls++

    const cancelDeadline = setDeadline({ timeoutMs, signal }, (reason) => {
      const message = `joining '${this.name}' was aborted`
      const isAborted = reason === 'aborted'
      reject(
        isAborted
          ? new WaypostError(reason, message, { cause: signal?.reason })
          : this.timeoutError(timeoutMs),
      )

      this.#waitingCalls--
      if (this.#waitingCalls === 0 && this.state === 'loading' && this.appRoom === undefined) {
        void this.leave()
      }
    })

    void this.#entering.promise.then(resolve, reject).finally(cancelDeadline)
    return promise
  }

  /** A join that has timed out was held up either by its password or by the edge. */
  timeoutError(timeoutMs: number): WaypostError {
    // We contact the edge only after deriving the password's key. If that left it less than half of
    // the time, we blame the derivation, unless the socket is known to have failed.
    const msSinceKey = this.#passwordFilter?.ageMs ?? 0
    const wasKeyLate = this.#options.password !== undefined && msSinceKey < timeoutMs / 2
    if (wasKeyLate && !this.disconnectCause) {
      return new WaypostError('timeout', `preparing the password of '${this.name}' took too long`)
    }

    return this.#errorFor('unreachable')
  }

  #errorFor(reason: EndReason): WaypostError {
    return errorForEndReason(reason, this.name, this.disconnectCause, this.#socket.edge.url)
  }

  // ---- leaving ----------------------------------------------------------------------------------

  /**
   * Leaves the room once our last messages have been delivered, or after one second at the latest.
   * `sending` is further work for which the socket must stay open, such as a closing client's
   * notices that its streams have ended.
   */
  leave(sending?: Promise<unknown>): Promise<void> {
    if (this.#leaving === undefined) {
      this.#leaving = this.#leave(sending)
      this.#freeName()
    }

    return this.#leaving
  }

  #freeName(): void {
    if (this.isCurrent) {
      this.isCurrent = false
      this.#peering.onRoomLeft()
    }
  }

  /** Called when the client joins the same room again, which matters if we are leaving. */
  markReplaced(): void {
    this.#isReplaced = this.#leaving !== undefined
    this.#leaveNowIfReplacedAndOffline()
  }

  /**
   * A replaced connection may finish leaving on its socket. Without one it leaves at once,
   * because reconnecting would make the edge close the socket of its successor.
   */
  #leaveNowIfReplacedAndOffline(): void {
    const hasSocket = this.machine.state === 'joined'
    if (this.#isReplaced && !hasSocket) {
      this.dispatch({ kind: 'leave' })
    }
  }

  async #leave(sending?: Promise<unknown>): Promise<void> {
    // With nothing to deliver, we leave at once. Otherwise we wait, and a timeout is no error.
    if (this.appRoom !== undefined || sending !== undefined) {
      await withDeadline(Promise.all([sending, this.#closeStreams()]), CLOSE_TIMEOUT_MS, () => {})
    }

    this.#peering.monitor?.beforeLeaving(this)
    this.dispatch({ kind: 'leave' })
  }

  /** Streams belong to the application's channels, so a feature's room has none. */
  #closeStreams(): Promise<void> | undefined {
    return this.appRoom === undefined ? undefined : this.#peering.streams?.closeRoom(this.name)
  }

  // ---- sending in batches -----------------------------------------------------------------------

  /** Returns the way to a member through this room, for its link. */
  #createRelay(member: KnownMember): Relay & { readonly member: KnownMember } {
    const to = member.connectionId

    return {
      via: 'relay',
      room: this.name,
      member,
      windowBytes: Number.POSITIVE_INFINITY,
      isUp: () => this.machine.canReach(to),
      send: (payload) => this.dispatch({ kind: 'relay', to, payload }),
      holdBatchFor: (sealing) => this.#holdBatchFor(sealing),
      onTrouble: (trouble) => {
        // We may have lost our network, and then the socket is dead too.
        if (trouble === 'silent') {
          this.dispatch({ kind: 'mayBeDead' })
        }

        // The edge would take 30 seconds to notice a frozen member, which is too long for a host.
        if (this.hostId === to) {
          this.dispatch({ kind: 'probe', to })
        }
      },
    }
  }

  dispatch(input: RoomClientInput): void {
    this.#runner.dispatch(input)
    if (BATCHED_INPUTS.has(input.kind)) {
      this.#scheduleBatch()
    }
  }

  /** Makes the next batch wait for a frame that a link is still sealing. */
  #holdBatchFor(sealing: Promise<unknown>): void {
    const forget = () => this.#encrypting.delete(sealing)

    this.#encrypting.add(sealing)
    sealing.then(forget, forget) // The link handles a failure.
  }

  /**
   * Waits for the frames that are still being sealed, and then sends them in one batch with the
   * queued ones. Each finishes in a task of its own, and Cloudflare bills each WebSocket message.
   */
  #scheduleBatch(): void {
    if (this.#isBatchScheduled) {
      return
    }

    this.#isBatchScheduled = true
    void this.#waitForSealing().then(() => {
      this.#isBatchScheduled = false
      this.#runner.dispatch({ kind: 'endOfTurn' })
    })
  }

  /** One frame often leads to the next, as a link's key does to its offer and its candidates. */
  async #waitForSealing(): Promise<void> {
    let rounds = 0
    do {
      await Promise.allSettled(this.#encrypting)
    } while (this.#encrypting.size > 0 && ++rounds < SEALING_ROUNDS_MAX)
  }

  // ---- the machine's effects --------------------------------------------------------------------

  #perform(effect: RoomClientEffect): void {
    switch (effect.kind) {
      case 'openSocket':
        return this.#open(effect)

      case 'passRenewed':
        return this.#socket.setPass(effect.pass)

      case 'banned':
        this.#socket.setBan(banError(effect.retryAfterMs))
        return

      case 'obtainPass':
      case 'passRefused':
      case 'closeSocket':
      case 'sendText':
      case 'sendMessage':
        return this.#socket.perform(effect)

      case 'entered':
        this.#socket.onAccepted()
        return this.#emit(effect)

      case 'interrupted':
        this.#socket.onLost()
        return this.#emit(effect)

      case 'ended':
        this.#runner.stop()
        this.#socket.stop(effect.reason)
        return this.#emit(effect)

      default:
        return this.#emit(effect)
    }
  }

  #emit(event: RoomEvent): void {
    if (this.#filter === undefined) {
      this.listener(event)
    } else {
      this.#filter.onEvent(event)
    }
  }

  /** The request carries our join, and the pass with which the edge admits this client. */
  #open({ socket: socketId, join, pass }: Extract<RoomClientEffect, { kind: 'openSocket' }>): void {
    this.#socket.open(socketId, joinSubprotocols(join, pass))

    // The client is idle until the edge answers. A selective room may never need a direct link.
    if (!this.#options.isSelective) {
      this.#peering.links.prepareDirect()
    }
  }

  // ---- the room's events ------------------------------------------------------------------------

  /** Handles an event that has passed the filter, if there is one. */
  readonly listener = (event: RoomEvent): void => {
    switch (event.kind) {
      case 'entered':
        return this.#onEntered(event)
      case 'interrupted':
        return this.#onInterrupted()
      case 'ended':
        return this.#onEnded(event.reason)
      case 'drop':
        return this.#peering.dropped(event.reason)
      default:
        this.#updateLinks(event)
        return this.appRoom?.onEvent(event)
    }
  }

  /** Passes an event on to the client's links, which all of its rooms share. */
  #updateLinks(event: RoomEvent): void {
    const peering = this.#peering
    const { links } = peering

    switch (event.kind) {
      case 'arrived': {
        const { member, hello } = event
        peering.verifyMember(this, member)
        const link = links.arrived(this, this.#createRelay(member))

        // This delivers the messages that came early, so the link must know the sender's rights.
        if (this.appRoom !== undefined) {
          link.reveal()
        }

        if (hello !== undefined) {
          link.reportKeys()
          link.receiveRelayed(this, hello.slice())
        }

        // We can send to a newcomer first, so it is we who offer it a direct connection.
        const isNewcomer = this.state !== 'loading' && member.credentials.length > 0
        return isNewcomer && this.#connectsEveryone ? link.connect() : undefined
      }

      case 'departed':
        peering.streams?.onDeparted(event.member, this.name)
        return links.departed(this, event.member, event.departure)

      // Messages may still be waiting for its return.
      case 'revoked':
        return links.findByEndpoint(event.endpoint)?.withdraw(this.name)

      case 'entryChanged':
        return peering.verifyMember(this, event.member)

      case 'reachChanged':
        return links.findByEndpoint(event.member)?.refreshRelay(this)

      case 'received':
        if (event.frameKind === 'relay') {
          links.findByEndpoint(event.member)?.receiveRelayed(this, event.payload)
        }
    }
  }

  get #connectsEveryone(): boolean {
    return this.appRoom !== undefined && this.machine.roster.size < SMALL_ROOM_PEERS_MAX
  }

  get #links(): PeerLink[] {
    return this.members.flatMap((member) => this.#peering.links.findByEndpoint(member) ?? [])
  }

  #onEntered({ isRejoin, isHelloSent }: RoomEventOf<'entered'>): void {
    if (!isRejoin && this.#connectsEveryone) {
      for (const link of this.#links) {
        link.awaitOffer()

        if (isHelloSent) {
          link.reportKeys()
        }
      }
    } else if (isHelloSent) {
      // In a large room, only our parent in the key tree has been shown our card.
      const parent = findParentOfNewcomer(this.members)
      const link = parent && this.#peering.links.findByEndpoint(parent)
      link?.reportKeys()
    }

    this.#peering.monitor?.roomEntered(this.name)
    this.#setState('online')
    this.#entering.resolve()
  }

  #onInterrupted(): void {
    this.#leaveNowIfReplacedAndOffline()

    for (const link of this.#links) {
      link.refreshRelay(this)
    }

    if (this.state === 'online') {
      this.#setState('offline')
    } else {
      // We had not entered yet, so the state stays the same. The room must still learn that the
      // members listed so far are out of reach.
      for (const member of this.members) {
        this.appRoom?.onEvent({ kind: 'reachChanged', member })
      }
    }

    this.appRoom?.shared.setFailure(this.#errorFor('unreachable'))
  }

  #setState(state: HandleState, error?: WaypostError): void {
    if (this.state === state) {
      return
    }

    this.state = state
    this.appRoom?.stateChanged(state, error)
  }

  #onEnded(endReason: EndReason): void {
    // If our own later join has replaced the socket, we have simply left.
    const reason = this.#isReplaced && endReason === 'superseded' ? 'left' : endReason
    const error = this.#errorFor(reason)

    this.#entering.reject(error)

    // If a failure has made us leave, `error` says only that we have left.
    this.appRoom?.transport.end(this.appRoom.shared.error ?? error)
    this.#setState('closed', reason === 'left' ? undefined : error)

    // The room has ended without `leave`, which would have closed its streams.
    if (this.#leaving === undefined) {
      void this.#closeStreams()
    }

    this.#peering.connections.delete(this)
    this.#freeName()
  }
}

function banError(retryAfterMs: number): WaypostError {
  const isPermanent = retryAfterMs === 0
  const until = isPermanent ? '' : ` until ${new Date(Date.now() + retryAfterMs).toISOString()}`
  const hint = 'An administrator of the edge can lift the ban.'
  return new WaypostError('not-allowed', `the edge blocks this peer${until}`, {
    retryAfterMs,
    hint,
  })
}
