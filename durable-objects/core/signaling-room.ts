// The Durable Object of a signaling room. It gives the room machine (protocol/core/room/machine.ts)
// its sockets. All state is in the sockets' attachments, except the leases of a closed edge.

import { LEASE_HEADER, type Lease, parseLease } from '../../protocol/core/access/lease.ts'
import type { PassSecrets } from '../../protocol/core/crypto/admission/keys.ts'
import { GRANT_BYTES } from '../../protocol/core/crypto/admission/pass.ts'
import { DropCounts, type DropReason } from '../../protocol/core/drops.ts'
import { networkOfRoom, roomObjectName } from '../../protocol/core/names.ts'
import { GROUP_PREFIX } from '../../protocol/core/origin.ts'
import { connectionsMax, type ProtectionSettings } from '../../protocol/core/rate-limit/connection-limit.ts'
import { ROOM_SETTINGS, type RoomSettings, roomConfig } from '../../protocol/core/room/config.ts'
import { type RoomEffect, type RoomInput, RoomMachine } from '../../protocol/core/room/machine.ts'
import type { Member } from '../../protocol/core/room/member.ts'
import { GRANT_HEADER, JOIN_HEADER, NEW_PASS_HEADER } from '../../protocol/core/room/upgrade-headers.ts'
import { memoized } from '../../protocol/core/settings/settings-cache.ts'
import { toBase64url } from '../../protocol/core/wire/base64url.ts'
import { fromBase64url } from '../../protocol/core/wire/base64url-decoder.ts'
import { encode, tryDecode } from '../../protocol/core/wire/codec.ts'
import { tryDecodeFeatureMessage } from '../../protocol/core/wire/feature-message.ts'
import { CLOSE_RECONNECTING } from '../../protocol/core/wire/frame-registry.ts'
import type { JoinFrame } from '../../protocol/core/wire/frames.ts'
import { Admissions } from './admissions.ts'
import { Alarm } from './alarm.ts'
import { type Connection, Connections, regionTags } from './connections.ts'
import { EdgeObject, type TraceSettings, tracedFetch } from './edge-object.ts'
import type { Refusal, RoomObserver } from './feature.ts'
import { FrameBatcher } from './frame-batcher.ts'
import { type LeaseSettings, Leases } from './leases.ts'
import { PassRenewal } from './pass-renewal.ts'
import {
  addressTags,
  answerClose,
  answerKeepAlives,
  closeWith,
  isAtConnectionLimit,
  refuseSocket,
  upgraded,
} from './websocket.ts'

interface Joining {
  readonly socket: WebSocket
  readonly tags: readonly string[]
  /** Sent to the peer with the welcome, if the Worker has just made it. */
  readonly newPass: string | null
  readonly lease: Lease | undefined
}

interface Settings extends RoomSettings, PassSecrets, ProtectionSettings, TraceSettings, LeaseSettings {}

const RULES = [...Object.keys(ROOM_SETTINGS), 'RATE_CONNECTIONS'] as (keyof Settings)[]
const rulesOf = memoized(RULES, (env: Settings) => ({
  config: roomConfig(env),
  connectionsMax: connectionsMax(env),
}))

export class SignalingRoom extends EdgeObject<Settings> {
  readonly #connections: Connections
  readonly #machine: RoomMachine
  readonly #batcher: FrameBatcher
  readonly #drops = new DropCounts()
  readonly #renewal: PassRenewal
  readonly #alarm: Alarm
  readonly #leases: Leases
  readonly #admissions: Admissions
  /** By feature. */
  readonly #observers = new Map<string, RoomObserver>()
  readonly #connectionsMax: number

  constructor(ctx: DurableObjectState, env: Settings) {
    super(ctx, env)
    const rules = rulesOf(env)
    this.#connectionsMax = rules.connectionsMax
    this.#connections = new Connections(ctx)
    const name = ctx.id.name ?? ''
    const network = networkOfRoom(name)
    const isGroup = name.startsWith(roomObjectName(network, GROUP_PREFIX))
    this.#machine = new RoomMachine(this.#connections, rules.config, isGroup)
    this.#batcher = new FrameBatcher(this.#connections, (connection) =>
      this.#receive({ kind: 'slowReader', member: connection.member }),
    )
    this.#renewal = new PassRenewal(env)
    this.#alarm = new Alarm(ctx, false)
    this.#leases = new Leases(ctx, env, this.#alarm)
    const connections = this.#connections
    const room = {
      ctx,
      env,
      network,
      close: (peer: Uint8Array, refusal: Refusal) => this.close(peer, refusal),
      get memberCount() {
        return connections.count
      },
      members: () => connections.all(),
      regionOf: (member: Member) => connections.regionOf(member),
      leaseOf: (member: Member) => {
        this.#catchUp()
        return this.#leases.get(toBase64url(member.session))
      },
    }
    this.#admissions = new Admissions(room)
    for (const { name, observeRoom } of EdgeObject.features) {
      const observer = observeRoom?.(room)
      if (observer !== undefined) this.#observers.set(name, observer)
    }
    answerKeepAlives(ctx)
  }

  /** Called by the Worker only, after it has verified the pass of the peer that joins. */
  override fetch(request: Request): Response | Promise<Response> {
    return tracedFetch(this.ctx, this.env, 'SignalingRoom', request, () => this.#accept(request))
  }

  #accept(request: Request): Response | Promise<Response> {
    const { 0: client, 1: server } = new WebSocketPair()
    const join = joinOf(request)
    const grant = fromBase64url(request.headers.get(GRANT_HEADER) ?? '')
    if (join === undefined || grant?.length !== GRANT_BYTES) {
      refuseSocket(server, 'bad-request')
      return upgraded(client)
    }
    const from = addressTags(request.headers)
    const newPass = request.headers.get(NEW_PASS_HEADER)
    const lease = parseLease(request.headers.get(LEASE_HEADER))
    if (lease !== undefined) this.#catchUp()
    const enter = (refused: Refusal | undefined) => {
      let refusal = refused
      for (const observer of this.#observers.values()) refusal ??= observer.admit?.(join, lease)
      refusal ??= isAtConnectionLimit(this.ctx, from, this.#connectionsMax) ? CROWDED : undefined
      if (refusal === undefined) {
        const tags = [...from, ...regionTags(request.headers)]
        this.#receive({ kind: 'join', join, grant }, { socket: server, tags, newPass, lease })
      } else {
        this.#observe([{ kind: 'refuseJoin', code: refusal.code }], Date.now())
        refuseSocket(server, refusal.code, refusal.retryAfterMs, refusal.detail)
      }
      return upgraded(client)
    }
    const refused = this.#admissions.admit(join.peer)
    return refused instanceof Promise ? refused.then(enter) : enter(refused)
  }

  close(peer: Uint8Array, { code, retryAfterMs }: Refusal): void {
    for (const member of this.#connections.ofPeer(peer))
      this.#receive({ kind: 'close', member, code, retryAfterMs })
  }

  /** Called by other objects of a feature. */
  callFeature(feature: string, data: unknown): void {
    this.#observers.get(feature)?.call?.(data)
  }

  /** Called by the Worker, after it has checked a member's access again. */
  renewLease(id: string, lease: Lease): void {
    this.#catchUp()
    const connection = this.#leases.renew(id, lease) ? this.#byLease().get(id) : undefined
    if (connection === undefined) return
    this.#batcher.begin(Date.now())
    this.#batcher.sendAll(undefined, accessFrame(connection.member, lease), false)
    this.#batcher.end()
  }

  override alarm(): void {
    this.#alarm.rang()
    const connections = this.#byLease()
    this.#leases.check((id) => {
      const { socket, member } = connections.get(id) ?? {}
      if (socket === undefined || member === undefined) return undefined
      return {
        socket,
        close: () => this.#receive({ kind: 'close', member, code: 'lease-ended', retryAfterMs: 0 }),
      }
    })
  }

  /** A room that woke does not know its alarm. A new lease may replace one that is due, so the room checks the leases first. */
  #catchUp(): void {
    if (!this.#leases.isLoaded) this.alarm()
  }

  #byLease(): ReadonlyMap<string, Connection> {
    return new Map(
      [...this.#connections.every().values()].map((each) => [toBase64url(each.member.session), each]),
    )
  }

  /** Members learn a newcomer's access before its join. The newcomer learns theirs before the roster. */
  #grantLease(newcomer: Connection, lease: Lease): void {
    this.#leases.grant(toBase64url(newcomer.member.session), lease)
    this.#batcher.sendAll(newcomer, accessFrame(newcomer.member, lease), false)
    for (const [id, { member }] of this.#byLease()) {
      const known = this.#leases.get(id)
      if (known !== undefined) this.#batcher.send(newcomer, accessFrame(member, known))
    }
  }

  override webSocketMessage(socket: WebSocket, message: ArrayBuffer | string): void {
    const connection = this.#connections.of(socket)
    if (connection === undefined) return
    if (typeof message === 'string')
      return this.#receive({ kind: 'text', from: connection.member, length: message.length })
    this.#receive({ kind: 'message', from: connection.member, bytes: new Uint8Array(message) })
  }

  override webSocketClose(socket: WebSocket, code: number, reason: string, wasClean: boolean): void {
    const connection = this.#connections.of(socket)
    const clean = wasClean && code !== CLOSE_RECONNECTING
    if (connection !== undefined) this.#receive({ kind: 'disconnect', member: connection.member, clean })
    answerClose(socket, code, reason)
  }

  override webSocketError(socket: WebSocket): void {
    const connection = this.#connections.of(socket)
    if (connection !== undefined)
      this.#receive({ kind: 'disconnect', member: connection.member, clean: false })
  }

  /** Called by the health route, to see that objects of this class work. */
  probe(): { readonly members: number; readonly drops: ReturnType<DropCounts['all']> } {
    return { members: this.#connections.count, drops: this.#drops.all() }
  }

  #receive(input: RoomInput, joining?: Joining): void {
    const nowMs = Date.now()
    this.#batcher.begin(nowMs)
    const effects = this.#machine.receive(input, nowMs)
    for (const effect of effects) this.#perform(effect, nowMs, joining)
    this.#batcher.end()
    if ('from' in input) this.#reportToAdmissions(input.from, effects)
    this.#observe(effects, nowMs)
  }

  /**
   * Reports to the features that admit peers what a member sent. Messages that only the room reads have none of these effects, and cost
   * nothing here.
   */
  #reportToAdmissions({ peer }: Member, effects: readonly RoomEffect[]): void {
    let isActive = false
    for (const effect of effects) {
      isActive ||= effect.kind === 'send' || effect.kind === 'sendAll' || effect.kind === 'drop'
      if (effect.kind === 'drop') this.#admissions.dropped(peer, effect.reason)
      if (effect.kind === 'remove' && effect.code === 'flooding') this.#admissions.dropped(peer, effect.code)
    }
    if (isActive) this.#admissions.peerActive(peer)
  }

  #observe(effects: readonly RoomEffect[], nowMs: number): void {
    for (const observer of this.#observers.values()) observer.observe(effects, nowMs)
  }

  /** Counts a drop that the machine did not see. */
  #drop(reason: DropReason, times: number, nowMs: number): void {
    this.#drops.count(reason, times)
    this.#observe([{ kind: 'drop', reason, times }], nowMs)
  }

  #toFeature(from: Member, message: Uint8Array, nowMs: number): void {
    const { feature = '', bytes = message } = tryDecodeFeatureMessage(message) ?? {}
    const observer = this.#observers.get(feature)
    const reason = observer?.receive === undefined ? 'unexpected' : observer.receive(from, bytes, nowMs)
    if (reason === undefined) return
    this.#drop(reason, 1, nowMs)
    this.#admissions.dropped(from.peer, reason)
  }

  /** The member may have left when the pass is ready. */
  async #renewPass(member: Member): Promise<void> {
    const answer = await this.#renewal.answer(member.peer, member.grant)
    const connection = this.#connections.connectionOf(member)
    if (connection?.member !== member) return
    this.#batcher.begin(Date.now())
    this.#batcher.send(connection, answer)
    this.#batcher.end()
  }

  #perform(effect: RoomEffect, nowMs: number, joining: Joining | undefined): void {
    switch (effect.kind) {
      case 'send': {
        const connection = this.#connections.connectionOf(effect.to)
        if (connection !== undefined) this.#batcher.send(connection, effect.frame)
        return
      }
      case 'sendAll': {
        const passedOver = this.#batcher.sendAll(
          this.#connections.connectionOf(effect.except),
          effect.frame,
          effect.lossy,
        )
        if (passedOver > 0) this.#drop('slow-receiver', passedOver, nowMs)
        return
      }
      case 'save': {
        const connection = this.#connections.connectionOf(effect.member)
        if (connection !== undefined) this.#batcher.save(connection)
        return
      }
      case 'reduceUnread': {
        const connection = this.#connections.connectionOf(effect.member)
        if (connection !== undefined)
          connection.unreadBytes = Math.max(0, connection.unreadBytes - effect.bytes)
        return
      }
      case 'accept': {
        if (joining === undefined) return
        const resuming = this.#connections.connectionOf(effect.member)
        if (resuming !== undefined) this.#batcher.finish(resuming)
        const before = this.#connections.add(effect.member, joining.socket, joining.tags)
        if (before !== undefined) closeWith(before, 'superseded')
        const connection = this.#connections.connectionOf(effect.member)
        if (connection !== undefined && joining.newPass !== null)
          this.#batcher.send(connection, encode({ kind: 'pass', pass: joining.newPass }))
        if (connection !== undefined && joining.lease !== undefined)
          this.#grantLease(connection, joining.lease)
        return
      }
      case 'refuseJoin':
        if (joining !== undefined) refuseSocket(joining.socket, effect.code)
        return
      case 'remove': {
        const connection = this.#connections.connectionOf(effect.member)
        if (connection?.member !== effect.member) return
        this.#batcher.finish(connection)
        this.#connections.remove(effect.member)
        if (effect.code !== undefined) closeWith(connection.socket, effect.code, effect.retryAfterMs)
        return
      }
      case 'renewPass':
        return this.ctx.waitUntil(this.#renewPass(effect.member))
      case 'featureMessage':
        return this.#toFeature(effect.from, effect.message, nowMs)
      case 'drop':
        return this.#drops.count(effect.reason)
    }
  }
}

const CROWDED: Refusal = { code: 'edge-busy', retryAfterMs: 0 }

function accessFrame({ session }: Member, { denied, user }: Lease): Uint8Array {
  return encode({ kind: 'access', session, denied, user })
}

function joinOf(request: Request): JoinFrame | undefined {
  const bytes = fromBase64url(request.headers.get(JOIN_HEADER) ?? '')
  const frame = bytes && tryDecode(bytes)
  return frame?.kind === 'join' ? frame : undefined
}
