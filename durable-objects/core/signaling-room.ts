// The Durable Object behind a signaling room. It feeds socket events to the room's state machine
// (protocol/core/room/server/machine.ts) and performs the resulting effects. All state lives in the
// sockets' attachments, so the room writes nothing to storage.
//
// A *pass* proves a peer's identity to the edge. If the edge has access control, each socket also
// has a *lease*, which says what its user may do and until when. Features such as monitoring follow
// the room's effects through *observers*.

import type { PassSecrets } from '../../protocol/core/admission/pass-secret.ts'
import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { networkOfRoom, roomObjectName } from '../../protocol/core/base/names.ts'
import { getSocketsPerAddressMax } from '../../protocol/core/edge/rate-limit/limits.ts'
import { memoized } from '../../protocol/core/edge/settings/setting-types.ts'
import { GROUP_PREFIX } from '../../protocol/core/room/origin.ts'
import {
  ROOM_SETTINGS,
  type RoomSettings,
  roomConfig,
} from '../../protocol/core/room/server/config.ts'
import type {
  IpAllowance,
  RoomEffect,
  RoomInput,
} from '../../protocol/core/room/server/host-interface.ts'
import { RoomMachine } from '../../protocol/core/room/server/machine.ts'
import type { ConnectedMember, Endpoint } from '../../protocol/core/room/server/member.ts'
import { JOIN_HEADER, NEW_PASS_HEADER } from '../../protocol/core/room/upgrade-headers.ts'
import { encode, type JoinFrame, tryDecode } from '../../protocol/core/wire/frames.ts'
import { type Connection, Connections, encodeAccessFrame } from './connections.ts'
import type { ObservedRoom, Refusal } from './feature.ts'
import { FrameBatcher } from './frame-batcher.ts'
import type { LeasedSockets } from './leased-sockets.ts'
import { renewedPassFrame } from './pass-renewal.ts'
import { RoomObservers } from './room-observers.ts'
import { RoomRights } from './room-rights.ts'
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
  readonly #rights: RoomRights
  readonly #observers = new RoomObservers()
  #awakeUntilMs = 0
  #awakeTimer: ReturnType<typeof setTimeout> | undefined

  constructor(ctx: DurableObjectState, env: Settings) {
    super(ctx, env)
    this.#connections = new Connections(ctx, env, {
      beforeClose: (connection, closure) => this.#onClosed(connection, closure),
      onPeerClosed: (peer) => this.#dispatch({ kind: 'ban', peer }),
      onAccessChanged: (connection, lease) => this.#rights.announceChange(connection, lease),
      onRevoked: (user) => this.#rights.banAbsentDevices(user),
    })

    this.sockets = this.#connections.sockets
    const name = ctx.id.name ?? ''
    const network = networkOfRoom(name)

    // A *group* is a hidden room in which the peers of a mesh find each other.
    const isGroup = name.startsWith(roomObjectName(network, GROUP_PREFIX))
    this.#machine = new RoomMachine(this.#connections, readConfig(env), { isGroup })
    this.#batcher = new FrameBatcher(this.#connections, (connection) =>
      this.#dispatch({ kind: 'slowReader', member: connection.member }),
    )

    this.#rights = new RoomRights(this.#connections, this.#batcher, (input) =>
      this.#dispatch(input),
    )
    this.#observers.attachTo(this.#createObservedRoom(network))
  }

  // ---- socket events ----------------------------------------------------------------------------

  protected accept(upgrade: Upgrade): Refusal | undefined {
    const { headers, lease } = upgrade
    const join = parseJoinHeader(headers)
    if (join === undefined) {
      return BAD_REQUEST
    }

    if (!this.sockets.tryAdmit(upgrade.caller)) {
      return BUSY
    }

    const refusal = this.#observers.admit(join, lease)
    if (refusal !== undefined) {
      return refusal
    }

    const access = lease && encodeAccessFrame(join, lease)
    this.#dispatch(
      { kind: 'join', join, access, source: this.#describeAddressLimit(upgrade) },
      upgrade,
    )
    return undefined
  }

  /** Tells the machine how many more sockets the client's IP address may open, if it is limited. */
  #describeAddressLimit({ caller: { address } }: Upgrade): IpAllowance | undefined {
    const limit = getSocketsPerAddressMax(this.env)
    if (address === undefined || limit === 0) {
      return undefined
    }

    return { hash: address, remainingMembers: limit - this.sockets.find('address', address).length }
  }

  protected override onRefused({ code }: Refusal): void {
    this.#observers.notify([{ kind: 'refuseJoin', code }], Date.now())
  }

  override webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): void {
    this.sockets.closeExpired()

    const connection = this.sockets.getState(socket)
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
      this.#dispatch({ kind: 'socketClosed', member, code })
    } else {
      this.#dispatch({ kind: 'evict', member, code: refusal, retryAfterMs })
    }
  }

  // ---- calls from the Worker --------------------------------------------------------------------

  /** Called by the Worker when it has denied access to an endpoint that tried to reconnect. */
  revoke(endpoint: Endpoint): void {
    this.sockets.closeExpired()
    this.#dispatch({ kind: 'reconnectRefused', endpoint })
  }

  /** Lists the members that have a live socket, in the order in which they connected. */
  listConnected(): { readonly peer: Uint8Array; readonly user: string }[] {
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
    this.#observers.call(feature, data)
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
      this.#reportConduct(input.from, effects)
    }

    this.#observers.notify(effects, nowMs)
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
          this.#batcher.scheduleSave(connection)
        }

        return
      }

      case 'reduceUnread': {
        const connection = this.#connections.connectionOf(effect.member)
        if (connection !== undefined) {
          this.#batcher.acknowledge(connection, effect.bytes)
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
        // The member's connection may be gone already, or a later member may have taken its place.
        const connection = this.#connections.connectionOf(effect.member)
        if (connection?.member !== effect.member) {
          return
        }

        this.#batcher.flushBeforeClose(connection)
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
      this.#batcher.flushBeforeClose(previous)
    }

    const connection = this.#connections.add(member, upgrade)

    // If the Worker has issued a pass during the upgrade, we hand it on to the client.
    const pass = upgrade.headers.get(NEW_PASS_HEADER)
    if (pass !== null) {
      this.#batcher.send(connection, encode({ kind: 'pass', pass }))
    }

    if (upgrade.lease !== undefined) {
      this.#rights.announceJoiner(connection, upgrade.lease)
    }
  }

  /** Renews a member's pass. The member may leave while the pass is being signed. */
  async #renewPass(member: ConnectedMember): Promise<void> {
    // The Worker that admitted these sockets may have had other settings than this object has now.
    if (!this.sockets.wereAdmittedUnderOwnSettings) {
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

  // ---- features ---------------------------------------------------------------------------------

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
      banWhere: (isBanned, refusal) => this.#rights.banWhere(isBanned, refusal),
    }
  }

  /**
   * Reports a member's activity and dropped frames to features such as the blacklist. Activity
   * means that the message caused a frame to be sent or dropped.
   */
  #reportConduct({ peer }: ConnectedMember, effects: readonly RoomEffect[]): void {
    let isActive = false
    for (const effect of effects) {
      isActive ||= effect.kind === 'send' || effect.kind === 'sendAll' || effect.kind === 'drop'

      if (effect.kind === 'drop') {
        this.sockets.admissions.onDropped(peer, effect.reason)
      }

      if (effect.kind === 'remove' && effect.code === 'flooding') {
        this.sockets.admissions.onDropped(peer, effect.code)
      }
    }

    if (isActive) {
      this.sockets.admissions.onPeerActive(peer)
    }
  }

  /** Counts a frame that was dropped outside the state machine. */
  #countDrop(reason: DropReason, times: number, nowMs: number): void {
    this.#drops.count(reason, times)
    this.#observers.notify([{ kind: 'drop', reason, times }], nowMs)
  }

  /** A message that is malformed, or names no feature that takes messages, counts as an offence. */
  #deliverToFeature(from: ConnectedMember, message: Uint8Array, nowMs: number): void {
    const reason = this.#observers.deliver(from, message, nowMs)
    if (reason === undefined) {
      return
    }

    this.#countDrop(reason, 1, nowMs)
    this.sockets.admissions.onDropped(from.peer, reason)
  }
}

function parseJoinHeader(headers: Headers): JoinFrame | undefined {
  const bytes = fromBase64url(headers.get(JOIN_HEADER) ?? '')
  const frame = bytes && tryDecode(bytes)
  return frame?.kind === 'join' ? frame : undefined
}
