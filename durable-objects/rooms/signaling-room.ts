// The Durable Object behind a signaling room. It feeds socket events to the room's state machine,
// performs the resulting effects, and shows them to the features that observe the room. Only the
// members without a socket are kept in storage.
//
// The machine (protocol/rooms/server/README.md) knows only members. connections.ts pairs each
// member with its socket, and partyserver holds the sockets (room-server.ts).

import type { RevokedUser } from '../../protocol/core/access/grant.ts'
import type { Lease } from '../../protocol/core/access/lease.ts'
import type { PassSecrets } from '../../protocol/core/admission/pass-secret.ts'
import { DropCounts, type DropReason } from '../../protocol/core/base/drops.ts'
import { fromBase64url } from '../../protocol/core/base/formats/encoding.ts'
import { parseJsonFields } from '../../protocol/core/base/formats/parsing.ts'
import { roomObjectName } from '../../protocol/core/base/names.ts'
import { getSocketsPerAddressMax } from '../../protocol/core/edge/rate-limit/limits.ts'
import { memoized } from '../../protocol/core/edge/settings/setting-types.ts'
import { peerIdText } from '../../protocol/core/identity/peer-id.ts'
import { tryDecodeFeatureMessage } from '../../protocol/core/wire/feature-message.ts'
import { DENIED } from '../../protocol/core/wire/frame-registry.ts'
import { encode, type JoinFrame, tryDecode } from '../../protocol/core/wire/frames.ts'
import { GROUP_PREFIX } from '../../protocol/rooms/origin.ts'
import { ROOM_SETTINGS, type RoomSettings, roomConfig } from '../../protocol/rooms/server/config.ts'
import type {
  IpAllowance,
  RoomEffect,
  RoomInput,
} from '../../protocol/rooms/server/host-interface.ts'
import { RoomMachine } from '../../protocol/rooms/server/machine.ts'
import type { Endpoint, Member } from '../../protocol/rooms/server/member.ts'
import { lastActivityMs } from '../../protocol/rooms/server/roster.ts'
import { JOIN_HEADER, NEW_PASS_HEADER } from '../../protocol/rooms/upgrade-headers.ts'
import { EdgeObject, type TimedAnswer, timeCall } from '../core/edge-object.ts'
import type { BanTest, ObservedRoom, Refusal, RoomObserver } from '../core/feature.ts'
import { renewedPassFrame } from '../core/pass-renewal.ts'
import { SocketFailures } from '../core/report-failure.ts'
import type { LeasedSockets } from '../core/sockets/leased-sockets.ts'
import type { Closure, SocketSettings } from '../core/sockets/sockets.ts'
import { BAD_REQUEST, BUSY, refuseOtherRouter, SocketRequest } from '../core/sockets/upgrade.ts'
import { tracedFetch } from '../core/tracing.ts'
import { type Connection, Connections, encodeAccessFrame } from './connections.ts'
import { FrameBatcher } from './frame-batcher.ts'
import { RoomServer } from './room-server.ts'

interface Settings extends RoomSettings, PassSecrets, SocketSettings {}

const readConfig = memoized(Object.keys(ROOM_SETTINGS) as (keyof RoomSettings)[], roomConfig)

/** What is listed for a member if the edge has no access control, and so knows no users. */
const NO_USER_JSON = '{}'

export class SignalingRoom extends RoomServer<Settings> {
  protected readonly sockets: LeasedSockets<Connection>
  readonly #failures = new SocketFailures(this.ctx, this.env, 'rooms')
  readonly #connections: Connections
  #machine: RoomMachine
  readonly #batcher: FrameBatcher
  readonly #drops = new DropCounts()
  /** By the name of their feature. */
  readonly #observers = new Map<string, RoomObserver>()

  constructor(ctx: DurableObjectState, env: Settings & Cloudflare.Env) {
    super(ctx, env)
    this.#connections = new Connections(ctx, env, this.socketStore, {
      beforeClose: (connection, closure) => this.#beforeClose(connection, closure),
      onPeerBanned: (peer) => this.#dispatch({ kind: 'ban', peer }),
      onRenewed: () => this.#dispatch({ kind: 'leaseRenewed' }),
      onAccessChanged: (connection, lease, previous) =>
        this.#announceRights(connection, lease, previous),
      // The user's sockets are checked separately. This bans its members that have none right now.
      onRevoked: (user) => this.#banAbsentDevices(user),
    })

    this.sockets = this.#connections.sockets

    this.#machine = this.#createMachine()
    this.#batcher = new FrameBatcher(this.#connections, (connection) =>
      this.#dispatch({ kind: 'slowReader', member: connection.member }),
    )

    const room = this.#createObservedRoom()
    for (const feature of EdgeObject.features) {
      const observer = feature.observeRoom?.(room)
      if (observer !== undefined) {
        this.#observers.set(feature.name, observer)
      }
    }
  }

  #createMachine(): RoomMachine {
    // A group is a hidden room in which the peers of a mesh find each other.
    const groupPrefix = roomObjectName(this.sockets.network, GROUP_PREFIX)
    const isGroup = (this.ctx.id.name ?? '').startsWith(groupPrefix)
    return new RoomMachine(this.#connections, readConfig(this.env), { isGroup })
  }

  // ---- socket events ----------------------------------------------------------------------------

  /** Only the Worker calls this, after it has admitted the client. */
  override async fetch(request: Request): Promise<Response> {
    return (
      refuseOtherRouter(request) ??
      tracedFetch(this.ctx, this.env, 'SignalingRoom', request, () =>
        this.#join(new SocketRequest(request)),
      )
    )
  }

  /**
   * Checks a client before its socket is accepted, so that one address cannot fill the object with
   * refused sockets which it never closes. The machine then has the last word.
   */
  async #join(request: SocketRequest): Promise<Response> {
    this.sockets.closeExpired()

    const join = parseJoinHeader(request.headers)
    if (join === undefined) {
      return this.#refuse(request, BAD_REQUEST)
    }

    const ban = await this.sockets.bans.guards.checkPeer(join.peer)
    const refusal = ban ?? this.#checkJoin(join, request)
    if (refusal !== undefined) {
      return this.#refuse(request, refusal)
    }

    const { server, client } = await this.acceptSocket(this.#connections.createTags(request, join))
    const source = this.#getIpAllowance(request)
    const code = this.#dispatchJoin({ kind: 'join', join, source }, server, request)
    if (code === undefined) {
      return request.respondWith(client)
    }

    // A client in Node gets no close event for a hibernatable socket that we close before it has
    // sent anything (workerd 1.20261208.1). So we end that one here, and refuse on another.
    client.accept()
    client.close()
    return request.refuse({ code, retryAfterMs: 0 })
  }

  #checkJoin(join: JoinFrame, { caller, lease }: SocketRequest): Refusal | undefined {
    // A client that was admitted under other settings closes all sockets. The room then also has to
    // forget the members that had none.
    const { fingerprint } = this.sockets
    const isAdmitted = this.sockets.tryAdmit(caller)
    if (this.sockets.fingerprint !== fingerprint) {
      this.#machine = this.#createMachine()
    }

    if (!isAdmitted) {
      return BUSY
    }

    for (const observer of this.#observers.values()) {
      const refusal = observer.checkJoin?.(join, lease)
      if (refusal !== undefined) {
        return refusal
      }
    }

    return undefined
  }

  /** Returns how many more sockets the client's IP address may open, if that is limited. */
  #getIpAllowance({ caller }: SocketRequest): IpAllowance | undefined {
    const ipHash = caller.address
    const limit = getSocketsPerAddressMax(this.env)
    const isLimitDisabled = limit === 0
    if (ipHash === undefined || isLimitDisabled) {
      return undefined
    }

    return { hash: ipHash, remainingMembers: limit - this.sockets.find('address', ipHash).length }
  }

  #refuse(request: SocketRequest, refusal: Refusal): Response {
    this.#notifyObservers([{ kind: 'refuseJoin', code: refusal.code }], Date.now())
    return request.refuse(refusal)
  }

  override onMessage(socket: WebSocket, message: ArrayBuffer | string): void {
    this.#failures.watch(this.sockets.tagsOf(socket), () => this.#receive(socket, message))
  }

  #receive(socket: WebSocket, message: ArrayBuffer | string): void {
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

  override onClose(socket: WebSocket, code: number, reason: string): void {
    this.sockets.closeExpired()
    this.sockets.handleClose(socket, code, reason)
  }

  /** A closure has a `refusal` if the room ended the socket, and none if the client did. */
  #beforeClose({ member }: Connection, closure: Closure): void {
    if (closure.refusal === undefined) {
      this.#dispatch({ kind: 'socketClosed', member, code: closure.code })
    } else {
      const { refusal, retryAfterMs } = closure
      this.#dispatch({ kind: 'evict', member, code: refusal, retryAfterMs })
    }
  }

  override async onAlarm(): Promise<void> {
    this.sockets.closeExpired()
    this.#dispatch({ kind: 'alarm' })

    await this.#connections.rows.clearIfEmpty()
  }

  // ---- calls from the Worker --------------------------------------------------------------------

  // These four are the same as in the other objects that hold sockets (socket-object.ts).

  async renewLease(id: string, lease: Lease): Promise<boolean> {
    return (await this.sockets.renew(id, lease)) !== 'revoked'
  }

  hasSocketsOf(userId: string): boolean {
    return this.sockets.hasSocketsOf(userId)
  }

  recheckSockets(user: RevokedUser): boolean {
    return this.sockets.recheckSockets(user)
  }

  timed(method: string, args: readonly unknown[]): Promise<TimedAnswer> {
    return timeCall(this, method, args)
  }

  /** Called when a peer that has joined here is banned. Resolves to false if it has failed. */
  refreshBans(): Promise<boolean> {
    this.sockets.closeExpired()
    return this.sockets.bans.guards.refresh()
  }

  /** Ends the membership of a tab that tried to reconnect, and that the Worker has refused. */
  revoke(endpoint: Endpoint): void {
    this.sockets.closeExpired()
    this.#dispatch({ kind: 'reconnectRefused', endpoint })
  }

  /** Lists the members that have a live socket, oldest first, each with its user as JSON. */
  listConnected(): { readonly peer: Uint8Array; readonly user: string }[] {
    this.sockets.closeExpired()
    const connections = this.#connections
    const silentBeforeMs = Date.now() - readConfig(this.env).presenceTimeoutMs

    return [...connections.all()]
      .filter((member) => lastActivityMs(connections, member) >= silentBeforeMs)
      .sort((one, other) => one.changedAtMs - other.changedAtMs)
      .map((member) => ({
        peer: member.peer,
        user: connections.leaseOf(member)?.user ?? NO_USER_JSON,
      }))
  }

  /**
   * Passes data from a feature's code in the Worker or in another object to that feature's observer
   * in this room.
   */
  callFeature(feature: string, data: unknown): void {
    this.#observers.get(feature)?.onObjectMessage?.(data)
  }

  /** Called by the health route to check that objects of this class are working. */
  probe(): { readonly members: number; readonly drops: ReturnType<DropCounts['all']> } {
    return { members: this.#connections.count, drops: this.#drops.all() }
  }

  // ---- the machine ------------------------------------------------------------------------------

  #dispatch(input: RoomInput): void {
    this.#run(input, (effect, nowMs) => this.#perform(effect, nowMs))
  }

  /** The machine answers a join with `accept`, or with `refuseJoin`, whose code we return. */
  #dispatchJoin(input: RoomInput, socket: WebSocket, request: SocketRequest) {
    let refusal: Refusal['code'] | undefined

    this.#run(input, (effect, nowMs) => {
      if (effect.kind === 'accept') {
        this.#addMember(effect.member, socket, request)
      } else if (effect.kind === 'refuseJoin') {
        refusal = effect.code
      } else {
        this.#perform(effect, nowMs)
      }
    })

    return refusal
  }

  /** Runs one input through the machine, and performs its effects as one batch. */
  #run(input: RoomInput, perform: (effect: RoomEffect, nowMs: number) => void): void {
    const nowMs = Date.now()
    this.#batcher.begin(nowMs)

    const effects = this.#machine.receive(input, nowMs)
    for (const effect of effects) {
      perform(effect, nowMs)
    }

    this.#batcher.end()

    if (input.kind === 'message' || input.kind === 'text') {
      this.#reportConduct(input.from, effects)
    }

    this.#notifyObservers(effects, nowMs)
  }

  /** A member's connection may be gone by now, and effects for that member are then skipped. */
  #perform(effect: RoomEffect, nowMs: number): void {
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
        const options = { except, isLossy: effect.lossy }
        const skipped = this.#batcher.broadcast(effect.frame, options)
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

      case 'reduceUnread':
        return this.#connections.connectionOf(effect.member)?.outbox.reduceUnread(effect.bytes)

      case 'remove': {
        const connection = this.#connections.connectionOf(effect.member)
        if (connection !== undefined) {
          this.#batcher.flushBeforeClose(connection)
          this.#connections.remove(connection, effect.code, effect.retryAfterMs)
        }

        return
      }

      case 'putRow': {
        const { member, record } = effect
        const payer = this.#connections.payerOf(member)
        return this.#connections.rows.put(member.address, [this.sockets.fingerprint, record], payer)
      }

      case 'deleteRow':
        return this.#connections.rows.delete(effect.address)

      case 'setAlarm':
        return this.#connections.rows.setAlarm(effect.atMs)

      case 'checkBan':
        return this.ctx.waitUntil(this.sockets.bans.closePeerIfBanned(effect.peer))

      case 'renewPass':
        return this.ctx.waitUntil(this.#renewPass(effect.member))

      case 'featureMessage':
        return this.#deliverToFeature(effect.from, effect.message, nowMs)

      case 'drop':
        return this.#drops.count(effect.reason)
    }
  }

  #addMember(member: Member, socket: WebSocket, { headers, lease }: SocketRequest): void {
    // A member that resumes may still have its previous socket, which `add` is about to close. We
    // first send the frames that were queued for that socket.
    const previous = this.#connections.findReplacedBy(member)
    if (previous !== undefined) {
      this.#batcher.flushBeforeClose(previous)
    }

    const connection = this.#connections.add(member, socket, lease)

    // If the Worker has issued a pass during the upgrade, we hand it on to the client.
    const pass = headers.get(NEW_PASS_HEADER)
    if (pass !== null) {
      this.#batcher.send(connection, encode({ kind: 'pass', pass }))
    }

    if (lease !== undefined) {
      this.#announceJoiner(connection, lease)
    }
  }

  async #renewPass(member: Member): Promise<void> {
    // During a deployment, the Worker that admitted this member may have had other settings, such
    // as another PASS_SECRET. We must not vouch for the member under ours, so it gets no new pass.
    if (!this.sockets.wereAdmittedUnderOwnSettings) {
      return
    }

    const passFrame = await renewedPassFrame(this.env, this.sockets.network, member.peer)

    // The member may have left while the pass was being signed.
    const connection = this.#connections.connectionOf(member)
    if (connection === undefined) {
      return
    }

    this.#batcher.begin(Date.now())
    this.#batcher.send(connection, passFrame)
    this.#batcher.end()
  }

  // ---- rights and bans --------------------------------------------------------------------------
  //
  // A member's rights come from its lease. The members enforce each other's rights themselves,
  // because the edge cannot read their messages.

  /**
   * Sends a new member's rights to the existing members, and sends the existing members' rights to
   * the new member. It runs inside the join's batch of frames, ahead of the announcement and the
   * roster.
   */
  #announceJoiner(joiner: Connection, lease: Lease): void {
    this.#batcher.broadcast(encodeAccessFrame(joiner.member, lease), { except: joiner })

    for (const member of this.#connections.all()) {
      const memberLease = this.#connections.leaseOf(member)
      if (memberLease !== undefined) {
        this.#batcher.send(joiner, encodeAccessFrame(member, memberLease))
      }
    }
  }

  /** Tells everyone that a renewal has changed a member's rights. This is a batch of its own. */
  #announceRights(connection: Connection, lease: Lease, previous: Lease): void {
    this.#batcher.begin(Date.now())
    this.#batcher.broadcast(encodeAccessFrame(connection.member, lease))
    this.#batcher.end()

    // The right to send decides a member's rank in the choice of a host. With its old term, a
    // promoted member would outrank the current host, so we make it reconnect, which keeps its
    // membership and gives it a new term (protocol/rooms/host-election.ts).
    const changedRights = lease.denied ^ previous.denied
    if ((changedRights & DENIED.send) !== 0) {
      this.sockets.close(connection.socket, 'lease-ended')
    }
  }

  /** Bans the matching members, both the connected ones and those that have no socket right now. */
  #banWhere(isBanned: BanTest, refusal: Refusal): void {
    const connected: Member[] = [...this.#connections.all()]
    for (const member of connected) {
      if (isBanned(member.peer, this.#connections.leaseOf(member))) {
        this.sockets.bans.closePeer(member.peer, refusal)
      }
    }

    this.#banAbsentWhere(isBanned)
  }

  /**
   * After a revocation, bans the user's members that have no socket right now. Otherwise a revoked
   * device could drop its socket to avoid the check, and keep its links and its key.
   */
  #banAbsentDevices({ userId, peerIds }: RevokedUser): void {
    this.#banAbsentWhere((peer, rights) => {
      const isRevokedPeer = peerIds.includes(peerIdText(peer))
      return isRevokedPeer || (rights !== undefined && extractUserId(rights.user) === userId)
    })
  }

  /**
   * Bans the matching members that have no socket. Such a member has no lease, so the test is given
   * the member's last `access` frame, which describes the same user.
   */
  #banAbsentWhere(isBanned: BanTest): void {
    // The machine applies this input only to members without a socket.
    this.#dispatch({
      kind: 'banWhere',
      isBanned: (peer, access) => {
        const frame = tryDecode(access)
        return isBanned(peer, frame?.kind === 'access' ? frame : undefined)
      },
    })
  }

  /** The features that ban peers judge a member's message by the effects that it has had. */
  #reportConduct(member: Member, effects: readonly RoomEffect[]): void {
    const { guards } = this.sockets.bans

    for (const effect of effects) {
      // A frame that we cannot decode may come from a page that is newer than this edge.
      if (effect.kind === 'drop' && effect.reason !== 'malformed') {
        guards.onDropped(member.peer, effect.reason, this.#connections.payerOf(member))
      }

      if (effect.kind === 'remove' && effect.code === 'flooding') {
        guards.onDropped(member.peer, effect.code, this.#connections.payerOf(member))
      }
    }

    const isActive = effects.some(
      ({ kind }) => kind === 'send' || kind === 'sendAll' || kind === 'drop',
    )
    if (isActive) {
      guards.onPeerActive(member.peer)
    }
  }

  // ---- features ---------------------------------------------------------------------------------

  #createObservedRoom(): ObservedRoom {
    const { ctx, env, sockets } = this
    const connections = this.#connections

    return {
      ctx,
      env,
      network: sockets.network,
      close: (peer, refusal) => sockets.bans.closePeer(peer, refusal),
      banWhere: (isBanned, refusal) => this.#banWhere(isBanned, refusal),
      droppedSocketsOnWake: () => sockets.droppedSocketsOnWake,

      get memberCount() {
        return connections.count
      },
      members: () => connections.all(),
      regionOf: (member) => connections.regionOf(member),
      payerOf: (member) => connections.payerOf(member),
      leaseOf: (member) => connections.leaseOf(member),
      noteOf: (member) => connections.noteOf(member),
      saveNote: (member, note) => connections.saveNote(member, note),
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

  /** A message that no feature understands is no offence, because a newer page may send it. */
  #deliverToFeature(from: Member, message: Uint8Array, nowMs: number): void {
    const decoded = tryDecodeFeatureMessage(message)
    const observer = decoded && this.#observers.get(decoded.feature)
    const reason =
      decoded && observer?.onMemberMessage
        ? observer.onMemberMessage(from, decoded.bytes, nowMs)
        : 'unexpected'
    if (reason !== undefined) {
      this.#countDrop(reason, 1, nowMs)
    }
  }
}

function parseJoinHeader(headers: Headers): JoinFrame | undefined {
  const bytes = fromBase64url(headers.get(JOIN_HEADER) ?? '')
  const frame = bytes && tryDecode(bytes)
  return frame?.kind === 'join' ? frame : undefined
}

/** Both a lease and an `access` frame hold the user's id and claims as JSON. */
function extractUserId(userJson: string): unknown {
  return parseJsonFields(userJson)?.userId
}
