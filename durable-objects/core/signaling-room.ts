// The Durable Object behind a signaling room. It feeds socket events to the room's state machine
// (protocol/core/room/server/machine.ts) and performs the resulting effects. All state lives in the
// sockets' attachments, so the room writes nothing to storage.
//
// A *pass* proves a peer's identity to the edge. On a closed edge, each socket also has a *lease*,
// which says what its user may do and until when. Features such as monitoring follow the room's
// effects through *observers*.

import type { RevokedUser } from '../../protocol/core/access/grant.ts'
import type { Lease } from '../../protocol/core/access/lease.ts'
import type { PassSecrets } from '../../protocol/core/admission/pass-secret.ts'
import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { parseJsonFields } from '../../protocol/core/base/json.ts'
import { networkOfRoom, roomObjectName } from '../../protocol/core/base/names.ts'
import { connectionsMax } from '../../protocol/core/edge/rate-limit/limits.ts'
import { memoized } from '../../protocol/core/edge/settings/setting-types.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import {
  ROOM_SETTINGS,
  type RoomSettings,
  roomConfig,
} from '../../protocol/core/room/server/config.ts'
import type {
  JoinSource,
  RoomEffect,
  RoomInput,
} from '../../protocol/core/room/server/host-interface.ts'
import { RoomMachine } from '../../protocol/core/room/server/machine.ts'
import type { ConnectedMember, Endpoint } from '../../protocol/core/room/server/member.ts'
import { JOIN_HEADER, NEW_PASS_HEADER } from '../../protocol/core/room/upgrade-headers.ts'
import { tryDecodeFeatureMessage } from '../../protocol/core/wire/feature-message.ts'
import { encode, type JoinFrame, tryDecode } from '../../protocol/core/wire/frames.ts'
import { accessFrame, type Connection, Connections } from './connections.ts'
import { EdgeObject } from './edge-object.ts'
import type { BanTest, ObservedRoom, Refusal, RoomObserver } from './feature.ts'
import { FrameBatcher } from './frame-batcher.ts'
import type { LeasedSockets } from './leased-sockets.ts'
import { renewedPassFrame } from './pass-renewal.ts'
import { SocketObject } from './socket-object.ts'
import { ABNORMAL_CLOSURE, type Closure, type SocketSettings } from './sockets.ts'
import { BAD_REQUEST, BUSY, type Upgrade } from './upgrade.ts'

interface Settings extends RoomSettings, PassSecrets, SocketSettings {}

const readConfig = memoized(Object.keys(ROOM_SETTINGS) as (keyof RoomSettings)[], roomConfig)

export class SignalingRoom extends SocketObject<Settings> {
  protected readonly className = 'SignalingRoom'
  protected readonly sockets: LeasedSockets<Connection>
  readonly #connections: Connections
  readonly #machine: RoomMachine
  readonly #batcher: FrameBatcher
  readonly #drops = new DropCounts()
  /** The features that observe this room, keyed by name. */
  readonly #observers = new Map<string, RoomObserver>()
  #awakeUntilMs = 0
  #awakeTimer: ReturnType<typeof setTimeout> | undefined

  constructor(ctx: DurableObjectState, env: Settings) {
    super(ctx, env)
    this.#connections = new Connections(ctx, env, {
      beforeClose: (connection, closure) => this.#onClosed(connection, closure),
      onPeerClosed: (peer) => this.#dispatch({ kind: 'ban', peer }),
      onAccessChanged: (connection, lease) => this.#announceNewAccess(connection, lease),
      onRevoked: (user) => this.#banAbsentDevices(user),
    })

    this.sockets = this.#connections.sockets
    const name = ctx.id.name ?? ''
    const network = networkOfRoom(name)
    const isGroup = name.startsWith(roomObjectName(network, GROUP_PREFIX))
    this.#machine = new RoomMachine(this.#connections, readConfig(env), isGroup)
    this.#batcher = new FrameBatcher(this.#connections, (connection) =>
      this.#dispatch({ kind: 'slowReader', member: connection.member }),
    )

    const room = this.#createObservedRoom(network)
    for (const feature of EdgeObject.features) {
      const observer = feature.observeRoom?.(room)
      if (observer !== undefined) {
        this.#observers.set(feature.name, observer)
      }
    }
  }

  /** Returns the part of this room that features may use. */
  #createObservedRoom(network: string): ObservedRoom {
    const connections = this.#connections

    return {
      ctx: this.ctx,
      env: this.env,
      network,
      close: (peer, refusal) => this.sockets.closePeer(peer, refusal),
      get memberCount() {
        return connections.count
      },
      hasClosedStale: () => this.sockets.hasClosedStale,
      members: () => connections.all(),
      regionOf: (member) => connections.regionOf(member),
      payerOf: (member) => connections.payerOf(member),
      noteOf: (member) => connections.noteOf(member),
      saveNote: (member, note) => connections.saveNote(member, note),
      leaseOf: (member) => connections.leaseOf(member),
      banWhere: (isBanned, refusal) => this.#banWhere(isBanned, refusal),
    }
  }

  // ---- socket events ----------------------------------------------------------------------------

  protected accept(upgrade: Upgrade): Refusal | undefined {
    const { headers, lease } = upgrade
    const join = parseJoinHeader(headers)
    if (join === undefined) {
      return BAD_REQUEST
    }

    if (!this.sockets.admits(upgrade.caller)) {
      return BUSY
    }

    for (const observer of this.#observers.values()) {
      const refusal = observer.admit?.(join, lease)
      if (refusal !== undefined) {
        return refusal
      }
    }

    const access = lease && accessFrame(join, lease)
    this.#dispatch({ kind: 'join', join, access, source: this.#describeSource(upgrade) }, upgrade)
    return undefined
  }

  /** Tells the machine how many more sockets the client's IP address may open, if it is limited. */
  #describeSource({ caller: { address } }: Upgrade): JoinSource | undefined {
    const limit = connectionsMax(this.env)
    if (address === undefined || limit === 0) {
      return undefined
    }

    return { hash: address, placesLeft: limit - this.sockets.find('address', address).length }
  }

  protected override onRefused({ code }: Refusal): void {
    this.#notifyObservers([{ kind: 'refuseJoin', code }], Date.now())
  }

  override webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): void {
    this.sockets.closeExpired()

    const connection = this.sockets.of(socket)
    if (connection === undefined) {
      return
    }

    if (typeof message === 'string') {
      return this.#dispatch({ kind: 'text', from: connection.member, length: message.length })
    }

    this.#dispatch({ kind: 'message', from: connection.member, bytes: new Uint8Array(message) })
  }

  /** A closure has a `refusal` if the room ended the socket, and none if the client did. */
  #onClosed({ member }: Connection, closure: Closure): void {
    const { refusal, retryAfterMs = 0, code = ABNORMAL_CLOSURE } = closure
    if (refusal === undefined) {
      this.#dispatch({ kind: 'disconnect', member, code })
    } else {
      this.#dispatch({ kind: 'close', member, code: refusal, retryAfterMs })
    }
  }

  // ---- calls from the Worker --------------------------------------------------------------------

  /** Called by the Worker when it has denied access to an endpoint that tried to reconnect. */
  revoke(endpoint: Endpoint): void {
    this.sockets.closeExpired()
    this.#dispatch({ kind: 'refused', endpoint })
  }

  /** Lists the members that have a live socket, in the order in which they connected. */
  connected(): { readonly peer: Uint8Array; readonly user: string }[] {
    this.sockets.closeExpired()
    const connections = this.#connections
    const silentBeforeMs = Date.now() - readConfig(this.env).presenceTimeoutMs

    const isLive = (member: ConnectedMember) =>
      Math.max(member.activeAtMs, connections.lastPingMs(member)) >= silentBeforeMs

    return [...connections.all()]
      .filter(isLive)
      .sort((one, other) => one.connectedAtMs - other.connectedAtMs)
      .map((member) => ({ peer: member.peer, user: connections.leaseOf(member)?.user ?? '{}' }))
  }

  /**
   * Passes data from a feature's code in the Worker or in another object to that feature's observer
   * in this room.
   */
  callFeature(feature: string, data: unknown): void {
    this.#observers.get(feature)?.call?.(data)
  }

  /** Called by the health route to check that objects of this class are working. */
  probe(): { readonly members: number; readonly drops: ReturnType<DropCounts['all']> } {
    return { members: this.#connections.count, drops: this.#drops.all() }
  }

  // ---- the machine ------------------------------------------------------------------------------

  /**
   * Runs one input through the machine, and performs the effects. For a join, `joining` is the
   * upgrade that the machine accepts or refuses.
   */
  #dispatch(input: RoomInput, joining?: Upgrade): void {
    const nowMs = Date.now()
    this.#batcher.begin(nowMs)

    const effects = this.#machine.receive(input, nowMs)
    for (const effect of effects) {
      this.#perform(effect, nowMs, joining)
    }

    this.#batcher.end()

    if ('from' in input) {
      this.#reportToAdmissions(input.from, effects)
    }

    this.#notifyObservers(effects, nowMs)
    this.#stayAwake(nowMs)
  }

  #perform(effect: RoomEffect, nowMs: number, joining: Upgrade | undefined): void {
    switch (effect.kind) {
      case 'send': {
        const connection = this.#connections.connectionOf(effect.to)
        if (connection !== undefined) {
          this.#batcher.send(connection, effect.frame)
        }

        return
      }

      case 'sendAll': {
        const except = effect.except && this.#connections.connectionOf(effect.except)
        const options = { isLossy: effect.lossy, only: effect.only }
        const skipped = this.#batcher.sendAll(except, effect.frame, options)
        if (skipped > 0) {
          this.#countDrop('slow-receiver', skipped, nowMs)
        }

        return
      }

      case 'save': {
        const connection = this.#connections.connectionOf(effect.member)
        if (connection !== undefined) {
          this.#batcher.save(connection)
        }

        return
      }

      case 'reduceUnread': {
        const connection = this.#connections.connectionOf(effect.member)
        if (connection !== undefined) {
          connection.unreadBytes = Math.max(0, connection.unreadBytes - effect.bytes)
        }

        return
      }

      case 'accept':
        if (joining !== undefined) {
          this.#addMember(effect.member, joining)
        }
        return

      case 'refuseJoin':
        return joining?.refuse({ code: effect.code, retryAfterMs: 0 })

      case 'remove': {
        // The slot may be empty already, or belong to a later member.
        const connection = this.#connections.connectionOf(effect.member)
        if (connection?.member !== effect.member) {
          return
        }

        this.#batcher.finish(connection)
        this.#connections.remove(connection, effect.code, effect.retryAfterMs)
        return
      }

      case 'checkBan':
        return this.ctx.waitUntil(this.sockets.closePeerIfBanned(effect.peer))

      case 'renewPass':
        return this.ctx.waitUntil(this.#renewPass(effect.member))

      case 'featureMessage':
        return this.#deliverToFeature(effect.from, effect.message, nowMs)

      case 'drop':
        return this.#drops.count(effect.reason)
    }
  }

  #addMember(member: ConnectedMember, upgrade: Upgrade): void {
    // A member that resumes first gets the frames that were queued for its previous socket.
    const previous = this.#connections.connectionOf(member)
    if (previous !== undefined) {
      this.#batcher.finish(previous)
    }

    const connection = this.#connections.add(member, upgrade)

    const pass = upgrade.headers.get(NEW_PASS_HEADER)
    if (pass !== null) {
      this.#batcher.send(connection, encode({ kind: 'pass', pass }))
    }

    if (upgrade.lease !== undefined) {
      this.#announceAccess(connection, upgrade.lease)
    }
  }

  /** Renews a member's pass. The member may leave while the pass is being signed. */
  async #renewPass(member: ConnectedMember): Promise<void> {
    if (!this.sockets.areCurrent) {
      return
    }

    const network = networkOfRoom(this.ctx.id.name ?? '')
    const passFrame = await renewedPassFrame(this.env, network, member.peer)

    const connection = this.#connections.connectionOf(member)
    if (connection?.member !== member) {
      return
    }

    this.#batcher.begin(Date.now())
    this.#batcher.send(connection, passFrame)
    this.#batcher.end()
  }

  /**
   * Keeps the object in memory for as long as the machine asks, by setting a timer that does
   * nothing. A pending timer prevents hibernation, and that time is billed, so the machine rarely
   * asks.
   */
  #stayAwake(nowMs: number): void {
    const untilMs = this.#machine.awakeUntilMs
    if (untilMs === this.#awakeUntilMs) {
      return
    }

    this.#awakeUntilMs = untilMs

    if (this.#awakeTimer !== undefined) {
      clearTimeout(this.#awakeTimer)
    }

    this.#awakeTimer = untilMs > nowMs ? setTimeout(() => {}, untilMs - nowMs) : undefined
  }

  // ---- access -----------------------------------------------------------------------------------

  /**
   * Sends a new member's rights to the existing members, and sends the existing members' rights to
   * the new member. This must happen before the join is announced and the roster is sent.
   */
  #announceAccess(joiner: Connection, lease: Lease): void {
    this.#batcher.sendAll(joiner, accessFrame(joiner.member, lease))
    for (const [socket, { member }] of this.sockets.all) {
      const memberLease = this.sockets.leaseOf(socket)
      if (memberLease !== undefined) {
        this.#batcher.send(joiner, accessFrame(member, memberLease))
      }
    }
  }

  /** Tells everyone that a member's rights have changed with the renewal of its lease. */
  #announceNewAccess(connection: Connection, lease: Lease): void {
    this.#batcher.begin(Date.now())
    this.#batcher.sendAll(undefined, accessFrame(connection.member, lease))
    this.#batcher.end()
  }

  /** Bans the matching members, both the connected ones and those that have no socket right now. */
  #banWhere(isBanned: BanTest, refusal: Refusal): void {
    for (const member of [...this.#connections.all()]) {
      if (isBanned(member.peer, this.#connections.leaseOf(member))) {
        this.sockets.closePeer(member.peer, refusal)
      }
    }

    this.#banAbsentWhere(isBanned)
  }

  /**
   * After a revocation, bans the user's members that have no socket right now. Otherwise a revoked
   * device could drop its socket to avoid the check, and keep its links and its key.
   */
  #banAbsentDevices({ userId, peerIds }: RevokedUser): void {
    this.#banAbsentWhere((peer, lease) => {
      const isRevokedPeer = peerIds.includes(peerIdText(peer))
      return isRevokedPeer || parseJsonFields(lease?.user ?? '')?.userId === userId
    })
  }

  /**
   * Bans the matching members that have no socket. Such a member has no lease, so the test is given
   * the member's last `access` frame, which describes the same user.
   */
  #banAbsentWhere(isBanned: BanTest): void {
    this.#dispatch({
      kind: 'banWhere',
      isBanned: (peer, access) => {
        const frame = tryDecode(access)
        return isBanned(peer, frame?.kind === 'access' ? frame : undefined)
      },
    })
  }

  // ---- features ---------------------------------------------------------------------------------

  /**
   * Reports a member's activity and dropped frames to features such as the blacklist. Activity
   * means that the message caused a frame to be sent or dropped.
   */
  #reportToAdmissions({ peer }: ConnectedMember, effects: readonly RoomEffect[]): void {
    let isActive = false
    for (const effect of effects) {
      isActive ||= effect.kind === 'send' || effect.kind === 'sendAll' || effect.kind === 'drop'

      if (effect.kind === 'drop') {
        this.sockets.admissions.dropped(peer, effect.reason)
      }

      if (effect.kind === 'remove' && effect.code === 'flooding') {
        this.sockets.admissions.dropped(peer, effect.code)
      }
    }

    if (isActive) {
      this.sockets.admissions.peerActive(peer)
    }
  }

  #notifyObservers(effects: readonly RoomEffect[], nowMs: number): void {
    for (const observer of this.#observers.values()) {
      observer.observe(effects, nowMs)
    }
  }

  /** Counts a frame that was dropped outside the state machine. */
  #countDrop(reason: DropReason, times: number, nowMs: number): void {
    this.#drops.count(reason, times)
    this.#notifyObservers([{ kind: 'drop', reason, times }], nowMs)
  }

  /** A message that is malformed, or names no feature that takes messages, counts as an offence. */
  #deliverToFeature(from: ConnectedMember, message: Uint8Array, nowMs: number): void {
    const { feature = '', bytes = message } = tryDecodeFeatureMessage(message) ?? {}
    const observer = this.#observers.get(feature)

    const reason =
      observer?.receive === undefined ? 'unexpected' : observer.receive(from, bytes, nowMs)
    if (reason === undefined) {
      return
    }

    this.#countDrop(reason, 1, nowMs)
    this.sockets.admissions.dropped(from.peer, reason)
  }
}

function parseJoinHeader(headers: Headers): JoinFrame | undefined {
  const bytes = fromBase64url(headers.get(JOIN_HEADER) ?? '')
  const frame = bytes && tryDecode(bytes)
  return frame?.kind === 'join' ? frame : undefined
}
