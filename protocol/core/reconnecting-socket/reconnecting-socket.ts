// Keeps a socket to the edge open. It obtains a pass, connects, pings, and reconnects with backoff.
// Rooms, mailboxes and other features all use it, and each owner handles the frames on its socket
// itself.
//
// Before the pass expires, we ask for the next one over the open socket. The edge sends a refusal
// as the socket's close code.
//
//   idle → admitting → connecting → joined     `admitting` waits for a pass
//              ↑            ↓          ↓
//              └──────── waiting ←─────┘        `waiting` is the backoff after any failure
//
// A permanent refusal, or `close`, leads from any of these states to `ended`.
//
// Only the newest socket counts, and events from older ones are ignored. Whatever the edge has
// sent, calling `wake` at `wakeAtMs` always changes the state, so the machine cannot enter a busy
// loop.

import { backoffMs, QUOTA_RETRY_MS } from '../base/backoff.ts'
import { lookUpName } from '../base/formats/bytes.ts'
import type { Random } from '../base/machine-interface.ts'
import { RECONNECT_GRACE_MS } from '../base/timeouts.ts'
import { NEVER } from '../base/units.ts'
import {
  CLOSE_CODE_BASE,
  CLOSE_NORMAL,
  isOverQuota,
  KEEP_ALIVE_PING,
  REFUSAL,
  type RefusalCode,
} from '../wire/frame-registry.ts'
import {
  LATE_ATTEMPT_MS,
  NAVIGATION_WAIT_MS,
  PONG_TIMEOUT_MS,
  RECONNECT_BASE_MS,
  RECONNECT_MAX_MS,
} from './limits.ts'
import type { FinalRefusal, SocketEnd, SocketInput, SocketOwner, SocketState } from './types.ts'

/**
 * Timeout for the edge to accept a socket. This is twice the time needed to connect on a slow
 * mobile network.
 */
export const JOIN_TIMEOUT_MS = 10_000
/**
 * The backoff is reset only after a socket has lived this long, so that we do not flood an edge
 * that accepts sockets and then drops them.
 */
const STEADY_MS = 5_000
/**
 * The maximum backoff while the other peers are still waiting for this client to reconnect. With a
 * longer backoff, the client would often return too late, although its network had recovered in
 * time.
 */
const RECONNECT_EAGER_MAX_MS = 4_000

/**
 * If the edge has been silent for this long after we sent a message, we ping early, so that a
 * sender soon notices a dead edge.
 */
const EARLY_PING_AFTER_MS = 1_000
/**
 * The shorter pong timeout that applies after a network change, or after a direct path has gone
 * silent. It allows for one round trip on a slow mobile network.
 */
export const PONG_SHORT_TIMEOUT_MS = 1_200
/**
 * The slowest connection that we allow for (64 kbit/s). A ping or its answer would queue behind a
 * large message, so we add the message's transfer time at this rate to their deadlines.
 */
const SLOW_BYTES_PER_MS = 8
/** A timer that fires more than this late shows that the event loop was blocked. */
const LATE_TIMER_MS = 50
/** The bounds of the ping interval that the edge may choose. */
const PING_INTERVAL_MIN_MS = 100
const PING_INTERVAL_MAX_MS = 60_000

/** Delay before we ask for the next pass again, if the first request has brought none. */
export const PASS_RENEWAL_RETRY_MS = 60_000
/**
 * Maximum number of consecutive refused passes before a client that has never been accepted gives
 * up. A few refusals are normal while a new secret propagates through the edge.
 */
export const PASS_REFUSALS_MAX = 2

/**
 * After this many retries, which take about a minute, a quota or a full room counts as lasting. We
 * then retry less often, or ten open pages would also use up the Free plan's requests.
 */
const QUICK_QUOTA_RETRIES = 16

/** Refusals that are always permanent, so the machine does not retry. */
const PERMANENT_REFUSALS: readonly (RefusalCode | undefined)[] = [
  'version-mismatch',
  'blacklisted',
  'forbidden',
  'not-allowed',
  'identity-replaced',
  'identity-foreign',
  'device-removed',
  'bad-request',
  'too-large',
  'pass-malformed',
  'pass-foreign',
] satisfies FinalRefusal[]

export class ReconnectingSocket {
  readonly #random: Random
  readonly #firstJoinWithinMs: number
  readonly #owner: SocketOwner
  #state: SocketState = 'idle'
  /** The number of the newest socket. */
  #socketId = 0
  /** The pass with which the newest socket was opened. */
  #pass = ''

  // While we are not joined.
  /** When the current attempt times out, or the current backoff ends. */
  #stateEndsAtMs = NEVER
  /** The deadline for the first accepted socket. There is none afterwards. */
  #giveUpAtMs = NEVER
  #retryCount = 0
  /** Until this time, the other peers are waiting for us to reconnect. */
  #graceEndsAtMs = 0

  // While we are joined. Any message from the edge counts as a pong.
  #pingIntervalMs = 0
  #pingAtMs = 0
  /** When we ping ahead of schedule, because a message of ours has had no response. */
  #earlyPingAtMs = NEVER
  /** Until this time, a large message occupies the connection. */
  #busyUntilMs = 0
  #pongDeadlineMs = NEVER
  /**
   * The latest pong deadline that resulted from an extension. Such a deadline is not extended
   * again.
   */
  #extendedToMs = 0
  #joinedAtMs = 0
  #renewPassAtMs = NEVER

  // What decides whether a refusal is permanent.
  #hasEverJoined = false
  /** Number of refused passes since a socket was last accepted, or ended for another reason. */
  #passRefusalCount = 0
  /** Number of expired tokens that the edge has refused since it last accepted a socket. */
  #expiredTokenCount = 0
  /**
   * An attempt that we have abandoned can reach the edge late, and replace our newer socket. Until
   * this time, we assume that this is the cause of a `superseded` refusal, and reconnect.
   */
  #lateAttemptUntilMs = 0

  /**
   * The machine gives up if the edge accepts no socket within `firstJoinWithinMs`. After a socket
   * has been accepted, it gives up only on a permanent refusal.
   */
  constructor(random: Random, firstJoinWithinMs: number, owner: SocketOwner) {
    this.#random = random
    this.#firstJoinWithinMs = firstJoinWithinMs
    this.#owner = owner
  }

  get state(): SocketState {
    return this.#state
  }

  /** The number of the current socket, if the edge has accepted it. */
  get socket(): number | undefined {
    return this.#state === 'joined' ? this.#socketId : undefined
  }

  /** The next deadline, or Infinity if there is none. */
  get wakeAtMs(): number {
    if (this.#state === 'joined') {
      return Math.min(this.#nextPingAtMs, this.#pongDeadlineMs, this.#renewPassAtMs)
    }

    return Math.min(this.#stateEndsAtMs, this.#giveUpAtMs)
  }

  receive(input: SocketInput, nowMs: number): void {
    switch (input.kind) {
      case 'start':
        if (this.#state === 'idle') {
          this.#giveUpAtMs = nowMs + this.#firstJoinWithinMs
          this.#obtainPass()
        }
        return

      case 'pass':
        this.#renewPassAtMs = input.renewAtMs
        if (this.#state === 'admitting') {
          this.#connect(input.pass, nowMs)
        }
        return

      case 'noPass':
        if (this.#state !== 'admitting') {
          return
        }
        return input.isPermanent ? this.#end('no-pass') : this.#scheduleRetry(nowMs)

      // The client has just abandoned another socket to the same room, which may yet connect.
      case 'socketAbandoned':
        this.#lateAttemptUntilMs = nowMs + LATE_ATTEMPT_MS
        return

      case 'socketText':
        this.markAlive(input.socket)
        return

      case 'socketClosed':
        return this.#onClosed(input.socket, input.code, nowMs, input.reason)

      case 'networkChanged':
        // The new network may work, so there is no reason to finish the backoff.
        if (this.#state === 'waiting') {
          this.#retryCount = 0
          this.#obtainPass()
        }
        return this.#probe(nowMs)

      case 'edgeSwitched':
        return this.#moveToOtherEdge(nowMs)

      // Another connection has gone silent, so this one may be dead too, unless we have filled both.
      case 'mayBeDead':
        return nowMs < this.#busyUntilMs - EARLY_PING_AFTER_MS ? undefined : this.#probe(nowMs)
    }
  }

  /** Records that something arrived on a socket. Returns false if that socket is obsolete. */
  markAlive(socket: number): boolean {
    // Any message proves that the socket is alive.
    if (socket === this.#socketId) {
      this.#pongDeadlineMs = NEVER
      this.#earlyPingAtMs = NEVER
    }

    return this.#isCurrent(socket)
  }

  /**
   * Records that the owner has sent a message. A large message or response occupies a slow
   * connection for a while, and a pong cannot overtake it.
   */
  onSent(bytes: number, nowMs: number): void {
    const doneAtMs = nowMs + Math.floor(bytes / SLOW_BYTES_PER_MS)
    this.#busyUntilMs = Math.max(this.#busyUntilMs, doneAtMs)
    this.#earlyPingAtMs = Math.min(this.#earlyPingAtMs, doneAtMs + EARLY_PING_AFTER_MS)
  }

  /**
   * Records that the owner has sent something that the edge answers immediately, which counts as a
   * ping.
   */
  onPinged(nowMs: number): void {
    this.#pingAtMs = nowMs + this.#pingIntervalMs
    this.#earlyPingAtMs = NEVER

    const pingLeavesAtMs = Math.max(nowMs, this.#busyUntilMs)
    this.#pongDeadlineMs = Math.min(this.#pongDeadlineMs, pingLeavesAtMs + PONG_TIMEOUT_MS)
  }

  /** Makes sure that we ping no later than this, because the edge has asked for it. */
  pingBy(atMs: number): void {
    this.#pingAtMs = Math.min(this.#pingAtMs, atMs)
  }

  /**
   * Records that the edge has accepted the socket, along with the ping interval that the edge
   * requires.
   */
  onJoined(keepAliveMs: number, nowMs: number): void {
    this.#state = 'joined'
    this.#hasEverJoined = true
    this.#joinedAtMs = nowMs

    this.#startPinging(keepAliveMs, nowMs)
    this.#giveUpAtMs = NEVER
    this.#passRefusalCount = 0
    this.#expiredTokenCount = 0
  }

  wake(nowMs: number): void {
    if (this.#state === 'joined') {
      return this.#keepAlive(nowMs)
    }

    if (nowMs >= this.#giveUpAtMs) {
      return this.#end('unreachable')
    }

    if (nowMs < this.#stateEndsAtMs) {
      return
    }

    // Either the backoff is over, or the attempt has timed out.
    if (this.#state === 'waiting') {
      this.#obtainPass()
    } else {
      this.reconnect(nowMs)
    }
  }

  /**
   * Closes the current socket, and schedules a new connection attempt. A room normally keeps our
   * place meanwhile. With `isLeaving`, it lets us go, and the next socket joins as a newcomer.
   */
  reconnect(nowMs: number, { isLeaving = false } = {}): void {
    this.#passRefusalCount = 0

    // The request that we abandon here may still reach the edge.
    if (this.#state === 'connecting') {
      this.#lateAttemptUntilMs = nowMs + LATE_ATTEMPT_MS
    }

    this.#owner.emit({ kind: 'closeSocket', socket: this.#socketId, isLeaving })
    this.#scheduleRetry(nowMs)
  }

  /**
   * Closes the socket because the page is being closed, cached or frozen, and postpones the next
   * attempt. A page that runs again reports `networkChanged`, which ends the wait.
   */
  onPageStopping(nowMs: number, { isLeaving }: { isLeaving: boolean }): void {
    if (this.#isCurrent(this.#socketId)) {
      this.reconnect(nowMs, { isLeaving })
    }

    if (this.#state === 'waiting' || this.#state === 'admitting') {
      this.#state = 'waiting'
      this.#stateEndsAtMs = nowMs + NAVIGATION_WAIT_MS
    }
  }

  /** Stops the machine without calling `onEnded`. */
  close(): void {
    if (this.#isCurrent(this.#socketId)) {
      this.#owner.emit({ kind: 'closeSocket', socket: this.#socketId, isLeaving: true })
    }

    this.#state = 'ended'
    this.#stateEndsAtMs = NEVER
    this.#giveUpAtMs = NEVER
  }

  #end(reason: SocketEnd): void {
    this.close()
    this.#owner.onEnded(reason)
  }

  #isCurrent(socket: number): boolean {
    return socket === this.#socketId && (this.#state === 'connecting' || this.#state === 'joined')
  }

  // ---- connecting -------------------------------------------------------------------------------

  #obtainPass(): void {
    this.#state = 'admitting'
    this.#stateEndsAtMs = NEVER
    this.#owner.emit({ kind: 'obtainPass' })
  }

  #connect(pass: string, nowMs: number): void {
    this.#state = 'connecting'
    this.#stateEndsAtMs = nowMs + JOIN_TIMEOUT_MS
    this.#pass = pass
    this.#owner.connect(++this.#socketId, pass)
  }

  #moveToOtherEdge(nowMs: number): void {
    this.#retryCount = 0

    // A pass that is still being obtained would be for the edge that we are leaving.
    if (this.#state === 'waiting' || this.#state === 'admitting') {
      this.#obtainPass()
    } else if (this.#isCurrent(this.#socketId)) {
      this.reconnect(nowMs)
    }
  }

  /** Decides from the close code whether to give up, to obtain a new pass, or just to retry. */
  #onClosed(socket: number, code: number, nowMs: number, reason = ''): void {
    if (!this.#isCurrent(socket)) {
      return
    }

    const refusal = lookUpName(REFUSAL, code - CLOSE_CODE_BASE)
    if (refusal === undefined && this.#state === 'connecting') {
      // The connection broke, but a proxy or a tunnel may still deliver its request.
      this.#lateAttemptUntilMs = nowMs + LATE_ATTEMPT_MS
    }

    if (this.#isPermanent(refusal, nowMs)) {
      return this.#end(refusal as FinalRefusal)
    }

    // A token can expire on its way to the edge, so we give up only if the next token has expired
    // too.
    if (refusal === 'token-expired') {
      this.#expiredTokenCount++
      if (this.#expiredTokenCount > 1) {
        return this.#end('not-allowed')
      }
    }

    if (refusal === 'pass-expired' || refusal === 'pass-forged') {
      // The close reason is the refusal's name, perhaps followed by a challenge for a new pass.
      const [, challenge] = reason.split(' ')
      return this.#onPassRefused(challenge, nowMs)
    }

    this.#passRefusalCount = 0

    const isAtLimit = isOverQuota(refusal) || refusal === 'room-full'
    if (isAtLimit && this.#retryCount >= QUICK_QUOTA_RETRIES) {
      return this.#scheduleRetry(nowMs, QUOTA_RETRY_MS)
    }

    // The edge uses the normal code only to answer a close. We did not ask for this one, so the
    // browser did, probably because the page is navigating away. We give it time to do so.
    const mayBeNavigating = code === CLOSE_NORMAL
    this.#scheduleRetry(nowMs, mayBeNavigating ? NAVIGATION_WAIT_MS : 0)
  }

  #isPermanent(refusal: RefusalCode | undefined, nowMs: number): boolean {
    // This usually means that the session has connected elsewhere. But it may have been our own
    // abandoned attempt that arrived late, and then we should reconnect.
    if (refusal === 'superseded') {
      return nowMs >= this.#lateAttemptUntilMs
    }

    // We keep trying until a place is free, unless the owner wants its first join by a deadline.
    // Such an owner has other rooms to try.
    if (refusal === 'room-full') {
      return this.#giveUpAtMs !== NEVER
    }

    return PERMANENT_REFUSALS.includes(refusal)
  }

  #onPassRefused(challenge: string | undefined, nowMs: number): void {
    this.#owner.emit({ kind: 'passRefused', pass: this.#pass, challenge })
    this.#passRefusalCount++

    // We give up only if the edge has never accepted us. Otherwise it is probably rotating its
    // secret, which takes a while to reach all of its servers.
    if (this.#passRefusalCount > PASS_REFUSALS_MAX && !this.#hasEverJoined) {
      return this.#end('pass-refused')
    }

    // A new pass usually helps, so the first retry is immediate.
    if (this.#passRefusalCount === 1) {
      this.#obtainPass()
    } else {
      this.#scheduleRetry(nowMs)
    }
  }

  /** Schedules the next attempt with backoff. */
  #scheduleRetry(nowMs: number, extraDelayMs = 0): void {
    if (nowMs >= this.#giveUpAtMs) {
      return this.#end('unreachable')
    }

    const wasSteady = this.#state === 'joined' && nowMs - this.#joinedAtMs >= STEADY_MS
    if (wasSteady) {
      this.#retryCount = 0
    }

    // The first retry begins the grace period.
    if (this.#retryCount === 0) {
      this.#graceEndsAtMs = nowMs + RECONNECT_GRACE_MS
    }

    const maxMs = nowMs < this.#graceEndsAtMs ? RECONNECT_EAGER_MAX_MS : RECONNECT_MAX_MS
    const delayMs = this.#random() * backoffMs(this.#retryCount++, RECONNECT_BASE_MS, maxMs)

    this.#state = 'waiting'
    this.#stateEndsAtMs = nowMs + extraDelayMs + delayMs
    this.#owner.onLost(nowMs)
    this.#owner.emit({ kind: 'interrupted' })
  }

  // ---- keeping the socket alive -----------------------------------------------------------------

  #startPinging(askedMs: number, nowMs: number): void {
    this.#pingIntervalMs = Math.min(PING_INTERVAL_MAX_MS, Math.max(PING_INTERVAL_MIN_MS, askedMs))

    // Jitter the first ping, so that an edge that has restarted is not pinged by all clients at
    // once.
    this.#pingAtMs = nowMs + this.#pingIntervalMs * this.#random()

    // Whatever the previous socket was waiting for, or busy with, no longer matters.
    this.#pongDeadlineMs = NEVER
    this.#earlyPingAtMs = NEVER
    this.#busyUntilMs = 0
  }

  get #nextPingAtMs(): number {
    return Math.min(this.#pingAtMs, this.#earlyPingAtMs)
  }

  #keepAlive(nowMs: number): void {
    // After a long task or an `alert()`, the pong may be waiting in the event queue behind our
    // timer, so we extend the deadline once.
    const isTimerLate = nowMs - this.#pongDeadlineMs > LATE_TIMER_MS
    const isAlreadyExtended = this.#pongDeadlineMs === this.#extendedToMs
    if (isTimerLate && !isAlreadyExtended) {
      this.#pongDeadlineMs = nowMs + PONG_SHORT_TIMEOUT_MS
      this.#extendedToMs = this.#pongDeadlineMs
    }

    if (nowMs >= this.#pongDeadlineMs) {
      return this.reconnect(nowMs)
    }

    if (nowMs >= this.#nextPingAtMs) {
      this.#ping(nowMs)
    }

    if (nowMs >= this.#renewPassAtMs) {
      this.#renewPassAtMs = nowMs + PASS_RENEWAL_RETRY_MS
      this.#owner.renewPass()
    }
  }

  /** Pings immediately, with a shorter timeout than usual. */
  #probe(nowMs: number): void {
    if (this.#state !== 'joined') {
      return
    }

    if (this.#pongDeadlineMs === NEVER) {
      this.#ping(nowMs)
    }

    this.#pongDeadlineMs = Math.min(this.#pongDeadlineMs, nowMs + PONG_SHORT_TIMEOUT_MS)
  }

  #ping(nowMs: number): void {
    this.onPinged(nowMs)

    const hasOwnerPinged = this.#owner.trySendOwnPing?.(this.#socketId)
    if (!hasOwnerPinged) {
      this.#owner.emit({ kind: 'sendText', socket: this.#socketId, text: KEEP_ALIVE_PING })
    }
  }
}
