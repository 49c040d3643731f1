// The client's side of a room. It joins, rejoins after a lost socket, keeps the *roster* (the list
// of members) up to date, and paces outgoing frames. It does no I/O: room-connection.ts in
// client/core/room/ feeds it inputs, and performs its effects (host-interface.ts).
//
// `ReconnectingSocket` owns the state. While it is `connecting`, the room sends a `welcome` frame,
// the log entries that we have missed, and the roster. With the roster we *enter* the room, and the
// state is `joined` until the socket is lost.
//
// The room has no timers, so members send it *sweeps*: frames that prompt it to remove those that
// are gone (sweeps.ts).
//
// Invariants
// 1. `arrived` and `departed` alternate for each endpoint, even across lost sockets.
// 2. Nothing is sent on a socket before its welcome and the whole roster have arrived.
// 3. Waking the machine at `wakeAtMs` always changes its state, whatever the edge has sent, so it
//    cannot enter a busy loop.

import type { Machine } from '../../base/machine-interface.ts'
import { NEVER } from '../../base/units.ts'
import { ReconnectingSocket } from '../../reconnecting-socket/reconnecting-socket.ts'
import type { SocketState } from '../../reconnecting-socket/types.ts'
import { trySplitFrames } from '../../wire/batch.ts'
import { type ClientFrame, encode, relayInPlace, tryDecode } from '../../wire/client-frames.ts'
import {
  CLOSE_CODE_BASE,
  KEEP_ALIVE_PING,
  KEEP_ALIVE_PONG,
  REFUSAL,
} from '../../wire/frame-registry.ts'
import type { WelcomeFrame } from '../../wire/frames.ts'
import { AWAITED_MAX, READ_REPORT_BYTES } from '../server/limits.ts'
import { EdgeClock } from './edge-clock.ts'
import type {
  EndReason,
  RoomClientConfig,
  RoomClientEffect,
  RoomClientInput,
} from './host-interface.ts'
import { JoinBuilder } from './join-builder.ts'
import { type LiveFrame, type LogEvent, LogReader, type OwnListing } from './log-reader.ts'
import { RecentSenders } from './recent-senders.ts'
import type { Roster } from './roster.ts'
import { SendQueue } from './send-queue.ts'
import { FINAL_MESSAGES, SendWindow } from './send-window.ts'
import { doesEveryoneSweep, isOurTurnToSweep } from './sweeps.ts'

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
 * *witnesses*, and tell it who else was there. This is their number.
 */
const WITNESS_COUNT = 3
/**
 * The socket normally pings soon after we send, to notice a dead connection early. We skip that
 * ping for a frame that is sent within this time after a message from the room. Such a frame is
 * usually an acknowledgement, the socket has just proved to be alive, and the ping would double the
 * cost of receiving a message.
 */
const REPLY_WINDOW_MS = 100

export class RoomClientMachine implements Machine<RoomClientInput, RoomClientEffect> {
  readonly roster: Roster
  readonly outgoing = new SendQueue()
  readonly #config: RoomClientConfig
  readonly #socket: ReconnectingSocket
  readonly #logReader: LogReader
  readonly #clock = new EdgeClock()
  readonly #recentSenders = new RecentSenders()
  /** Limits how many messages are unconfirmed. A pong confirms all that we sent before its ping. */
  #sendWindow = new SendWindow()
  readonly #joinBuilder: JoinBuilder
  #lastWelcome: WelcomeFrame | undefined
  /** What a new socket has received so far. It is applied when the roster is complete. */
  #framesBeforeEntering: ClientFrame[] = []
  /** True if our clock may have stopped during a sleep. The answer to a sweep corrects it. */
  #needsClockSync = false
  #nowMs = 0
  /** When the last message from the room arrived. */
  #receivedAtMs = Number.NEGATIVE_INFINITY
  /** The bytes read since our last report. The room uses these reports to detect slow readers. */
  #unreportedBytes = 0
  #effects: RoomClientEffect[] = []

  constructor(config: RoomClientConfig) {
    this.#config = config
    this.#logReader = new LogReader(config.session, config.dropsLostMembers ?? false)
    this.roster = this.#logReader.roster
    this.#joinBuilder = new JoinBuilder(config)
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
    return this.state === 'joined' ? this.#lastWelcome?.address : undefined
  }

  /** The log that we follow, and the newest entry that we have read. The id is 0 at first. */
  get log(): { readonly id: number; readonly position: number } {
    return this.#logReader.log
  }

  /** Our own listing in the roster, as of the last time that we entered the room. */
  get self(): OwnListing | undefined {
    return this.#logReader.self
  }

  /** Estimates the room's clock, in milliseconds since 1970. It is 0 until the first welcome. */
  edgeTimeMs(nowMs: number): number {
    return this.#clock.read(nowMs)
  }

  /** The number of other members that have recently sent metadata or unreliable broadcasts. */
  activeSenders(nowMs: number): number {
    return this.#recentSenders.count(nowMs)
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
      next = Math.min(next, this.#sendAtMs, this.roster.missingUntilMs)
    }

    return next === NEVER ? undefined : next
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
          this.#sendWindow.onPong()
          this.#clock.onAnswer(nowMs)
        }

        return this.#flush(nowMs)

      case 'relay':
      case 'signal':
      case 'probe':
        return this.#sendToMember(input)

      case 'broadcast':
        // If we are not in the room, the frame is sent after we enter, or dropped with the socket.
        // The room fills in our address.
        return this.outgoing.pushUnreliable(encode({ ...input, address: 0 }))

      case 'append':
        // The caller repeats all unconfirmed appends when we enter, so we need not keep this one.
        if (this.state === 'joined') {
          this.outgoing.push(encode(input))
        }
        return

      case 'setCredentials':
        return this.#joinBuilder.setCredentials(input.credentials)

      case 'setMetadata':
        this.#joinBuilder.setMetadata(input.metadata)
        if (this.state === 'joined') {
          this.#sendMetadata()
        }
        return

      case 'pageHidden':
        // The page is being closed or cached. We leave now, and join afresh if it ever resumes.
        this.#flush(nowMs, FINAL_MESSAGES)
        return this.#socket.onPageHidden(nowMs)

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

  /** `pass` is the ticket that the edge requires for a socket. */
  #connect(socket: number, pass: string): void {
    this.#framesBeforeEntering = []
    this.#sendWindow = new SendWindow()
    this.#unreportedBytes = 0
    this.#lastWelcome = undefined

    this.#emit({ kind: 'openSocket', socket, join: this.#joinBuilder.nextJoin(this.log), pass })
  }

  #onSocketLost(): void {
    // The socket broke between the welcome and the end of the roster, where the room replays the
    // log entries that we have missed. If that keeps happening, we join without such a replay.
    if (this.#framesBeforeEntering.some(({ kind }) => kind === 'welcome')) {
      this.#joinBuilder.onInterrupted()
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

    // After a restart of the room, we wait only so long for the other members to return.
    if (this.state === 'joined' && nowMs >= this.roster.missingUntilMs) {
      this.#emitEvents(this.roster.departMissing())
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
    const shouldSweep =
      isOurTurnToSweep(this.roster, this.#config.random) ||
      this.#sendWindow.awaitsPong ||
      this.#needsClockSync
    if (!shouldSweep) {
      return false
    }

    this.#needsClockSync = false
    this.#clock.onPinged(this.#nowMs)
    this.#emit({ kind: 'sendMessage', socket, message: encode({ kind: 'sweep' }) })

    return true
  }

  // ---- receiving --------------------------------------------------------------------------------
  //
  // A new socket's frames are collected until the roster is complete, and then applied together.
  // After that, each frame is applied as it arrives.

  #receiveMessage(
    message: Extract<RoomClientInput, { kind: 'socketMessage' }>,
    nowMs: number,
  ): void {
    const { socket, bytes, receivedAtMs = nowMs } = message
    if (!this.#socket.markAlive(socket)) {
      return // The message is from a socket that we have given up.
    }

    this.#receivedAtMs = receivedAtMs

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
      case 'joined':
      case 'left':
      case 'logged':
      case 'appended':
      case 'revoked':
      case 'reconnecting':
      case 'returned':
      case 'metadata':
      case 'access':
        return this.#receiveLiveFrame(frame, nowMs)

      case 'relay':
      case 'signal':
      case 'broadcast': {
        const member = this.roster.at(frame.address)
        if (member === undefined) {
          return this.#emit({ kind: 'drop', reason: 'unknown-peer' })
        }

        if (frame.kind === 'broadcast') {
          this.#recentSenders.record(frame.address, nowMs)
        }

        return this.#emit({
          kind: 'received',
          frameKind: frame.kind,
          member,
          payload: frame.payload,
        })
      }

      case 'swept':
        return this.#clock.onAnswer(nowMs, frame.nowMs)

      // Either someone has probed us, or the room needs a sweep when one of its timeouts ends.
      // A probe must not wait for a timer, which may be throttled or queued behind a long task.
      case 'pingWanted':
        this.#socket.pingBy(nowMs + frame.withinMs)
        return this.#socket.wake(nowMs)

      case 'undeliverable':
        return // Links resend their own frames, and the roster shows whether a member is gone.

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

  /** Tracks active senders, and then applies the frame to the roster. */
  #receiveLiveFrame(frame: LiveFrame, nowMs: number): void {
    if (frame.kind === 'metadata') {
      // Every newcomer publishes its presence once, which does not make it an active sender.
      const isUpdate = (this.roster.at(frame.address)?.metadata.length ?? 0) > 0
      if (isUpdate) {
        this.#recentSenders.record(frame.address, nowMs)
      }
    }

    // In a small room, a newcomer's first handshake message comes with its join.
    const hello = frame.kind === 'joined' && frame.hello.length > 0 ? frame.hello : undefined
    this.#emitEvents(this.#logReader.read(frame), hello)
  }

  /** Collects the frames of a new socket, until the last part of the roster has arrived. */
  #receiveWhileEntering(frame: ClientFrame, nowMs: number): void {
    this.#framesBeforeEntering.push(frame)

    if (frame.kind === 'welcome') {
      this.#lastWelcome = frame
      this.#clock.reset(frame.nowMs, this.#receivedAtMs)
    } else if (frame.kind === 'roster' && frame.last && this.#lastWelcome !== undefined) {
      this.#enter(this.#lastWelcome, nowMs)
    }
  }

  /** Applies the welcome, the replay and the roster, and begins to send. */
  #enter(welcome: WelcomeFrame, nowMs: number): void {
    const frames = this.#framesBeforeEntering
    this.#framesBeforeEntering = []
    this.#joinBuilder.onCompleted(welcome)

    this.#socket.onJoined(welcome.keepAliveMs, nowMs)
    this.outgoing.setRates(
      { perSecond: welcome.tokensPerSecond, burst: welcome.tokensBurst },
      { perSecond: welcome.bytesPerSecond, burst: welcome.bytesBurst },
    )

    const isRejoin = this.log.id !== 0
    const knownBefore = this.roster.size
    this.#emitEvents(this.#logReader.enter(welcome, frames, nowMs))

    this.#reportMissingMembers(knownBefore)
    this.#emit({ kind: 'entered', isRejoin, isHelloSent: welcome.greeted })

    // Our metadata may have changed while the socket was connecting.
    if (this.#joinBuilder.hasMetadataChanged) {
      this.#sendMetadata()
    }

    this.#flush(nowMs)
  }

  /**
   * After a restart, the room replays its new log to a returning member only if another member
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

  /** `hello` is the first handshake message of a member that has just joined. */
  #emitEvents(events: readonly LogEvent[], hello?: Uint8Array): void {
    for (const event of events) {
      if (event.kind === 'arrived' || event.kind === 'returned') {
        // Members elect their host by connection time, so our next join reminds the room of the
        // latest one, in case it has restarted.
        this.#joinBuilder.noteConnectedAt(event.member.connectedAtMs)
      }

      this.#emit(event.kind === 'arrived' && hello ? { ...event, hello } : event)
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
      this.outgoing.push(relayInPlace(address, input.payload))
    } else {
      this.#sendUrgently({ ...input, address })
    }
  }

  #sendMetadata(): void {
    this.outgoing.push(
      encode({ kind: 'metadata', address: 0, metadata: this.#joinBuilder.metadata }),
    )
  }

  #sendUrgently(frame: ClientFrame): void {
    this.outgoing.pushUrgent(encode(frame))
  }

  #handleRateLimit(retryAfterMs: number, nowMs: number): void {
    this.outgoing.holdUntil(nowMs + Math.min(retryAfterMs, RETRY_AFTER_MAX_MS))

    // We cannot tell which message was dropped. So we repeat any metadata that our join did not
    // carry, and the `rateLimited` event makes the caller repeat its unconfirmed appends.
    if (this.#joinBuilder.hasMetadataChanged) {
      this.#sendMetadata()
    }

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

    // A sweep costs nothing extra if it shares a WebSocket message with other frames, so we send it
    // a little early when we are sending anyway. The socket counts it as its next ping.
    const isSending = this.#sendAtMs <= nowMs
    if (isSending && doesEveryoneSweep(this.roster) && this.#socket.isPingNear(nowMs)) {
      this.#sendUrgently({ kind: 'sweep' })
      this.#socket.onPinged(nowMs)
    }

    const memberCount = this.roster.presentCount + 1
    const limit = this.#sendWindow.available + extraMessages

    for (const message of this.outgoing.take(memberCount, nowMs, limit)) {
      this.#sendWindow.onSent()
      this.#emit({ kind: 'sendMessage', socket, message })

      // The socket pings soon after a send, to notice a dead connection. A reply needs no ping.
      const isReply = nowMs - this.#receivedAtMs <= REPLY_WINDOW_MS
      if (!isReply) {
        this.#socket.onSent(nowMs)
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
