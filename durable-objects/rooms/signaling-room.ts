// The Durable Object of one room. Peers join it over a WebSocket, and it relays their signals and
// encrypted messages to each other until they leave.
//
// `RoomMachine` (protocol/rooms/server/README.md) makes the decisions. This class turns each event
// into an input for it, and performs the effects that it returns. The room hibernates while it is
// idle: a connected member is saved with its socket, and only one without a socket takes a row.
// `RoomServer`, which is built on partyserver, receives the requests and calls the `on…` methods.

import type { PassSecrets } from '../../protocol/core/admission/pass-secret.ts'
import { roomObjectName } from '../../protocol/core/base/names.ts'
import type { JoinFrame } from '../../protocol/core/wire/frames.ts'
import { GROUP_PREFIX } from '../../protocol/rooms/origin.ts'
import { type RoomSettings, roomConfig } from '../../protocol/rooms/server/config.ts'
import type { RoomEffect, RoomInput } from '../../protocol/rooms/server/host-interface.ts'
import { RoomMachine } from '../../protocol/rooms/server/machine.ts'
import type { Endpoint, Member } from '../../protocol/rooms/server/member.ts'
import { lastActivityMs } from '../../protocol/rooms/server/roster.ts'
import type { Refusal } from '../core/feature.ts'
import type { Closure, SocketSettings } from '../core/sockets/sockets.ts'
import type { SocketRequest } from '../core/sockets/upgrade.ts'
import { type Connection, Connections } from './connections.ts'
import { FrameBatcher } from './frame-batcher.ts'
import { MemberAccess } from './member-access.ts'
import { RoomObservers } from './observers.ts'
import { RoomServer } from './room-server.ts'

interface RoomEnv extends RoomSettings, PassSecrets, SocketSettings {}

/** What is listed for a member if the edge has no access control, and so knows no users. */
const NO_USER_JSON = '{}'

export class SignalingRoom extends RoomServer<RoomEnv> {
  /** Pairs each member with its socket, and restores both after hibernation. */
  readonly #connections: Connections = new Connections(this.ctx, this.env, this.socketStore, {
    beforeClose: ({ member }, closure) => this.#leave(member, closure),
    onPeerBanned: (peer) => this.#dispatch({ kind: 'ban', peer }),
    onRenewed: () => this.#dispatch({ kind: 'leaseRenewed' }),
    onAccessChanged: (...change) => this.#access.announceRights(...change),
    onRevoked: (user) => this.#access.banAbsentDevices(user),
    // All sockets have been closed. A new machine also forgets the members that had none.
    onSettingsChanged: () => {
      this.#machine = this.#createMachine()
    },
  })
  protected readonly sockets = this.#connections.sockets
  #machine = this.#createMachine()

  /** Combines the frames for each member into few WebSocket messages. */
  readonly #batcher = new FrameBatcher(this.#connections, ({ member }) =>
    this.#dispatch({ kind: 'slowReader', member }),
  )
  /** Announces each member's rights, and removes the members that are banned or revoked. */
  readonly #access = new MemberAccess(this.env, this.#connections, this.#batcher, (input) =>
    this.#dispatch(input),
  )
  /** The optional features that watch this room, such as monitoring. */
  readonly #observers = new RoomObservers(this.ctx, this.env, this.#connections, this.#access)

  // ---- join -------------------------------------------------------------------------------------

  /**
   * Admits a client before its socket is accepted, so that one address cannot fill the object with
   * refused sockets which it never closes. The Worker has checked who the client is, and
   * `RoomServer` that it is not banned. The machine has the last word, as when the room is full.
   */
  protected async onJoin(join: JoinFrame, request: SocketRequest): Promise<Response> {
    const refusal = this.sockets.admit(request.caller) ?? this.#observers.checkJoin(join, request)
    if (refusal !== undefined) {
      return this.refuse(request, refusal)
    }

    const { server, client } = await this.acceptSocket(this.#connections.createTags(request, join))
    const machineRefusal = this.#dispatchJoin(join, server, request)
    if (machineRefusal === undefined) {
      return request.respondWith(client)
    }

    // A client in Node gets no close event for a hibernatable socket that we close before it has
    // sent anything (workerd 1.20261208.1). So we end that one here, and refuse on another.
    client.accept()
    client.close()
    return request.refuse(machineRefusal)
  }

  /** The machine answers a join with `accept`, or with `refuseJoin`, whose refusal we return. */
  #dispatchJoin(join: JoinFrame, socket: WebSocket, request: SocketRequest) {
    const source = this.#connections.getIpAllowance(request)
    let refusal: Refusal | undefined

    this.#run({ kind: 'join', join, source }, (effect, nowMs) => {
      if (effect.kind === 'accept') {
        this.#addMember(effect.member, socket, request)
      } else if (effect.kind === 'refuseJoin') {
        refusal = { ...effect, retryAfterMs: 0 }
      } else {
        this.#perform(effect, nowMs)
      }
    })

    return refusal
  }

  #addMember(member: Member, socket: WebSocket, request: SocketRequest): void {
    // A member that resumes may still have its previous socket, which `add` is about to close. We
    // first send the frames that were queued for that socket.
    const previous = this.#connections.findReplacedBy(member)
    if (previous !== undefined) {
      this.#batcher.flushBeforeClose(previous)
    }

    const connection = this.#connections.add(member, socket, request.lease)
    this.#access.introduce(connection, request)
  }

  protected refuse(request: SocketRequest, refusal: Refusal): Response {
    this.#observers.notify([{ kind: 'refuseJoin', code: refusal.code }], Date.now())
    return request.refuse(refusal)
  }

  // ---- relay ------------------------------------------------------------------------------------

  /** The machine finds the recipients, and answers with the effects `send` and `sendAll`. */
  protected onRelay(connection: Connection, message: ArrayBuffer | string): void {
    if (typeof message === 'string') {
      return this.#dispatch({ kind: 'text', from: connection.member, length: message.length })
    }

    this.#dispatch({ kind: 'message', from: connection.member, bytes: new Uint8Array(message) })
  }

  // ---- leave ------------------------------------------------------------------------------------

  /**
   * `sockets` calls this when a client has closed its socket, or with a `refusal` when we close it,
   * as after a ban. The machine decides whether to keep the member's place while it reconnects.
   */
  #leave(member: Member, closure: Closure): void {
    if (closure.refusal === undefined) {
      this.#dispatch({ kind: 'socketClosed', member, code: closure.code })
    } else {
      const { refusal, retryAfterMs } = closure
      this.#dispatch({ kind: 'evict', member, code: refusal, retryAfterMs })
    }
  }

  /** Ends the membership of a tab that tried to reconnect, and that the Worker has refused. */
  revoke(endpoint: Endpoint): void {
    this.#dispatch({ kind: 'reconnectRefused', endpoint })
  }

  /** Times out the members that have lost their socket, and have not come back. */
  protected async onTimeout(): Promise<void> {
    this.#dispatch({ kind: 'alarm' })

    await this.#connections.rows.clearIfEmpty()
  }

  // ---- the machine and its effects --------------------------------------------------------------

  #createMachine(): RoomMachine {
    // A group is a hidden room in which the peers of a mesh find each other.
    const groupPrefix = roomObjectName(this.sockets.network, GROUP_PREFIX)
    const isGroup = (this.ctx.id.name ?? '').startsWith(groupPrefix)
    return new RoomMachine(this.#connections, roomConfig(this.env), { isGroup })
  }

  #dispatch(input: RoomInput): void {
    this.#run(input, (effect, nowMs) => this.#perform(effect, nowMs))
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
      this.#access.reportConduct(input.from, effects)
    }

    this.#observers.notify(effects, nowMs)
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
          this.#observers.countDrop('slow-receiver', skipped, nowMs)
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

      case 'putRow':
        return this.#connections.saveAbsent(effect.member, effect.record)

      case 'deleteRow':
        return this.#connections.rows.delete(effect.address)

      case 'setAlarm':
        return this.#connections.rows.setAlarm(effect.atMs)

      case 'checkBan':
        return this.ctx.waitUntil(this.sockets.bans.closePeerIfBanned(effect.peer))

      case 'renewPass':
        return this.ctx.waitUntil(this.#access.renewPass(effect.member))

      case 'featureMessage':
        return this.#observers.deliverFromMember(effect.from, effect.message, nowMs)

      case 'drop':
        return this.#observers.drops.count(effect.reason)
    }
  }

  // ---- other calls from the edge ----------------------------------------------------------------

  /** Lists the members that have a live socket, oldest first, each with its user as JSON. */
  listConnected(): { readonly peer: Uint8Array; readonly user: string }[] {
    const connections = this.#connections
    const silentBeforeMs = Date.now() - roomConfig(this.env).presenceTimeoutMs

    return [...connections.bySocket.values()]
      .filter(({ socket }) => this.sockets.hasAccess(socket))
      .map(({ member }) => member)
      .filter((member) => lastActivityMs(connections, member) >= silentBeforeMs)
      .sort((one, other) => one.changedAtMs - other.changedAtMs)
      .map((member) => ({
        peer: member.peer,
        user: connections.leaseOf(member)?.user ?? NO_USER_JSON,
      }))
  }

  /** Passes data from a feature's code elsewhere in the edge to its observer in this room. */
  callFeature(feature: string, data: unknown): void {
    this.#observers.deliverFromEdge(feature, data)
  }

  /** Called by the health route to check that objects of this class are working. */
  probe() {
    return { members: this.#connections.count, drops: this.#observers.drops.all() }
  }
}
