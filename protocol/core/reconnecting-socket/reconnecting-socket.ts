// Keeps a socket to the edge open. It obtains a pass, connects, pings, and reconnects with backoff.
// Rooms, mailboxes and other features all use it, and each owner handles the frames on its socket
// itself.
//
// Only the newest socket counts, and events from older ones are ignored. Whatever the edge has
// sent, calling `wake` at `wakeAtMs` always changes the state, so the machine cannot enter a busy
// loop.

import { backoffMs } from '../base/backoff.ts'
import { nameOf } from '../base/bytes.ts'
import type { Random } from '../base/machine-interface.ts'
import { RECONNECT_GRACE_MS } from '../base/timeouts.ts'
import { NEVER } from '../base/units.ts'
import {
  CLOSE_CODE_BASE,
  CLOSE_NORMAL,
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

/**
 * Timeout for the edge to accept a socket. This is twice the time needed to connect on a slow
 * mobile network.
 */
export const JOIN_TIMEOUT_MS = 10_000
/**
 * If the edge has been silent for this long after we sent a message, we ping early, so that a
 * sender soon notices a dead edge.
 */
const UNANSWERED_MS = 1_000
/**
 * The shorter pong timeout that applies after a network change, or after a direct path has gone
 * silent. It allows for one round trip on a slow mobile network.
 */
export const PONG_SUSPECT_MS = 1_200
/** A timer that fires more than this late shows that the event loop was blocked. */
const LATE_TIMER_MS = 50
/**
 * The maximum backoff while the other peers are still waiting for this client to reconnect. With a
 * longer backoff, the client would often return too late, although its network had recovered in
 * time.
 */
const RECONNECT_EAGER_MAX_MS = 4_000
/**
 * The backoff is reset only after a socket has lived this long, so that we do not flood an edge
 * that accepts sockets and then drops them.
 */
const STEADY_MS = 5_000
/** The bounds of the ping interval that the edge may choose. */
const KEEP_ALIVE_MIN_MS = 100
const KEEP_ALIVE_MAX_MS = 60_000

/** Delay before a client retries a request for a new pass from the same room. */
export const PASS_RENEWAL_RETRY_MS = 60_000
/**
 * Maximum number of consecutive refused passes before a client that has never been accepted gives
 * up. A few refusals are normal while a new secret propagates through the edge.
 */
export const PASS_REFUSALS_MAX = 2

export type SocketState =
  | 'idle'
  /** Waiting for a pass, which may require a proof of work. */
  | 'admitting'
  | 'connecting'
  /** The edge accepted the socket. */
  | 'joined'
  /** Backing off before the next attempt. */
  | 'waiting'
  | 'ended'

/** The inputs that all machines with a socket to the edge have in common. */
export type SocketInput =
  | { readonly kind: 'start' }
  /** The pass for the next socket, and the time at which to renew it. */
  | { readonly kind: 'pass'; readonly pass: string; readonly renewAtMs: number }
  /**
   * No pass could be obtained. If `isPermanent` is set, the machine gives up instead of retrying.
   */
  | { readonly kind: 'noPass'; readonly isPermanent: boolean }
  | { readonly kind: 'socketText'; readonly socket: number; readonly text: string }
  | {
      readonly kind: 'socketClosed'
      readonly socket: number
      readonly code: number
      /** The name of the refusal, optionally followed by a challenge. */
      readonly reason?: string
    }
  /**
   * This client has just abandoned another socket to the same object. The abandoned socket's
   * connection attempt may still reach the edge, which would then close this socket as superseded.
   */
  | { readonly kind: 'preceded' }
  /** The device has changed networks, or has woken from sleep. */
  | { readonly kind: 'networkChanged' }
  /** The client has switched to another edge, so this socket must be replaced even if it works. */
  | { readonly kind: 'moved' }
  /** Another connection on the same network has gone silent, so this socket may be dead too. */
  | { readonly kind: 'suspected' }

export type SocketEffect =
  /**
   * Obtain a pass, and respond with a `pass` or `noPass` input. The machine applies no timeout to
   * this step.
   */
  | { readonly kind: 'obtainPass' }
  /**
   * The edge has refused this pass. If the edge sent a `challenge`, use it to request the next
   * pass.
   */
  | { readonly kind: 'passRefused'; readonly pass: string; readonly challenge: string | undefined }
  /** `isLeaving` is false if we are only replacing the socket. */
  | { readonly kind: 'closeSocket'; readonly socket: number; readonly isLeaving: boolean }
  | { readonly kind: 'sendText'; readonly socket: number; readonly text: string }
  /** The socket was lost, and the next attempt is at `retryAtMs`. */
  | { readonly kind: 'interrupted'; readonly retryAtMs: number }

export type SocketEnd =
  | 'unreachable'
  | 'superseded'
  | 'room-full'
  | 'version-mismatch'
  | 'blacklisted'
  | 'forbidden'
  | 'not-allowed'
  | 'identity-replaced'
  | 'identity-foreign'
  | 'device-removed'
  | 'bad-request'
  | 'too-large'
  /** The edge issued no pass. */
  | 'no-pass'
  /** The edge repeatedly refused our passes. */
  | 'pass-refused'
  /** Our pass belongs to another peer. */
  | 'pass-foreign'
  | 'pass-malformed'

/** The machine that uses the socket. It passes the effects on to its own host. */
export interface SocketOwner {
  do(effect: SocketEffect): void
  connect(socket: number, pass: string): void
  /**
   * Lets the owner replace a ping with another message that the edge answers immediately. Returns
   * true if the owner did so.
   */
  replacePing?(socket: number): boolean
  /** Requests a new pass over the socket. */
  wantPass(): void
  /** Called just before the `interrupted` effect. */
  interrupted(nowMs: number): void
  /** Called last, when the machine gives up. */
  ended(reason: SocketEnd): void
}

/** Refusals that are permanent, so the machine does not retry. */
const PERMANENT_REFUSALS: readonly (RefusalCode | undefined)[] = [
  'superseded',
  'room-full',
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
] satisfies SocketEnd[]

export class ReconnectingSocket {
  readonly #random: Random
  readonly #firstWithinMs: number
  readonly #owner: SocketOwner
  #state: SocketState = 'idle'
  /** The number of the newest socket. */
  #socket = 0
  #pass = ''
  #attempts = 0
  /**
   * Until this time, we are within the grace period in which peers wait for us, so we reconnect
   * with a shorter backoff.
   */
  #eagerUntilMs = 0
  #giveUpAtMs = NEVER
  /** When the current attempt times out, or the current backoff ends. */
  #stateEndsAtMs = NEVER
  /** True once the edge has accepted any of our sockets. */
  #wasAccepted = false
  #joinedAtMs = 0

  #keepAliveMs = 0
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

  #renewPassAtMs = NEVER
  /**
   * The number of consecutive refused passes. The count is reset when an attempt fails for another
   * reason, because that attempt has consumed the challenge, so the next attempt may be refused
   * again.
   */
  #passRefusals = 0
  /** Number of expired tokens that the edge has refused since it last accepted a socket. */
  #expiredTokens = 0
  /**
   * Until this time, an abandoned connection attempt can still reach the edge and replace our newer
   * socket.
   */
  #lateAttemptUntilMs = 0

  /**
   * The machine gives up if the edge accepts no socket within `firstWithinMs`. After a socket has
   * been accepted, it gives up only on a permanent refusal.
   */
  constructor(random: Random, firstWithinMs: number, owner: SocketOwner) {
    this.#random = random
    this.#firstWithinMs = firstWithinMs
    this.#owner = owner
  }

  get state(): SocketState {
    return this.#state
  }

  /** The number of the current socket, if the edge has accepted it. */
  get socket(): number | undefined {
    return this.#state === 'joined' ? this.#socket : undefined
  }

  /** The next deadline, or Infinity if there is none. */
  get wakeAtMs(): number {
    if (this.#state === 'joined') {
      return Math.min(
        this.#pingAtMs,
        this.#earlyPingAtMs,
        this.#pongDeadlineMs,
        this.#renewPassAtMs,
      )
    }

    return Math.min(this.#stateEndsAtMs, this.#giveUpAtMs)
  }

  receive(input: SocketInput, nowMs: number): void {
    switch (input.kind) {
      case 'start':
        if (this.#state === 'idle') {
          this.#giveUpAtMs = nowMs + this.#firstWithinMs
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

      case 'preceded':
        this.#lateAttemptUntilMs = nowMs + LATE_ATTEMPT_MS
        return

      case 'socketText':
        this.received(input.socket)
        return

      case 'socketClosed':
        return this.#closed(input.socket, input.code, nowMs, input.reason)

      case 'networkChanged':
        // The new network may work, so there is no reason to finish the backoff.
        if (this.#state === 'waiting') {
          this.#attempts = 0
          this.#obtainPass()
        }
        return this.#probe(nowMs)

      case 'moved':
        return this.#moveToOtherEdge(nowMs)

      case 'suspected':
        return this.#probe(nowMs)
    }
  }

  /** Records that something arrived on a socket. Returns false if that socket is obsolete. */
  received(socket: number): boolean {
    // Any message proves that the socket is alive.
    if (socket === this.#socket) {
      this.#pongDeadlineMs = NEVER
      this.#earlyPingAtMs = NEVER
    }

    return this.#isCurrent(socket)
  }

  /**
   * Records that the owner has sent a message. A large message or response occupies a slow
   * connection until `doneAtMs`, and a pong cannot overtake it.
   */
  sent(doneAtMs: number): void {
    this.#busyUntilMs = Math.max(this.#busyUntilMs, doneAtMs)
    this.#earlyPingAtMs = Math.min(this.#earlyPingAtMs, doneAtMs + UNANSWERED_MS)
  }

  /**
   * Returns true in the second half of the ping interval. The owner can then save a message by
   * sending the ping early, together with other frames.
   */
  isPingNear(nowMs: number): boolean {
    return this.#pingAtMs - nowMs <= this.#keepAliveMs / 2
  }

  /**
   * Records that the owner has sent something that the edge answers immediately, which counts as a
   * ping.
   */
  pinged(nowMs: number): void {
    this.#pingAtMs = nowMs + this.#keepAliveMs
    this.#earlyPingAtMs = NEVER

    const pingLeavesAtMs = Math.max(nowMs, this.#busyUntilMs)
    this.#pongDeadlineMs = Math.min(this.#pongDeadlineMs, pingLeavesAtMs + PONG_TIMEOUT_MS)
  }

  /**
   * Records that the edge has accepted the socket, along with the ping interval that the edge
   * requires.
   */
  joined(keepAliveMs: number, nowMs: number): void {
    this.#state = 'joined'
    this.#keepAliveMs = Math.min(KEEP_ALIVE_MAX_MS, Math.max(KEEP_ALIVE_MIN_MS, keepAliveMs))
    this.#wasAccepted = true
    this.#joinedAtMs = nowMs

    // Jitter the first ping, so that an edge that has restarted is not pinged by all clients at
    // once.
    this.#pingAtMs = nowMs + this.#keepAliveMs * this.#random()
    this.#pongDeadlineMs = NEVER
    this.#giveUpAtMs = NEVER
    this.#passRefusals = 0
    this.#expiredTokens = 0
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
      this.renew(nowMs)
    }
  }

  /** Closes the current socket, and schedules a new connection attempt. */
  renew(nowMs: number, { isLeaving = false } = {}): void {
    this.#passRefusals = 0

    if (this.#state === 'connecting') {
      this.#lateAttemptUntilMs = nowMs + LATE_ATTEMPT_MS
    }

    this.#owner.do({ kind: 'closeSocket', socket: this.#socket, isLeaving })
    this.#scheduleRetry(nowMs)
  }

  /** Stops the machine without calling `ended`. */
  close(): void {
    if (this.#isCurrent(this.#socket)) {
      this.#owner.do({ kind: 'closeSocket', socket: this.#socket, isLeaving: true })
    }

    this.#state = 'ended'
  }

  #end(reason: SocketEnd): void {
    this.close()
    this.#owner.ended(reason)
  }

  #isCurrent(socket: number): boolean {
    return socket === this.#socket && (this.#state === 'connecting' || this.#state === 'joined')
  }

  // ---- connecting -------------------------------------------------------------------------------

  #obtainPass(): void {
    this.#state = 'admitting'
    this.#stateEndsAtMs = NEVER
    this.#owner.do({ kind: 'obtainPass' })
  }

  #connect(pass: string, nowMs: number): void {
    this.#state = 'connecting'
    this.#stateEndsAtMs = nowMs + JOIN_TIMEOUT_MS
    this.#pass = pass
    this.#owner.connect(++this.#socket, pass)
  }

  #moveToOtherEdge(nowMs: number): void {
    this.#attempts = 0

    // A pass that is still being obtained would be for the edge that we are leaving.
    if (this.#state === 'waiting' || this.#state === 'admitting') {
      this.#obtainPass()
    } else if (this.#isCurrent(this.#socket)) {
      this.renew(nowMs)
    }
  }

  #closed(socket: number, code: number, nowMs: number, reason = ''): void {
    if (!this.#isCurrent(socket)) {
      return
    }

    const refusal = nameOf(REFUSAL, code - CLOSE_CODE_BASE)
    if (refusal === undefined && this.#state === 'connecting') {
      // The connection broke, but a proxy or a tunnel may still deliver its request.
      this.#lateAttemptUntilMs = nowMs + LATE_ATTEMPT_MS
    }

    const isLateAttempt = refusal === 'superseded' && nowMs < this.#lateAttemptUntilMs

    // Others may have taken our place while we were disconnected, so we wait for a free one.
    const isWaitingForPlace = refusal === 'room-full' && this.#wasAccepted
    if (PERMANENT_REFUSALS.includes(refusal) && !isLateAttempt && !isWaitingForPlace) {
      return this.#end(refusal as SocketEnd)
    }

    // A token can expire on its way to the edge, so we give up only if the next token has expired
    // too.
    if (refusal === 'token-expired') {
      this.#expiredTokens++
      if (this.#expiredTokens > 1) {
        return this.#end('not-allowed')
      }
    }

    if (refusal === 'pass-expired' || refusal === 'pass-forged') {
      const [, challenge] = reason.split(' ')
      return this.#passRefused(challenge, nowMs)
    }

    this.#passRefusals = 0

    // The edge uses the normal code only to answer a close. We did not ask for this one, so the
    // browser did.
    this.#scheduleRetry(nowMs, code === CLOSE_NORMAL ? NAVIGATION_WAIT_MS : 0)
  }

  #passRefused(challenge: string | undefined, nowMs: number): void {
    this.#owner.do({ kind: 'passRefused', pass: this.#pass, challenge })
    this.#passRefusals++

    // If the edge has accepted us before, it is probably rotating its secret. The new secret takes
    // a while to reach all of the edge's servers.
    if (this.#passRefusals > PASS_REFUSALS_MAX && !this.#wasAccepted) {
      return this.#end('pass-refused')
    }

    // A new pass usually helps, so the first retry is immediate.
    if (this.#passRefusals === 1) {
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

    if (this.#state === 'joined' && nowMs - this.#joinedAtMs >= STEADY_MS) {
      this.#attempts = 0
    }

    if (this.#attempts === 0) {
      this.#eagerUntilMs = nowMs + RECONNECT_GRACE_MS
    }

    const maxMs = nowMs < this.#eagerUntilMs ? RECONNECT_EAGER_MAX_MS : RECONNECT_MAX_MS
    const capMs = backoffMs(this.#attempts, RECONNECT_BASE_MS, maxMs)
    this.#attempts++

    this.#state = 'waiting'
    this.#stateEndsAtMs = nowMs + extraDelayMs + this.#random() * capMs
    this.#owner.interrupted(nowMs)
    this.#owner.do({ kind: 'interrupted', retryAtMs: this.#stateEndsAtMs })
  }

  // ---- keeping the socket alive -----------------------------------------------------------------

  #keepAlive(nowMs: number): void {
    // After a long task or an `alert()`, the pong may be waiting in the event queue behind this
    // timer, so we extend the deadline once.
    const isTimerLate = nowMs - this.#pongDeadlineMs > LATE_TIMER_MS
    if (isTimerLate && this.#pongDeadlineMs !== this.#extendedToMs) {
      this.#pongDeadlineMs = nowMs + PONG_SUSPECT_MS
      this.#extendedToMs = this.#pongDeadlineMs
    }

    if (nowMs >= this.#pongDeadlineMs) {
      return this.renew(nowMs)
    }

    if (nowMs >= Math.min(this.#pingAtMs, this.#earlyPingAtMs)) {
      this.#ping(nowMs)
    }

    if (nowMs >= this.#renewPassAtMs) {
      this.#renewPassAtMs = nowMs + PASS_RENEWAL_RETRY_MS
      this.#owner.wantPass()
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

    this.#pongDeadlineMs = Math.min(this.#pongDeadlineMs, nowMs + PONG_SUSPECT_MS)
  }

  #ping(nowMs: number): void {
    this.pinged(nowMs)

    if (this.#owner.replacePing?.(this.#socket)) {
      return
    }

    this.#owner.do({ kind: 'sendText', socket: this.#socket, text: KEEP_ALIVE_PING })
  }
}
