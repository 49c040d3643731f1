// Enforces limits and bans on the WebSockets of one Durable Object. Every object that clients
// connect to keeps its sockets here (decision 2), in one of this class's two subclasses:
//
//   HibernatingSockets   accepts, finds and closes sockets
//     Sockets            adds limits and bans
//       LeasedSockets    adds keep-alives and leases, for Waypost's own clients
//       CompatSockets    adapts them to third-party clients

import type { Grant, GrantStatus } from '../../protocol/core/access/grant.ts'
import type { SocketCaller } from '../../protocol/core/access/socket-caller.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { networkOfRoom } from '../../protocol/core/base/names.ts'
import { RateLimiter } from '../../protocol/core/base/rate-limiter.ts'
import type { Rate } from '../../protocol/core/base/token-bucket.ts'
import {
  getSocketsPerAddressMax,
  type SocketLimitSettings,
} from '../../protocol/core/edge/rate-limit/limits.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { Admissions } from './admissions.ts'
import type { Refusal } from './feature.ts'
import { GrantChecks } from './grant-checks.ts'
import { HibernatingSockets, type HibernationOptions } from './hibernating-sockets.ts'
import type { TraceSettings } from './tracing.ts'
import { UnreadBytes } from './unread-bytes.ts'
import { sendTo } from './websocket.ts'

export type { Closure } from './hibernating-sockets.ts'

export interface SocketSettings extends SocketLimitSettings, TraceSettings {}

export interface SocketOptions<State> extends HibernationOptions<State> {
  /** The binding of the object's class, through which a revocation reaches it. */
  readonly binding: string
  /** By default, the network is taken from the prefix of the object's name. */
  readonly network?: string
  /** Maximum number of bytes that we have sent, but clients have not read. Enforced by `send`. */
  readonly unreadMax?: number
  /** Maximum time that a client may go without pinging. Used by `isSilent` and `sweep`. */
  readonly silenceMs?: number
  /** Called after the sockets of a banned peer have been closed, even if it had none. */
  onPeerClosed?(peer: Uint8Array): void
}

interface SocketDetails {
  readonly peer: Uint8Array | undefined
  /**
   * The socket's rate limits start afresh after hibernation. That gains a client little, because
   * hibernation takes ten idle seconds.
   */
  readonly limiters: Map<Rate, RateLimiter>
}

/** The close code of a connection that broke. */
export const ABNORMAL_CLOSURE = 1006
const SWEEP_EVERY_MS = 1_000

/** The open sockets of one object, each with a value of type `State`. */
export abstract class Sockets<State> extends HibernatingSockets<State> {
  /** The features that decide which peers may connect, such as the blacklist. */
  readonly admissions: Admissions
  /** Checks whether a socket's grant, the record of the token that admitted it, was revoked. */
  protected readonly grants: GrantChecks
  protected readonly env: SocketSettings
  readonly #options: SocketOptions<State>
  readonly #details = new WeakMap<WebSocket, SocketDetails>()
  readonly #unread: UnreadBytes
  #sweptAtMs = 0

  constructor(ctx: DurableObjectState, env: SocketSettings, options: SocketOptions<State>) {
    super(ctx, env, options)
    this.env = env
    this.#options = options
    this.#unread = new UnreadBytes(ctx, options.unreadMax ?? Infinity)

    const { network = networkOfRoom(ctx.id.name ?? '') } = options
    this.admissions = new Admissions({ ctx, env, network, close: this.closePeer.bind(this) })

    const object = { binding: options.binding, name: ctx.id.name ?? '' }
    this.grants = new GrantChecks({ env: env as SocketSettings & ServiceEnv, network, object })
  }

  // ---- limits on the number of sockets

  /**
   * Prepares for a new socket, which `add` must accept in the same task. Returns false if the
   * caller's address has too many sockets or unread bytes.
   */
  tryAdmit({ fingerprint, address, peer }: SocketCaller): boolean {
    // The fingerprint identifies the access settings under which the Worker admitted this caller.
    // If a deployment has changed them, this closes the sockets that were admitted before.
    this.adoptFingerprint(fingerprint)

    if (this.#unread.isAtAddressLimit(address ?? peer)) {
      return false
    }

    if (address === undefined) {
      return true
    }

    // A setting of 0 disables the limit.
    const socketsMax = getSocketsPerAddressMax(this.env) || Infinity
    return this.countSocketsFrom(address) < socketsMax
  }

  /** Counts the sockets of one IP address, including closed ones that are still connected. */
  protected countSocketsFrom(address: string): number {
    return this.listPlatformSockets('address', address).length
  }

  // ---- limits on what clients send and leave unread

  /**
   * Takes tokens from the socket's bucket for this rate limit. Returns false if the bucket has too
   * few tokens.
   */
  spend(socket: WebSocket, rate: Rate, cost: number, nowMs = Date.now()): boolean {
    const { limiters } = this.#getDetails(socket)

    let limiter = limiters.get(rate)
    if (limiter === undefined) {
      limiter = new RateLimiter()
      limiters.set(rate, limiter)
    }

    return limiter.take(rate, cost, nowMs).ok
  }

  /**
   * Like `spend`, but closes the socket if it exceeds the rate limit. This method also checks
   * whether the socket's peer has been banned. Returns false if the socket is closed.
   */
  spendOrClose(socket: WebSocket, rate: Rate, cost: number): boolean {
    if (!this.isOpen(socket)) {
      return false
    }

    if (!this.spend(socket, rate, cost)) {
      this.onLimitExceeded(socket, 'rate-limited')
      return false
    }

    this.noteActive(socket)
    return true
  }

  /**
   * Call this when a client sends something. If its peer has been banned, the socket is closed soon
   * afterwards.
   */
  noteActive(socket: WebSocket): void {
    const { peer } = this.#getDetails(socket)
    if (peer !== undefined) {
      this.admissions.onPeerActive(peer)
    }
  }

  /** Reports that we have dropped one of the client's frames. That can lead to a ban. */
  noteDropped(socket: WebSocket, reason: string): void {
    const { peer } = this.#getDetails(socket)
    if (peer !== undefined) {
      this.admissions.onDropped(peer, reason)
    }
  }

  /** Sends a frame, or returns false if the socket is closed or too many bytes are unread. */
  send(socket: WebSocket, frame: Uint8Array | string): boolean {
    return this.tryChargeSend(socket, frame.length) && sendTo(socket, frame)
  }

  /**
   * Counts a frame that the caller is about to send. If the client has left too much unread, this
   * closes its socket instead, and returns false.
   */
  tryChargeSend(socket: WebSocket, length: number): boolean {
    if (!this.isTracked(socket)) {
      return false
    }

    const { address, peer } = this.tagsOf(socket)
    const isWithinLimit = this.#unread.add(socket, address ?? peer, length, Date.now())
    if (!isWithinLimit) {
      this.onLimitExceeded(socket, 'slow-reader')
      return false
    }

    return true
  }

  /** Closes the socket. A subclass may choose to drop only the offending frame. */
  protected onLimitExceeded(socket: WebSocket, code: RefusalCode): void {
    this.close(socket, code)
  }

  // ---- closing silent, banned and revoked sockets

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

    const pingedAtMs = this.ctx.getWebSocketAutoResponseTimestamp(socket)?.getTime() ?? 0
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

  closePeer(peer: Uint8Array, { code, retryAfterMs }: Refusal): void {
    for (const socket of this.find('peer', toBase64url(peer))) {
      this.close(socket, code, retryAfterMs)
    }

    this.#options.onPeerClosed?.(peer)
  }

  /** Closes a socket that was accepted before the blacklist was checked, if its peer is banned. */
  protected async closeIfBanned(socket: WebSocket): Promise<void> {
    const { peer } = this.#getDetails(socket)
    if (peer !== undefined) {
      await this.closePeerIfBanned(peer)
    }
  }

  async closePeerIfBanned(peer: Uint8Array): Promise<void> {
    const refusal = await this.admissions.admit(peer)
    if (refusal !== undefined) {
      this.closePeer(peer, refusal)
    }
  }

  hasSocketsOf(userId: string): boolean {
    return this.findUserSockets(userId).length > 0
  }

  protected findUserSockets(userId: string): WebSocket[] {
    return [...this.all.keys()].filter((socket) => this.getGrant(socket)?.userId === userId)
  }

  /** Closes the socket unless its grant is valid. Resolves to the grant's status. */
  protected async checkGrant(socket: WebSocket, grant: Grant): Promise<GrantStatus> {
    const status = await this.grants.fetchStatus(grant)
    if (status !== 'valid') {
      this.close(socket, status === 'revoked' ? 'token-expired' : 'edge-busy')
    }

    return status
  }

  /** Returns the record of the token that admitted the socket. */
  protected abstract getGrant(socket: WebSocket): Grant | undefined

  #getDetails(socket: WebSocket): SocketDetails {
    let details = this.#details.get(socket)
    if (details === undefined) {
      const { peer } = this.tagsOf(socket)
      details = { peer: peer ? fromBase64url(peer) : undefined, limiters: new Map() }
      this.#details.set(socket, details)
    }

    return details
  }
}
