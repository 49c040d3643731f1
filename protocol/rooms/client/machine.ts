// The client's side of a room. It joins, rejoins after a lost socket, keeps the roster up to date,
// and paces outgoing frames. It does no I/O: room-connection.ts in client/rooms/ feeds it
// inputs, and performs its effects (host-interface.ts).
//
// `ReconnectingSocket` owns the state. While it is `connecting`, the room sends a `welcome` frame,
// the log entries that we have missed, and the roster. With the roster we *enter* the room, and the
// state is `joined` until the socket is lost.
//
// The room has no timers, so members send it sweeps, which prompt it to remove those that are gone.
// Unlike a ping, a sweep is billed and wakes the room, so we send none that would find nothing.
//
// Invariants
// 1. `arrived` and `departed` alternate for each endpoint, even across lost sockets.
// 2. Nothing is sent on a socket before its welcome and the whole roster have arrived.
// 3. Waking the machine at `wakeAtMs` always changes its state, whatever the edge has sent, so it
//    cannot enter a busy loop.

import type { Machine } from '../../core/base/machine-interface.ts'
import { HOUR_MS, NEVER, NO_BYTES } from '../../core/base/units.ts'
import { BUSY_BYTES } from '../../core/link/limits.ts'
import { ReconnectingSocket } from '../../core/reconnecting-socket/reconnecting-socket.ts'
import type { SocketState } from '../../core/reconnecting-socket/types.ts'
import { trySplitFrames } from '../../core/wire/batch.ts'
import { type ClientFrame, encode, type Mark, tryDecode } from '../../core/wire/client-frames.ts'
import {
  CLOSE_CODE_BASE,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  REFUSAL,
} from '../../core/wire/frame-registry.ts'
import type { WelcomeFrame } from '../../core/wire/frames.ts'
import { WIRE_VERSION } from '../../core/wire/join-request.ts'
import { AWAITED_MAX, LOG_RETENTION_MS, READ_REPORT_BYTES, SWEEPERS } from '../server/limits.ts'
import type {
  EndReason,
  RoomClientConfig,
  RoomClientEffect,
  RoomClientInput,
} from './host-interface.ts'
import { RoomClock } from './room-clock.ts'
import { Roster } from './roster.ts'
import { FINAL_MESSAGES, SendQueue, SendWindow } from './send-queue.ts'

export type {
  EndReason,
  RoomClientConfig,
  RoomClientEffect,
  RoomClientInput,
  RoomEvent,
  RoomEventOf,
} from './host-interface.ts'

/** Upper bound on the retry delay that a refusal may specify. */
const RETRY_AFTER_MAX_MS = 60_000
/**
 * A room that has restarted has forgotten its members. The first few members to return act as
 * witnesses, and tell it who else was there. This is their number.
 */
const WITNESS_COUNT = 3
/**
 * The replay may be too much for a slow connection. If the socket breaks in the middle of it this
 * many times in a row, we ask for none.
 */
const INTERRUPTED_JOINS_MAX = 2

/**
 * The socket normally pings soon after we send, to notice a dead connection early. We skip that
 * ping for a frame that is sent within this time after a message from the room. Such a frame is
 * usually an acknowledgement, the socket has just proved to be alive, and the ping would double the
 * cost of receiving a message.
 */
const REPLY_WINDOW_MS = 100
/** A member counts as an active sender for this long after its last frame. */
const ACTIVE_SENDER_MS = 2_000

/** We may sweep this much before the announced time, because the announcement took a while. */
const SWEEP_LEAD_MS = 500
/** A member that stays alone has nobody to look for, but the room must keep track of its bans. */
const FIRST_LONE_SWEEP_MS = HOUR_MS

export class RoomClientMachine implements Machine<RoomClientInput, RoomClientEffect> {
  readonly roster: Roster
  readonly outgoing = new SendQueue()
  readonly #config: RoomClientConfig
  readonly #socket: ReconnectingSocket
  readonly #clock = new RoomClock()
  /** When each address last sent metadata or an unreliable broadcast, oldest first. */
  readonly #recentSenders = new Map<number, number>()
  /** Limits how many messages are unconfirmed. A pong confirms all that we sent before its ping. */
  #sendWindow = new SendWindow()
  #hello = NO_BYTES as Uint8Array
  #credentials: Uint8Array
  #metadata: Uint8Array
  #metadataInLastJoin: Uint8Array | undefined
  #interruptedJoins = 0

  /** The latest time that we have read in a frame. The next socket continues from there. */
  #positionMs = 0
  /** Our latest broadcast that the log has confirmed, and the later ones that it has been sent. */
  #mark: Mark = { number: 0, seenAtMs: 0 }
  readonly #unconfirmedMarks = new Map<number, Mark>()

  /** The welcome with which we last entered the room. */
  welcome: WelcomeFrame | undefined
  /** When we first joined. Broadcasts are meant for us if their sender had seen that. */
  firstSinceMs = 0

  /** What a new socket has received so far. It is applied when the roster is complete. */
  #framesBeforeEntering: ClientFrame[] = []
  /** True if our clock may have stopped during a sleep. The answer to a sweep corrects it. */
  #needsClockSync = false
  /** When the room needs a sweep in any case, and when a member could first count as silent. */
  #sweepDueAtMs = 0
  #silenceAtMs = 0
  #nowMs = 0
  #welcomedAtMs = 0
  /** When we last entered the room, or had a pong or a message in it. */
  #answeredAtMs = 0
  /** When the last message from the room arrived. */
  #receivedAtMs = Number.NEGATIVE_INFINITY
  /** The bytes read since our last report. The room uses these reports to detect slow readers. */
  #unreportedBytes = 0
  #effects: RoomClientEffect[] = []

  constructor(config: RoomClientConfig) {
    this.#config = config
    this.#credentials = config.credentials ?? NO_BYTES
    this.#metadata = config.metadata
    this.roster = new Roster(config.session, config.dropsLostMembers ?? false)

    this.#socket = new ReconnectingSocket(config.random, config.firstJoinWithinMs, {
      // The only text that the socket sends is its ping, of which we must keep track.
      emit: (effect) =>
        effect.kind === 'sendText' ? this.#ping(effect.socket) : this.#emit(effect),
      connect: (socket, pass) => this.#connect(socket, pass),
      trySendOwnPing: (socket) => this.#sweepInsteadOfPing(socket),
      renewPass: () => this.#sendUrgently({ kind: 'passWanted' }),
      onLost: () => this.#onSocketLost(),
      onEnded: (reason) => this.#end(reason),
    })
  }

  get state(): SocketState {
    return this.#socket.state
  }

  /** The number by which the room's frames refer to us. Undefined while we are not in the room. */
  get address(): number | undefined {
    return this.state === 'joined' ? this.welcome?.address : undefined
  }

  /** Estimates the room's clock, in milliseconds since 1970. It is 0 until the first welcome. */
  edgeTimeMs(nowMs: number): number {
    return this.#clock.read(nowMs)
  }

  /**
   * Counts the other members that have recently sent metadata or unreliable broadcasts, and so
   * share the room's capacity. Every member receives all such frames, so the edge need not tell us.
   */
  activeSenders(nowMs: number): number {
    this.#forgetQuietSenders(nowMs)
    return this.#recentSenders.size
  }

  canReach(connectionId: string): boolean {
    const member = this.roster.get(connectionId)
    return this.state === 'joined' && member?.attendance === 'present'
  }

  get wakeAtMs(): number | undefined {
    if (this.state === 'ended') {
      return undefined
    }

    let next = this.#socket.wakeAtMs
    if (this.state === 'joined') {
      next = Math.min(next, this.#sendAtMs, this.#departMissingAtMs)
    }

    return next === NEVER ? undefined : next
  }

  /**
   * After a restart of the room, we wait only so long for the other members to return. The socket
   * must have answered after that time, or it may be we who are away.
   */
  get #departMissingAtMs(): number {
    const { missingUntilMs } = this.roster
    return this.#answeredAtMs >= missingUntilMs ? missingUntilMs : NEVER
  }

  /**
   * When the next queued frames can be sent. `NEVER` if there are none, or if they are waiting for
   * a pong.
   */
  get #sendAtMs(): number {
    const isWindowOpen = this.#sendWindow.available > 0
    return isWindowOpen ? (this.outgoing.wakeAtMs() ?? NEVER) : NEVER
  }

  receive(input: RoomClientInput, nowMs: number): readonly RoomClientEffect[] {
    this.#nowMs = nowMs
    this.#effects = []

    if (this.state !== 'ended') {
      this.#dispatch(input, nowMs)
    }

    return this.#effects
  }

  #dispatch(input: RoomClientInput, nowMs: number): void {
    switch (input.kind) {
      case 'socketMessage':
        return this.#receiveMessage(input, nowMs)

      case 'socketText':
        if (this.#socket.markAlive(input.socket) && input.text === KEEP_ALIVE_PONG) {
          this.#answeredAtMs = nowMs
          this.#sendWindow.onPong()
          this.#clock.onAnswer(nowMs)
        }

        return this.#flush(nowMs)

      case 'relay':
      case 'probe':
        return this.#sendToMember(input)

      case 'broadcast':
        // If we are not in the room, the frame is sent after we enter, or dropped with the socket.
        // The room fills in our address.
        return this.outgoing.pushUnreliable(encode({ ...input, address: 0 }))

      case 'append':
        // The caller repeats all unconfirmed appends when we enter, so we need not keep this one.
        if (this.state === 'joined') {
          this.#unconfirmedMarks.set(input.mark.number, input.mark)
          this.outgoing.push(encode(input))
        }
        return

      case 'setCredentials':
        this.#credentials = input.credentials
        return

      case 'setHello':
        this.#hello = input.hello
        return

      case 'setMetadata':
        this.#metadata = input.metadata
        if (this.state === 'joined') {
          this.#sendMetadata()
        }
        return

      case 'pageHidden':
      case 'pageFrozen':
        this.#flush(nowMs, FINAL_MESSAGES)
        return this.#socket.onPageStopping(nowMs, { isLeaving: input.kind === 'pageHidden' })

      case 'endOfTurn':
        return this.#flush(nowMs)

      case 'wake':
        return this.#wake(nowMs)

      case 'leave':
        // Sends the queued frames, as far as the rate limits allow.
        this.#flush(nowMs, FINAL_MESSAGES)
        this.#socket.close()
        return this.#end('left')

      case 'networkChanged':
        this.#needsClockSync = true
        return this.#socket.receive(input, nowMs)

      default:
        return this.#socket.receive(input, nowMs)
    }
  }

  // ---- the socket -------------------------------------------------------------------------------
  //
  // `ReconnectingSocket` decides when to connect and when to give up, and calls these methods.

  #connect(socket: number, pass: string): void {
    this.#framesBeforeEntering = []
    this.#sendWindow = new SendWindow()
    this.#unreportedBytes = 0
    this.#unconfirmedMarks.clear()
    this.#metadataInLastJoin = this.#metadata

    const { peer, sessionSecret: session, dropsLostMembers } = this.#config
    const membership = {
      positionMs: this.#positionMs,
      wantsReplay: !dropsLostMembers && this.#interruptedJoins < INTERRUPTED_JOINS_MAX,
      mark: this.#mark,
      credentials: this.#credentials,
    }

    const fields = { peer, session, hello: this.#hello, membership, metadata: this.#metadata }
    const join = { kind: 'join', version: WIRE_VERSION, ...fields } as const
    this.#emit({ kind: 'openSocket', socket, join, pass })
  }

  #onSocketLost(): void {
    if (this.#framesBeforeEntering.some(({ kind }) => kind === 'welcome')) {
      this.#interruptedJoins++
    }

    this.#framesBeforeEntering = []
    this.roster.unconfirmAll()
    this.outgoing.clear()
  }

  #end(reason: EndReason): void {
    this.outgoing.clear()

    const hasLostAccess = reason === 'blacklisted' || reason === 'not-allowed'
    this.#emitEvents(this.roster.departAll(hasLostAccess ? 'revoked' : 'left'))
    this.#emit({ kind: 'ended', reason })
  }

  // ---- timers, pings and sweeps -----------------------------------------------------------------
  //
  // A ping has three jobs: it shows that the socket is alive, measures the round trip for the
  // clock, and reopens the send window. The room answers a sweep too, so a sweep can take the place
  // of a ping, except for the send window.

  #wake(nowMs: number): void {
    this.#socket.wake(nowMs)

    if (this.state === 'joined' && nowMs >= this.#departMissingAtMs) {
      this.#emitEvents(this.roster.departMissing())
    } else if (nowMs < this.roster.missingUntilMs) {
      this.#socket.pingBy(this.roster.missingUntilMs)
    }

    this.#flush(nowMs)
  }

  #ping(socket: number): void {
    this.#sendWindow.onPinged()
    this.#clock.onPinged(this.#nowMs)
    this.#emit({ kind: 'sendText', socket, text: KEEP_ALIVE_PING })
  }

  /**
   * Called when the socket is about to ping. Sends a sweep instead, or returns false if a ping will
   * do. Like that ping, it bypasses the send queue, and so measures the round trip for the clock.
   */
  #sweepInsteadOfPing(socket: number): boolean {
    // The send window cannot tell pongs apart, so only one ping may be unanswered at a time. A
    // sweep has its own answer, so we always use one while we are waiting for a pong.
    const isWanted = this.#couldSweepFindSomething() || this.#clock.needsTimestamp(this.#nowMs)
    const shouldSweep =
      (isWanted && this.#isOurTurnToSweep()) || this.#sendWindow.awaitsPong || this.#needsClockSync
    if (!shouldSweep) {
      return false
    }

    this.#needsClockSync = false
    this.#clock.onPinged(this.#nowMs)
    this.#emit({ kind: 'sendMessage', socket, message: encode({ kind: 'sweep' }) })

    return true
  }

  #couldSweepFindSomething(): boolean {
    const atMs = this.#nowMs + SWEEP_LEAD_MS
    const hearsEveryone = () => [...this.roster.members()].every(this.#config.hearsDirectly)
    return atMs >= this.#sweepDueAtMs || (atMs >= this.#silenceAtMs && !hearsEveryone())
  }

  /** Decides at random, so that about `SWEEPERS` members sweep however large the room is. */
  #isOurTurnToSweep(): boolean {
    const countIncludingUs = this.roster.presentCount + 1
    return this.#config.random() * countIncludingUs <= SWEEPERS
  }

  // ---- receiving --------------------------------------------------------------------------------
  //
  // A new socket's frames are collected until the roster is complete, and then applied together.
  // After that, each frame is applied as it arrives.

  #receiveMessage(
    message: Extract<RoomClientInput, { kind: 'socketMessage' }>,
    nowMs: number,
  ): void {
    const { socket, bytes } = message
    if (!this.#socket.markAlive(socket)) {
      return // The message is from a socket that we have given up.
    }

    this.#receivedAtMs = nowMs
    if (this.state === 'joined') {
      this.#answeredAtMs = nowMs
    }

    const frames = trySplitFrames(bytes)
    if (frames === undefined) {
      return this.#emit({ kind: 'drop', reason: 'malformed' })
    }

    for (const encoded of frames) {
      if (this.state === 'ended') {
        return
      }

      this.#unreportedBytes += encoded.length

      const frame = tryDecode(encoded)
      if (frame === undefined) {
        this.#emit({ kind: 'drop', reason: 'malformed' })
      } else {
        this.#receiveFrame(frame, nowMs)
      }
    }

    if (this.#unreportedBytes >= READ_REPORT_BYTES && this.state === 'joined') {
      this.#sendUrgently({ kind: 'drained', bytes: this.#unreportedBytes })
      this.#unreportedBytes = 0
    }

    this.#flush(nowMs)
  }

  #receiveFrame(frame: ClientFrame, nowMs: number): void {
    const isAboutSocket = frame.kind === 'pass' || frame.kind === 'refusal'
    if (this.state === 'connecting' && !isAboutSocket) {
      return this.#receiveWhileEntering(frame, nowMs)
    }

    switch (frame.kind) {
      case 'member':
        // A newcomer has a lease, and a lost socket a grace period, whose ends we do not know.
        if (frame.member.state === 'connected' || frame.member.state === 'reconnecting') {
          this.#sweepDueAtMs = 0
        }

        this.#positionMs = Math.max(this.#positionMs, frame.member.changedAtMs)
        return this.#emitEvents(this.roster.apply(frame.member, frame.hello))

      case 'access':
        return this.#emitEvents(this.roster.setAccess(frame))

      case 'metadata':
        // Every newcomer publishes its presence once, which does not make it an active sender.
        if (this.roster.at(frame.address)?.metadata.length) {
          this.#recordSender(frame.address, nowMs)
        }

        return this.#emitEvents(this.roster.setMetadata(frame.address, frame.metadata))

      case 'relay':
        return this.#emitEvents(this.roster.receive(frame))

      case 'broadcast':
        this.#recordSender(frame.address, nowMs)
        return this.#emitEvents(this.roster.receive(frame))

      case 'logged':
        this.#positionMs = Math.max(this.#positionMs, frame.atMs)
        return this.#emitEvents(this.roster.receive(frame))

      case 'appended':
        if (frame.number > this.#mark.number) {
          this.#mark = this.#unconfirmedMarks.get(frame.number) ?? this.#mark
        }

        this.#unconfirmedMarks.delete(frame.number)
        return this.#emit(frame)

      case 'swept':
        return this.#clock.onAnswer(nowMs, frame.nowMs)

      case 'nextSweep':
        this.#sweepDueAtMs = nowMs + frame.dueInMs
        this.#silenceAtMs = nowMs + frame.silenceInMs
        return

      // Either someone has probed us, or the room needs a sweep when one of its timeouts ends.
      // A probe must not wait for a timer, which may be throttled or queued behind a long task.
      case 'pingWanted':
        this.#sweepDueAtMs = Math.min(this.#sweepDueAtMs, nowMs + frame.withinMs)
        this.#socket.pingBy(nowMs + frame.withinMs)
        return this.#socket.wake(nowMs)

      case 'pass':
        return this.#emit({ kind: 'passRenewed', pass: frame.pass })

      case 'refusal':
        if (frame.code === 'rate-limited') {
          this.#handleRateLimit(frame.retryAfterMs, nowMs)
        }

        if (frame.code === 'blacklisted') {
          this.#handleBan(frame.retryAfterMs, nowMs)
        }

        return // Other fatal refusals are handled when they arrive again as close codes.

      default:
        return this.#emit({ kind: 'drop', reason: 'unexpected' })
    }
  }

  #recordSender(address: number, nowMs: number): void {
    this.#recentSenders.delete(address)
    this.#recentSenders.set(address, nowMs)
    this.#forgetQuietSenders(nowMs)
  }

  #forgetQuietSenders(nowMs: number): void {
    for (const [address, sentAtMs] of this.#recentSenders) {
      if (nowMs - sentAtMs < ACTIVE_SENDER_MS) {
        return
      }

      this.#recentSenders.delete(address)
    }
  }

  /**
   * Ends our membership and its links as soon as the ban frame arrives, because the socket's close
   * event can come seconds later.
   */
  #handleBan(retryAfterMs: number, nowMs: number): void {
    this.#emit({ kind: 'banned', retryAfterMs })

    // We simulate that close event, so that the ban takes the same course as any fatal refusal.
    const { socket } = this.#socket
    if (socket !== undefined) {
      const code = CLOSE_CODE_BASE + REFUSAL.blacklisted
      this.#socket.receive({ kind: 'socketClosed', socket, code }, nowMs)
    }
  }

  /** Collects the frames of a new socket, until the last part of the roster has arrived. */
  #receiveWhileEntering(frame: ClientFrame, nowMs: number): void {
    const frames = this.#framesBeforeEntering
    frames.push(frame)

    if (frame.kind === 'welcome') {
      this.#welcomedAtMs = nowMs
    } else if (frame.kind === 'roster' && frame.last) {
      const welcome = frames.find((each) => each.kind === 'welcome')
      return welcome && this.#enter(welcome, frames.splice(0), nowMs)
    }
  }

  /** Applies the welcome, the replay and the roster, and begins to send. */
  #enter(welcome: WelcomeFrame, frames: readonly ClientFrame[], nowMs: number): void {
    const isRejoin = this.welcome !== undefined
    const hasRestarted = welcome.openedAtMs !== this.welcome?.openedAtMs
    const positionMs = this.#positionMs

    // The edge forgets those who have left, so after a long absence it cannot know what we lack.
    const awayMs = welcome.nowMs - this.#clock.estimate(this.#answeredAtMs)
    const wasAwayLong = welcome.sinceMs !== this.welcome?.sinceMs && awayMs > LOG_RETENTION_MS
    if (isRejoin && (welcome.hasGap || wasAwayLong)) {
      this.#emit({ kind: 'gap' })
    }

    this.welcome = welcome
    this.firstSinceMs ||= welcome.sinceMs
    this.#positionMs = Math.max(positionMs, welcome.joinedAtMs)
    this.#hello = NO_BYTES
    this.#interruptedJoins = 0
    this.#answeredAtMs = nowMs

    this.#clock.reset(welcome.nowMs, this.#welcomedAtMs)
    this.#socket.onJoined(welcome.keepAliveMs, nowMs)
    this.outgoing.setRates(
      { perSecond: welcome.tokensPerSecond, burst: welcome.tokensBurst },
      { perSecond: welcome.bytesPerSecond, burst: welcome.bytesBurst },
    )

    for (const frame of frames.filter((each) => each.kind === 'access')) {
      this.#emitEvents(this.roster.setAccess(frame))
    }

    const listings = frames.flatMap((frame) => (frame.kind === 'roster' ? frame.members : []))
    const logged = frames.filter((frame) => frame.kind === 'logged')
    const knownBefore = this.roster.size

    this.#emitEvents(this.roster.enter(listings, logged, { positionMs, hasRestarted }, nowMs))
    this.#sweepDueAtMs = this.roster.size > 0 ? 0 : nowMs + FIRST_LONE_SWEEP_MS
    this.#reportMissingMembers(knownBefore)
    this.#emit({ kind: 'entered', isRejoin, isHelloSent: welcome.greeted })

    this.#sendChangedMetadata()
    this.#flush(nowMs)
  }

  /**
   * After a restart, the room tells a returning member what it has missed only if another member
   * confirms that it was there before. If we are among the first to return, we therefore list the
   * members that have not returned yet. `knownBefore` is how many we knew before the restart.
   */
  #reportMissingMembers(knownBefore: number): void {
    const missing = this.roster.missing()
    const returnedCount = knownBefore - missing.length
    const isWitness = missing.length > 0 && returnedCount < WITNESS_COUNT
    if (isWitness && !this.#config.dropsLostMembers) {
      this.#sendUrgently({ kind: 'awaiting', members: missing.slice(0, AWAITED_MAX) })
    }
  }

  #emitEvents(events: readonly RoomClientEffect[]): void {
    for (const event of events) {
      this.#emit(event)
    }
  }

  // ---- sending ----------------------------------------------------------------------------------
  //
  // Frames wait in the send queue, which keeps to the room's rate limits. The send window also
  // limits how many messages may be on their way at once.

  #sendToMember(input: Extract<RoomClientInput, { to: string }>): void {
    const address = this.canReach(input.to) ? this.roster.get(input.to)?.address : undefined
    if (address === undefined) {
      return this.#emit({ kind: 'drop', reason: 'no-such-member' })
    }

    if (input.kind === 'relay') {
      this.outgoing.push(encode({ ...input, address }))
    } else {
      this.#sendUrgently({ ...input, address })
    }
  }

  #sendMetadata(): void {
    this.outgoing.push(encode({ kind: 'metadata', address: 0, metadata: this.#metadata }))
  }

  /** Sends our metadata unless the socket's join has carried it. */
  #sendChangedMetadata(): void {
    if (this.#metadata !== this.#metadataInLastJoin) {
      this.#sendMetadata()
    }
  }

  #sendUrgently(frame: ClientFrame): void {
    this.outgoing.pushUrgent(encode(frame))
  }

  #handleRateLimit(retryAfterMs: number, nowMs: number): void {
    this.outgoing.holdUntil(nowMs + Math.min(retryAfterMs, RETRY_AFTER_MAX_MS))

    // We cannot tell which message was dropped. So we repeat any metadata that our join did not
    // carry, and the `rateLimited` event makes the caller repeat its unconfirmed appends.
    this.#sendChangedMetadata()
    this.#emit({ kind: 'rateLimited' })
  }

  /**
   * Sends the queued frames that the rate limits allow. It may exceed the send window by
   * `extraMessages`.
   */
  #flush(nowMs: number, extraMessages = 0): void {
    const { socket } = this.#socket
    if (socket === undefined) {
      return
    }

    const memberCount = this.roster.presentCount + 1
    const limit = this.#sendWindow.available + extraMessages

    for (const message of this.outgoing.take(memberCount, nowMs, limit)) {
      this.#sendWindow.onSent()
      this.#emit({ kind: 'sendMessage', socket, message })

      // The socket pings soon after a send, to notice a dead connection. A reply needs no ping.
      const isReply = nowMs - this.#receivedAtMs <= REPLY_WINDOW_MS && message.length < BUSY_BYTES
      if (!isReply) {
        this.#socket.onSent(message.length, nowMs)
      }
    }

    if (this.#sendWindow.needsPing) {
      this.#ping(socket)
    }
  }

  #emit(effect: RoomClientEffect): void {
    this.#effects.push(effect)
  }
}
