// The client's side of a room. It joins, rejoins after a lost socket, keeps the roster up to date,
// and paces outgoing frames. The socket itself is managed by protocol/core/reconnecting-socket/.
// README.md shows the states.
//
// Invariants
// 1. `arrived` and `departed` alternate for each endpoint, even across lost sockets.
// 2. Nothing is sent on a socket before its welcome and the whole roster have arrived.
// 3. Waking the machine at `wakeAtMs` always changes its state, whatever the edge has sent, so it
//    cannot enter a busy loop.

import { equalBytes } from '../../base/bytes.ts'
import type { DropReason } from '../../base/drops.ts'
import type { Machine, Random } from '../../base/machine-interface.ts'
import { RECONNECT_GRACE_MS } from '../../base/timeouts.ts'
import { PONG_TIMEOUT_MS } from '../../reconnecting-socket/limits.ts'
import {
  ReconnectingSocket,
  type SocketEffect,
  type SocketEnd,
  type SocketInput,
  type SocketState,
} from '../../reconnecting-socket/reconnecting-socket.ts'
import { tryFramesOf } from '../../wire/batch.ts'
import {
  CLOSE_CODE_BASE,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  REFUSAL,
  WIRE_VERSION,
} from '../../wire/frame-registry.ts'
import {
  encode,
  type Frame,
  type FrameOf,
  type JoinFrame,
  type RosterMember,
  relayInPlace,
  tryDecode,
  type WelcomeFrame,
} from '../../wire/frames.ts'
import { knowsAllDeparted } from '../departures.ts'
import { READ_REPORT_BYTES, SWEEPERS } from '../server/limits.ts'
import { type KnownMember, Roster, type RosterChange } from './roster.ts'
import { SendQueue } from './send-queue.ts'
import { FINAL_MESSAGES, SendWindow } from './send-window.ts'

/** Upper bound on the retry delay that a refusal may specify. */
const RETRY_AFTER_MAX_MS = 60_000

export interface RoomClientConfig {
  readonly peer: Uint8Array
  readonly session: Uint8Array
  /**
   * Proves to the edge that the session is ours. Other members see the session id, but never this
   * secret.
   */
  readonly sessionSecret: Uint8Array
  readonly metadata: Uint8Array
  readonly random: Random
  /**
   * The machine gives up if the first join takes longer than this. Once it has joined, it retries
   * forever.
   */
  readonly firstJoinWithinMs: number
  /**
   * If true, a member that loses its socket departs immediately, with no grace period. This suits
   * features that use a room only to find peers.
   */
  readonly dropsLostMembers?: boolean
}

export type RoomClientInput =
  | SocketInput
  | { readonly kind: 'socketMessage'; readonly socket: number; readonly bytes: Uint8Array }
  /**
   * Relays bytes to a member. The machine takes ownership of the payload's buffer, and writes the
   * frame header into the `PAYLOAD_AT` bytes before the payload.
   */
  | { readonly kind: 'relay'; readonly to: string; readonly payload: Uint8Array }
  | { readonly kind: 'signal'; readonly to: string; readonly payload: Uint8Array }
  /** The room confirms the broadcast by echoing its token, unless the token is 0. */
  | { readonly kind: 'broadcast'; readonly token: number; readonly payload: Uint8Array }
  | { readonly kind: 'describe'; readonly metadata: Uint8Array }
  /** Our direct link to the member has come up or gone down. */
  | { readonly kind: 'linked'; readonly connectionId: string; readonly isLinked: boolean }
  /**
   * The member has announced over its link that it has left. This takes effect only while the edge
   * does not list the member.
   */
  | { readonly kind: 'forget'; readonly connectionId: string }
  /**
   * The page is being closed or put into the back/forward cache. We leave the room, and rejoin if
   * the page resumes.
   */
  | { readonly kind: 'pageHidden' }
  /** The current microtask has ended, so the frames collected during it can be sent. */
  | { readonly kind: 'endOfTurn' }
  | { readonly kind: 'wake' }
  | { readonly kind: 'leave' }

export type RoomClientEffect =
  | SocketEffect
  | { readonly kind: 'passRenewed'; readonly pass: string }
  | {
      readonly kind: 'openSocket'
      readonly socket: number
      readonly join: JoinFrame
      readonly pass: string
    }
  | { readonly kind: 'sendMessage'; readonly socket: number; readonly message: Uint8Array }
  /**
   * The client is in the room and has the roster. `again` is true after a reconnect, and `greeted`
   * is true if the members received our hello.
   */
  | { readonly kind: 'entered'; readonly again: boolean; readonly greeted: boolean }
  | Exclude<RosterChange, { kind: 'arrived' }>
  /** In small rooms, `hello` is the first message of the joining member's handshake. */
  | { readonly kind: 'arrived'; readonly member: KnownMember; readonly hello?: Uint8Array }
  | {
      readonly kind: 'received'
      readonly as: 'relay' | 'signal' | 'broadcast'
      readonly from: KnownMember
      readonly payload: Uint8Array
    }
  | BroadcastReport
  | { readonly kind: 'drop'; readonly reason: DropReason }
  /**
   * The edge has banned this peer for `retryAfterMs`, or indefinitely if that is 0. An `ended`
   * effect follows.
   */
  | { readonly kind: 'blocked'; readonly retryAfterMs: number }
  /** The client left, or cannot join. This is the last effect. */
  | { readonly kind: 'ended'; readonly reason: EndReason }

/** Feedback from the room about our broadcasts. */
export type BroadcastReport =
  | { readonly kind: 'accepted'; readonly token: number }
  /** The member reads too slowly, so the room may have skipped it when forwarding our frames. */
  | { readonly kind: 'skipped'; readonly member: string }
  /** We exceeded a rate limit, and the room dropped one of our messages. */
  | { readonly kind: 'throttled' }
  /**
   * A member may have joined and left again while we were disconnected. Its messages cannot be
   * recovered.
   */
  | { readonly kind: 'missedUnknownSender' }

export type EndReason = 'left' | SocketEnd

/**
 * A frame sent within this time after a message from the room is usually an acknowledgement, which
 * gets no response. The socket has just proved to be alive, so we skip the early ping. Sending that
 * ping would double the cost of receiving a message.
 */
const REPLY_MS = 100

export class RoomClientMachine implements Machine<RoomClientInput, RoomClientEffect> {
  readonly roster = new Roster()
  readonly outgoing = new SendQueue()
  readonly #config: RoomClientConfig
  readonly #socket: ReconnectingSocket
  #window = new SendWindow()
  #metadata: Uint8Array
  /** The metadata that we sent in our last join, which may differ from the current one. */
  #joinedMetadata: Uint8Array
  #lastWelcome: WelcomeFrame | undefined
  #hasConnected = false
  #hasJoined = false
  /**
   * Members that appear before this time may have joined while we were offline. Such members can
   * appear late, because a member that is itself reconnecting is missing from our new roster.
   */
  #offlineUntilMs = Number.NEGATIVE_INFINITY
  #receivedAtMs = Number.NEGATIVE_INFINITY
  /** The room's departure count as of the last departure that we saw. */
  #departures: number | undefined
  #unreported = 0
  #effects: RoomClientEffect[] = []

  constructor(config: RoomClientConfig) {
    this.#config = config
    this.#metadata = config.metadata
    this.#joinedMetadata = config.metadata
    this.#socket = new ReconnectingSocket(config.random, config.firstJoinWithinMs, {
      do: (effect) => (effect.kind === 'sendText' ? this.#ping(effect.socket) : this.#emit(effect)),
      connect: (socket, pass) => this.#connect(socket, pass),
      replacePing: (socket) => this.#sweep(socket),
      wantPass: () => this.#sendUrgently({ kind: 'passWanted' }),
      interrupted: (nowMs) => this.#interrupted(nowMs),
      ended: (reason) => this.#ended(reason),
    })
  }

  get state(): SocketState {
    return this.#socket.state
  }

  /** Our address in the room. Undefined while the client is not in the room. */
  get address(): number | undefined {
    return this.state === 'joined' ? this.#lastWelcome?.address : undefined
  }

  canReach(connectionId: string): boolean {
    const member = this.roster.of(connectionId)
    return this.state === 'joined' && member?.attendance === 'present'
  }

  get wakeAtMs(): number | undefined {
    if (this.state === 'ended') return undefined
    const times: (number | undefined)[] = [this.#socket.wakeAtMs, this.roster.nextOverdueMs()]
    if (this.state === 'joined') times.push(this.#sendAtMs)
    const next = Math.min(...times.filter((time) => time !== undefined))
    return next === Number.POSITIVE_INFINITY ? undefined : next
  }

  /**
   * When the next queued frames can be sent. Undefined if there are none, or if they are waiting
   * for a pong.
   */
  get #sendAtMs(): number | undefined {
    return this.#window.available > 0 ? this.outgoing.wakeAtMs() : undefined
  }

  receive(input: RoomClientInput, nowMs: number): readonly RoomClientEffect[] {
    this.#effects = []
    if (this.state !== 'ended') this.#receive(input, nowMs)
    return this.#effects
  }

  #receive(input: RoomClientInput, nowMs: number): void {
    switch (input.kind) {
      case 'socketMessage':
        return this.#message(input.socket, input.bytes, nowMs)
      case 'socketText':
        if (this.#socket.received(input.socket) && input.text === KEEP_ALIVE_PONG)
          this.#window.pongReceived()
        return this.#flush(nowMs)
      case 'relay':
      case 'signal': {
        const { kind, to, payload } = input
        const address = this.canReach(to) ? this.roster.of(to)?.address : undefined
        if (address === undefined) return this.#emit({ kind: 'drop', reason: 'no-such-member' })
        if (kind === 'relay') return this.outgoing.push(relayInPlace(address, payload))
        return this.outgoing.push(encode({ kind, address, payload }), true)
      }
      case 'broadcast':
        return this.outgoing.push(
          encode({ kind: 'broadcast', address: input.token, payload: input.payload }),
        )
      case 'describe':
        this.#metadata = input.metadata
        if (this.state === 'joined')
          this.#sendUrgently({ kind: 'metadata', address: 0, metadata: input.metadata })
        return
      case 'linked':
        return this.#changed(this.roster.setLinked(input.connectionId, input.isLinked, nowMs))
      case 'forget':
        return this.#changed(this.roster.forget(input.connectionId))
      case 'pageHidden':
        this.#flush(nowMs, FINAL_MESSAGES)
        return this.state === 'joined' ? this.#socket.renew(nowMs, true) : undefined
      case 'endOfTurn':
        return this.#flush(nowMs)
      case 'wake':
        return this.#wake(nowMs)
      case 'leave':
        // Sends the queued frames, as far as the rate limits allow.
        this.#flush(nowMs, FINAL_MESSAGES)
        this.#socket.close()
        return this.#ended('left')
      default:
        return this.#socket.receive(input, nowMs)
    }
  }

  #connect(socket: number, pass: string): void {
    const { peer, sessionSecret: session } = this.#config
    const metadata = this.#metadata
    this.#hasConnected = true
    this.#window = new SendWindow()
    this.#unreported = 0
    this.#joinedMetadata = metadata
    this.#lastWelcome = undefined
    // The hello is left empty here. The host may replace it with the first handshake message.
    const hello = new Uint8Array()
    const join: JoinFrame = { kind: 'join', version: WIRE_VERSION, peer, session, hello, metadata }
    this.#emit({ kind: 'openSocket', socket, join, pass })
  }

  #interrupted(nowMs: number): void {
    // This is needed even if we had not entered the room yet, because part of a roster may have
    // arrived.
    this.roster.socketLost(nowMs)
    if (this.#hasJoined) this.#offlineUntilMs = Number.POSITIVE_INFINITY
    // Other members may have seen us join on a socket whose welcome never arrived, so we may have
    // missed their messages. A real departure count is never near 0 (see departures.ts), so this
    // value makes the next welcome cause a `missedUnknownSender` effect.
    else if (this.#hasConnected) this.#departures = 0
    this.outgoing.socketGone()
  }

  #wake(nowMs: number): void {
    for (const change of this.roster.departOverdue(nowMs)) this.#emit(change)
    this.#socket.wake(nowMs)
    this.#flush(nowMs)
  }

  #ping(socket: number): void {
    this.#window.pingSent()
    this.#emit({ kind: 'sendText', socket, text: KEEP_ALIVE_PING })
  }

  /**
   * A room has no timers, so its members send `sweep` requests to make it remove members that have
   * gone silent. The request replaces a ping and therefore adds no cost. Like a ping, the request
   * bypasses the send queue. The queue leaves enough of the rate limit unused to allow for that.
   * While a ping is unanswered, we always sweep instead of pinging again, because the send window
   * could not tell two pongs apart.
   */
  #sweep(socket: number): boolean {
    const others = this.roster.present
    const isOurTurn = others > 0 && this.#config.random() * (others + 1) <= SWEEPERS
    if (!isOurTurn && !this.#window.awaitsPong) return false
    this.#emit({ kind: 'sendMessage', socket, message: encode({ kind: 'sweep' }) })
    return true
  }

  #ended(reason: EndReason): void {
    this.outgoing.socketGone()
    this.#changed(
      this.roster.departAll(
        reason === 'blacklisted' || reason === 'not-allowed' ? 'revoked' : 'left',
      ),
    )
    this.#emit({ kind: 'ended', reason })
  }

  #message(socket: number, bytes: Uint8Array, nowMs: number): void {
    if (!this.#socket.received(socket)) return
    this.#receivedAtMs = nowMs
    const frames = tryFramesOf(bytes)
    if (frames === undefined) return this.#emit({ kind: 'drop', reason: 'malformed' })
    for (const each of frames) {
      if (this.state === 'ended') return
      this.#unreported += each.length
      const frame = tryDecode(each)
      if (frame === undefined) this.#emit({ kind: 'drop', reason: 'malformed' })
      else this.#frame(frame, nowMs)
    }
    if (this.#unreported >= READ_REPORT_BYTES && this.state === 'joined') {
      this.#sendUrgently({ kind: 'drained', bytes: this.#unreported })
      this.#unreported = 0
    }
    this.#flush(nowMs)
  }

  #frame(frame: Frame, nowMs: number): void {
    switch (frame.kind) {
      case 'welcome':
        return this.#welcome(frame)
      case 'roster':
        for (const member of frame.members) this.#memberSeen(member, nowMs)
        if (frame.last) this.#entered(nowMs)
        return
      case 'joined':
        return this.#memberSeen(frame.member, nowMs, frame.hello)
      case 'left':
        if (this.#departures !== undefined) this.#departures++
        return this.#changed(this.#left(frame, nowMs))
      case 'metadata':
        return this.#changed(this.roster.describe(frame.address, frame.metadata))
      case 'relay':
      case 'signal':
      case 'broadcast': {
        const from = this.roster.at(frame.address)
        if (from === undefined) return this.#emit({ kind: 'drop', reason: 'unknown-peer' })
        return this.#emit({ kind: 'received', as: frame.kind, from, payload: frame.payload })
      }
      case 'sweep':
        return // This is the response to our own sweep.
      case 'accepted':
        return this.#emit(frame)
      case 'undeliverable': {
        // Only the reason `slow` needs handling, because links resend their own frames and the
        // roster shows whether a member is gone.
        const member = frame.reason === 'slow' ? this.roster.at(frame.address) : undefined
        return member && this.#emit({ kind: 'skipped', member: member.connectionId })
      }
      case 'access':
        return this.#changed(this.roster.setAccess(frame))
      case 'pass':
        return this.#emit({ kind: 'passRenewed', pass: frame.pass })
      case 'refusal':
        if (frame.code === 'rate-limited') this.#pause(frame.retryAfterMs, nowMs)
        if (frame.code === 'blacklisted') this.#banned(frame.retryAfterMs, nowMs)
        return // Other fatal refusals are handled when they arrive again as close codes.
      default:
        return this.#emit({ kind: 'drop', reason: 'unexpected' })
    }
  }

  /**
   * Ends our membership and its links as soon as the ban frame arrives, because the socket's close
   * event can come seconds later.
   */
  #banned(retryAfterMs: number, nowMs: number): void {
    this.#emit({ kind: 'blocked', retryAfterMs })
    const { socket } = this.#socket
    const code = CLOSE_CODE_BASE + REFUSAL.blacklisted
    if (socket !== undefined) this.#socket.receive({ kind: 'socketClosed', socket, code }, nowMs)
  }

  #left({ address, reason }: FrameOf<'left'>, nowMs: number): readonly RosterChange[] {
    if (reason === 'closed') return this.roster.leave(address, 'left')
    if (reason === 'revoked') return this.roster.leave(address, 'revoked')
    if (this.#config.dropsLostMembers) return this.roster.leave(address, 'timeout')
    // The room detects a dead connection later than the disconnected member does. Shorten the grace
    // period by that difference, so that the period ends at the same time for us and for the
    // member.
    const { presenceTimeoutMs = 0, keepAliveMs = 0 } =
      reason === 'vanished' ? (this.#lastWelcome ?? {}) : {}
    const elapsedMs = Math.max(0, presenceTimeoutMs - keepAliveMs - PONG_TIMEOUT_MS)
    return this.roster.miss(address, nowMs + RECONNECT_GRACE_MS - elapsedMs)
  }

  #welcome(welcome: WelcomeFrame): void {
    if (this.state !== 'connecting') return this.#emit({ kind: 'drop', reason: 'unexpected' })
    this.#lastWelcome = welcome
    this.outgoing.allow(
      { perSecond: welcome.tokensPerSecond, burst: welcome.tokensBurst },
      { perSecond: welcome.bytesPerSecond, burst: welcome.bytesBurst },
    )
  }

  #entered(nowMs: number): void {
    if (this.state !== 'connecting' || this.#lastWelcome === undefined) return
    this.#socket.joined(this.#lastWelcome.keepAliveMs, nowMs)
    this.roster.rosterComplete(nowMs)
    if (this.#hasJoined) this.#offlineUntilMs = nowMs + RECONNECT_GRACE_MS
    this.#emit({ kind: 'entered', again: this.#hasJoined, greeted: this.#lastWelcome.greeted })
    this.#hasJoined = true
    const known = [this.#config, ...this.roster.members()]
    const { departures } = this.#lastWelcome
    if (!knowsAllDeparted(this.#lastWelcome, this.#departures ?? departures, known))
      this.#emit({ kind: 'missedUnknownSender' })
    this.#departures = departures
    if (this.#joinedMetadata !== this.#metadata)
      this.#sendUrgently({ kind: 'metadata', address: 0, metadata: this.#metadata })
    this.#flush(nowMs)
  }

  /** Adds a member to the roster, unless it is our own entry. */
  #memberSeen(member: RosterMember, nowMs: number, hello?: Uint8Array): void {
    if (equalBytes(member.session, this.#config.session)) return
    for (const change of this.roster.see(member)) {
      if (change.kind === 'arrived') change.member.joinedWhileOffline = nowMs < this.#offlineUntilMs
      this.#emit(change.kind === 'arrived' && hello?.length ? { ...change, hello } : change)
    }
  }

  #changed(changes: readonly RosterChange[]): void {
    for (const change of changes) this.#emit(change)
  }

  #sendUrgently(frame: Frame): void {
    this.outgoing.push(encode(frame), true)
  }

  #pause(retryAfterMs: number, nowMs: number): void {
    this.outgoing.holdUntil(nowMs + Math.min(retryAfterMs, RETRY_AFTER_MAX_MS))
    // The dropped message may have contained our metadata or a broadcast.
    if (this.#joinedMetadata !== this.#metadata)
      this.#sendUrgently({ kind: 'metadata', address: 0, metadata: this.#metadata })
    this.#emit({ kind: 'throttled' })
  }

  /**
   * Sends the queued frames that the rate limits allow. It may exceed the send window by
   * `extraMessages`.
   */
  #flush(nowMs: number, extraMessages = 0): void {
    const { socket } = this.#socket
    if (socket === undefined) return
    const isSending = (this.#sendAtMs ?? Number.POSITIVE_INFINITY) <= nowMs
    // A sweep request is not billed separately if it travels in the same WebSocket message as other
    // frames.
    if (isSending && this.roster.present < SWEEPERS && this.#socket.isPingNear(nowMs)) {
      this.#sendUrgently({ kind: 'sweep' })
      this.#socket.pinged(nowMs)
    }
    for (const message of this.outgoing.take(
      this.roster.present + 1,
      nowMs,
      this.#window.available + extraMessages,
    )) {
      this.#window.messageSent()
      this.#emit({ kind: 'sendMessage', socket, message })
      if (nowMs - this.#receivedAtMs > REPLY_MS) this.#socket.sent(nowMs)
    }
    if (this.#window.needsPing) this.#ping(socket)
  }

  #emit(effect: RoomClientEffect): void {
    this.#effects.push(effect)
  }
}
