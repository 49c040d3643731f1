// Adds limits to `HibernatingSockets`, which finds and closes an object's sockets: how many an IP
// address may open, how fast a client may send, how much it may leave unread, and how long it may
// stay silent. Objects use this class through leased-sockets.ts or compat-sockets.ts.

import type { SocketCaller } from '../../protocol/core/access/socket-caller.ts'
import { networkOfRoom } from '../../protocol/core/base/names.ts'
import { RateLimiter } from '../../protocol/core/base/rate-limiter.ts'
import type { Rate } from '../../protocol/core/base/token-bucket.ts'
import {
  getSocketsPerAddressMax,
  type SocketLimitSettings,
} from '../../protocol/core/edge/rate-limit/limits.ts'
import { HibernatingSockets, type HibernationOptions } from './hibernating-sockets.ts'
import { SocketBans } from './socket-bans.ts'
import type { Tags } from './socket-tags.ts'
import type { TraceSettings } from './tracing.ts'
import { UnreadBytes } from './unread-bytes.ts'
import { sendTo } from './websocket.ts'

export type { Closure } from './hibernating-sockets.ts'

export interface SocketSettings extends SocketLimitSettings, TraceSettings {}

export interface SocketOptions<State> extends HibernationOptions<State> {
  /** By default, the network is taken from the prefix of the object's name. */
  readonly network?: string | undefined
  /** Maximum number of bytes that we have sent, but clients have not read. Enforced by `send`. */
  readonly unreadMax?: number
  /** If true, a client that has left too much unread only misses frames, and is not closed. */
  readonly keepsSlowReaders?: boolean | undefined
  /** If true, a socket stops counting against its address as soon as we close it. */
  readonly countsOnlyOpenSockets?: boolean
  /** Maximum time that a client may go without pinging. Used by `isSilent` and `sweep`. */
  readonly silenceMs?: number
  /** Called after the sockets of a banned peer have been closed, even if it had none. */
  readonly onPeerBanned?: (peer: Uint8Array) => void
}

const SWEEP_EVERY_MS = 1_000

/** Unread bytes are charged to the client's IP address, or to its peer id if that is unknown. */
function unreadQuotaKey({ address, peer }: SocketCaller | Tags): string | undefined {
  return address ?? peer
}

/** The open sockets of one object, each with a value of type `State`. */
export class Sockets<State> extends HibernatingSockets<State> {
  readonly network: string
  readonly bans: SocketBans
  readonly #ctx: DurableObjectState
  readonly #env: SocketSettings
  readonly #options: SocketOptions<State>
  /**
   * Rate limits start afresh after hibernation. That gains a client little, because hibernation
   * takes ten idle seconds.
   */
  readonly #limiters = new WeakMap<WebSocket, Map<Rate, RateLimiter>>()
  readonly #unread: UnreadBytes
  #sweptAtMs = 0

  constructor(ctx: DurableObjectState, env: SocketSettings, options: SocketOptions<State>) {
    super(ctx, env, options)
    this.#ctx = ctx
    this.#env = env
    this.#options = options
    this.#unread = new UnreadBytes(ctx, options.unreadMax ?? Infinity)

    const { network = networkOfRoom(ctx.id.name ?? ''), onPeerBanned } = options
    this.network = network
    this.bans = new SocketBans(this, { ctx, env, network, onPeerBanned })
  }

  // ---- the number of sockets

  /**
   * Call this in the same task as `add`. It closes the sockets that were admitted under other
   * settings than this caller, and then returns whether there is room for the caller.
   */
  tryAdmit(caller: SocketCaller): boolean {
    this.adoptFingerprint(caller.fingerprint)
    return this.hasRoomFor(caller)
  }

  /** Returns false if the caller already has too many sockets or unread bytes. */
  hasRoomFor(caller: SocketCaller): boolean {
    if (this.#unread.isOverQuota(unreadQuotaKey(caller))) {
      return false
    }

    // A setting of 0 disables the limit.
    const socketsMax = getSocketsPerAddressMax(this.#env)
    if (caller.address === undefined || socketsMax === 0) {
      return true
    }

    const sockets = this.#options.countsOnlyOpenSockets
      ? this.find('address', caller.address)
      : this.findConnected('address', caller.address)
    return sockets.length < socketsMax
  }

  // ---- what clients send

  /** Takes tokens from the socket's bucket for this rate. Returns false if there are too few. */
  spend(socket: WebSocket, rate: Rate, cost: number, nowMs = Date.now()): boolean {
    return this.#getLimiter(socket, rate).take(rate, cost, nowMs).ok
  }

  /**
   * Charges an incoming frame, and closes the socket if it exceeds the rate. Returns false if the
   * frame must be ignored.
   */
  spendOrClose(socket: WebSocket, rate: Rate, cost: number): boolean {
    if (!this.isOpen(socket)) {
      return false
    }

    if (!this.spend(socket, rate, cost)) {
      this.close(socket, 'rate-limited')
      return false
    }

    this.bans.noteActive(socket)
    return true
  }

  #getLimiter(socket: WebSocket, rate: Rate): RateLimiter {
    let limiters = this.#limiters.get(socket)
    if (limiters === undefined) {
      limiters = new Map()
      this.#limiters.set(socket, limiters)
    }

    let limiter = limiters.get(rate)
    if (limiter === undefined) {
      limiter = new RateLimiter()
      limiters.set(rate, limiter)
    }

    return limiter
  }

  // ---- what clients leave unread

  /** Sends a frame, or returns false if the socket is closed or too many bytes are unread. */
  send(socket: WebSocket, frame: Uint8Array | string): boolean {
    return this.tryChargeSend(socket, frame.length) && sendTo(socket, frame)
  }

  /** Counts a frame that is about to be sent. Returns false if it must not be sent. */
  tryChargeSend(socket: WebSocket, length: number): boolean {
    if (!this.isOpen(socket)) {
      return false
    }

    const quotaKey = unreadQuotaKey(this.tagsOf(socket))
    if (this.#unread.tryReserve(socket, quotaKey, length, Date.now())) {
      return true
    }

    if (!this.#options.keepsSlowReaders) {
      this.close(socket, 'slow-reader')
    }

    return false
  }

  // ---- silent clients

  /**
   * Returns true if the client has neither pinged nor been active for `silenceMs`. `activeAtMs` is
   * the time of the client's last activity other than a ping.
   */
  isSilent(
    socket: WebSocket,
    nowMs: number,
    activeAtMs = this.tagsOf(socket).openedAtMs ?? 0,
  ): boolean {
    const silentBeforeMs = nowMs - (this.#options.silenceMs ?? Infinity)
    if (activeAtMs >= silentBeforeMs) {
      return false
    }

    const pingedAtMs = this.#ctx.getWebSocketAutoResponseTimestamp(socket)?.getTime() ?? 0
    return pingedAtMs < silentBeforeMs
  }

  /**
   * Closes the sockets that have stopped pinging. Objects call this when they are awake anyway, so
   * the sweep needs no timer.
   */
  sweep(everyMs = SWEEP_EVERY_MS): void {
    const nowMs = Date.now()
    if (nowMs - this.#sweptAtMs < everyMs) {
      return
    }

    this.#sweptAtMs = nowMs

    for (const socket of this.all.keys()) {
      if (this.isSilent(socket, nowMs)) {
        this.close(socket, 'vanished')
      }
    }
  }
}
