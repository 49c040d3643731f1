// The hibernating WebSockets of one Durable Object. Every object that clients connect to keeps its
// sockets here (decision 2). This class accepts, finds and closes them, and enforces rate limits
// and bans. leased-sockets.ts extends it for Waypost's clients, and compat-sockets.ts for others.
//
// A socket has two kinds of data, and both survive hibernation. Its *tags* never change: they
// identify the client that the Worker admitted, and let us find one socket among thousands. Its
// *attachment* holds the object's state for that socket. A socket without an attachment counts as
// removed. A hostile client can ignore our close frame and keep sending, so frames from a removed
// socket are discarded.
//
// Sockets are restored one at a time, when they are first needed, so waking a large room for one
// frame stays cheap.
//
// Invariant: all open sockets of an object were admitted under the same settings, and have the same
// attachment version. So after waking it is enough to check the first socket that is restored. If
// that socket is stale, all sockets are closed before the object sees any of them. The object and
// its clients recover from this as they would from a crash.

import type { Grant, GrantStatus } from '../../protocol/core/access/grant.ts'
import type { SocketCaller } from '../../protocol/core/access/socket-caller.ts'
import { admissionFingerprint } from '../../protocol/core/admission/fingerprint.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { networkOfRoom } from '../../protocol/core/base/names.ts'
import { FULL, type Rate, take } from '../../protocol/core/base/token-bucket.ts'
import {
  connectionsMax,
  type ProtectionSettings,
} from '../../protocol/core/edge/rate-limit/limits.ts'
import type { ServiceEnv } from '../../protocol/core/edge/service-object.ts'
import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { Admissions } from './admissions.ts'
import type { TraceSettings } from './edge-object.ts'
import type { Refusal } from './feature.ts'
import { GrantChecks } from './grant-checks.ts'
import { decodeTags, encodeTags, type Tags } from './socket-tags.ts'
import { UnreadBytes } from './unread-bytes.ts'
import type { Upgrade } from './upgrade.ts'
import { answerClose, closeWith, sendTo } from './websocket.ts'

export interface SocketSettings extends ProtectionSettings, TraceSettings {}

export interface SocketOptions<State> {
  /** The binding of the object's class, through which a revocation reaches it. */
  readonly binding: string
  /**
   * The version of the attachment format. Increment it when the format changes, so that sockets
   * from before the deployment are closed.
   */
  readonly version: number
  /** Maximum number of unread bytes across all sockets. Enforced by `send`. */
  readonly unreadMax?: number
  /** Maximum time that a client may go without pinging. Used by `isSilent` and `sweep`. */
  readonly silenceMs?: number
  /** Rebuilds a socket's state from its attachment. By default, the attachment is the state. */
  restore?(attachment: unknown, socket: WebSocket): State | undefined
  /**
   * Called before a socket is removed, while frames can still be sent to it. It may call `remove`
   * itself.
   */
  beforeClose?(state: State, closure: Closure): void
  /** Called after a socket has been removed. */
  onClose?(socket: WebSocket, state: State, closure: Closure): void
  /** Called after the sockets of a banned peer have been closed, even if it had none. */
  onPeerClosed?(peer: Uint8Array): void
}

/**
 * Describes how a socket was closed. It has a `refusal` if the object closed the socket, and a
 * `code` if the client or the network did.
 */
export interface Closure {
  readonly refusal?: RefusalCode
  readonly retryAfterMs?: number
  readonly code?: number
  readonly wasClean?: boolean
}

interface SocketDetails {
  readonly tags: Tags
  readonly peer: Uint8Array | undefined
  /**
   * The socket's token buckets, which are not persisted. They start full after hibernation, but an
   * object hibernates only after ten idle seconds.
   */
  readonly paidUntilMs: Map<Rate, number>
}

/** The close code of a connection that broke. */
export const ABNORMAL_CLOSURE = 1006
const SWEEP_EVERY_MS = 1_000

/** The open sockets of one object, each with a value of type `State`. */
export class Sockets<State> {
  /** The features that decide which peers may connect, such as the blacklist. */
  readonly admissions: Admissions
  /** Checks whether a socket's grant, the record of the token that admitted it, was revoked. */
  protected readonly grants: GrantChecks
  protected readonly ctx: DurableObjectState
  protected readonly env: SocketSettings
  readonly #options: SocketOptions<State>
  readonly #open = new Map<WebSocket, State>()
  readonly #details = new WeakMap<WebSocket, SocketDetails>()
  readonly #unread: UnreadBytes
  /**
   * Identifies the settings under which the open sockets were admitted. It is initially derived
   * from this object's settings, and is replaced by the Worker's fingerprint if the two differ.
   */
  #fingerprint: string
  /**
   * True if stale sockets were closed when the object woke. The close callbacks are not called for
   * those sockets.
   */
  hasClosedStale = false
  /** True once a restored socket has shown that the sockets are not stale. */
  #hasCheckedStaleness = false
  #isRestored = false
  #sweptAtMs = 0

  /** By default, the network is taken from the prefix of the object's name. */
  constructor(
    ctx: DurableObjectState,
    env: SocketSettings,
    options: SocketOptions<State>,
    network = networkOfRoom(ctx.id.name ?? ''),
  ) {
    this.ctx = ctx
    this.env = env
    this.#options = options
    this.#fingerprint = admissionFingerprint(env)
    this.#unread = new UnreadBytes(ctx, options.unreadMax ?? Infinity)
    this.admissions = new Admissions({ ctx, env, network, close: this.closePeer.bind(this) })

    const object = { binding: options.binding, name: ctx.id.name ?? '' }
    this.grants = new GrantChecks({ env: env as SocketSettings & ServiceEnv, network, object })
  }

  // ---- finding sockets

  /** Returns the socket's state, or undefined if the socket has been removed. */
  of(socket: WebSocket): State | undefined {
    return this.#open.get(socket) ?? this.#restore(socket)
  }

  /** Returns all open sockets. After waking, the first call restores every one of them. */
  get all(): ReadonlyMap<WebSocket, State> {
    if (!this.#isRestored) {
      for (const socket of this.held()) {
        this.of(socket)
      }

      this.#isRestored = true
    }

    return this.#open
  }

  /** True if every socket has been restored since the object woke. */
  get isRestored(): boolean {
    return this.#isRestored
  }

  /**
   * False if the sockets were admitted by a Worker whose settings differ from this object's. In
   * that case, the object must not renew the clients' passes, which prove their peer ids.
   */
  get areCurrent(): boolean {
    return this.#fingerprint === admissionFingerprint(this.env)
  }

  /** Returns the open sockets that have this tag. */
  find(name: string, value: string | number): WebSocket[] {
    return this.held(name, value).filter((socket) => this.of(socket) !== undefined)
  }

  tagsOf(socket: WebSocket): Tags {
    return this.#getDetails(socket).tags
  }

  // ---- accepting sockets

  /**
   * Call this before `add`, in the same task. It returns false if the caller's address has too many
   * sockets or unread bytes.
   *
   * During a deployment the Worker and an object can have different settings, and neither knows
   * which are newer. Clients that were admitted under different settings must not communicate, so
   * the new client's settings take precedence and the other sockets are closed.
   */
  admits(caller: SocketCaller): boolean {
    const { fingerprint = this.#fingerprint, address, peer } = caller

    // This restores all sockets, which also closes those from before a deployment.
    const others = this.all

    if (fingerprint !== this.#fingerprint) {
      this.#closeAllAsStale([...others])
      this.#fingerprint = fingerprint
    }

    if (this.#unread.isAtAddressLimit(address ?? peer)) {
      return false
    }

    if (address === undefined) {
      return true
    }

    // A setting of 0 disables the limit.
    const socketsMax = connectionsMax(this.env) || Infinity
    return this.countFrom(address) < socketsMax
  }

  /** Accepts a socket. The platform allows ten tags, and `tags` may use three of them. */
  add(
    { socket, caller }: Upgrade,
    state: State,
    tags: Tags = {},
    attachment: unknown = state,
  ): void {
    const { version } = this.#options
    const allTags = {
      ...caller,
      grant: undefined,
      fingerprint: this.#fingerprint,
      version,
      openedAtMs: Date.now(),
      ...tags,
    }

    this.ctx.acceptWebSocket(socket, encodeTags(allTags))
    this.attach(socket, attachment)
    this.track(socket, state)
  }

  /** Writes the attachment, unless the socket has been removed. */
  save(socket: WebSocket, attachment: unknown = this.#open.get(socket)): void {
    if (this.#open.has(socket)) {
      this.attach(socket, attachment)
    }
  }

  // ---- limits on what clients send and leave unread

  /**
   * Takes tokens from the socket's bucket for this rate limit. Returns false if the bucket has too
   * few tokens.
   */
  spend(socket: WebSocket, rate: Rate, cost: number, nowMs = Date.now()): boolean {
    const { paidUntilMs } = this.#getDetails(socket)
    const result = take(paidUntilMs.get(rate) ?? FULL, rate, cost, nowMs)
    if (result.ok) {
      paidUntilMs.set(rate, result.paidUntilMs)
    }

    return result.ok
  }

  /**
   * Like `spend`, but closes the socket if it exceeds the rate limit. This method also checks
   * whether the socket's peer has been banned. Returns false if the socket is closed.
   */
  spendOrClose(socket: WebSocket, rate: Rate, cost: number): boolean {
    if (this.of(socket) === undefined) {
      return false
    }

    if (!this.spend(socket, rate, cost)) {
      return this.exceeded(socket, 'rate-limited')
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
      this.admissions.peerActive(peer)
    }
  }

  /** Records an offence by the client, which can lead to a ban. */
  noteDropped(socket: WebSocket, reason: string): void {
    const { peer } = this.#getDetails(socket)
    if (peer !== undefined) {
      this.admissions.dropped(peer, reason)
    }
  }

  /** Sends a frame, or returns false if the socket is closed or too many bytes are unread. */
  send(socket: WebSocket, frame: Uint8Array | string): boolean {
    return this.maySend(socket, frame.length) && sendTo(socket, frame)
  }

  /** Counts `length` bytes as unread. A client that has too many is treated as a slow reader. */
  maySend(socket: WebSocket, length: number): boolean {
    if (!this.#open.has(socket)) {
      return false
    }

    const { address, peer } = this.tagsOf(socket)
    const isWithinLimit = this.#unread.add(socket, address ?? peer, length, Date.now())
    if (!isWithinLimit) {
      return this.exceeded(socket, 'slow-reader')
    }

    return true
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

  /** Closes a socket, sends the reason to the client, and notifies the object. */
  close(socket: WebSocket, code: RefusalCode, retryAfterMs = 0): void {
    const state = this.of(socket)
    if (state !== undefined) {
      this.#closeAndNotify(socket, state, { refusal: code, retryAfterMs })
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
    return this.socketsOf(userId).length > 0
  }

  protected socketsOf(userId: string): WebSocket[] {
    return [...this.all.keys()].filter((socket) => this.grantOf(socket)?.userId === userId)
  }

  /** Closes the socket unless its grant is valid. Resolves to the grant's status. */
  protected async checkGrant(socket: WebSocket, grant: Grant): Promise<GrantStatus> {
    const status = await this.grants.statusOf(grant)
    if (status !== 'valid') {
      this.close(socket, status === 'revoked' ? 'token-expired' : 'edge-busy')
    }

    return status
  }

  /** Returns the record of the token that admitted the socket. Only subclasses store one. */
  protected grantOf(_socket: WebSocket): Grant | undefined {
    return undefined
  }

  /**
   * Removes a socket without notifying the object. If `code` is given, the socket is also closed.
   */
  remove(socket: WebSocket, code?: RefusalCode, retryAfterMs?: number): void {
    if (!this.#open.delete(socket)) {
      return
    }

    this.detach(socket)

    if (code !== undefined) {
      this.sendClose(socket, code, retryAfterMs)
    }
  }

  /** Call this when the client has closed the socket, or the connection has broken. */
  closed(socket: WebSocket, code: number, reason: string, wasClean = false): void {
    // If this event woke the object, workerd 1.20261208.1 leaves the socket out of `getWebSockets`,
    // so we restore the socket here.
    const state = this.of(socket)
    if (state !== undefined) {
      this.#closeAndNotify(socket, state, { code, wasClean })
    }

    answerClose(socket, code, reason)
  }

  // ---- access to the platform, which subclasses override to handle third-party clients

  protected track(socket: WebSocket, state: State): void {
    this.#open.set(socket, state)
  }

  /**
   * Returns the sockets that the platform knows of, including removed ones whose clients have not
   * yet answered the close frame.
   */
  protected held(name?: string, value?: string | number): WebSocket[] {
    return this.ctx.getWebSockets(name && `${name}:${value}`)
  }

  /** Counts the sockets of one IP address against its limit. */
  protected countFrom(address: string): number {
    return this.held('address', address).length
  }

  protected readTags(socket: WebSocket): Tags {
    return decodeTags(this.ctx.getTags(socket))
  }

  protected attachmentOf(socket: WebSocket): unknown {
    return socket.deserializeAttachment()
  }

  protected attach(socket: WebSocket, attachment: unknown): void {
    socket.serializeAttachment(attachment)
  }

  protected detach(socket: WebSocket): void {
    socket.serializeAttachment(null)
  }

  protected sendClose(socket: WebSocket, code: RefusalCode, retryAfterMs?: number): void {
    closeWith(socket, code, retryAfterMs)
  }

  /** Handles a socket that has exceeded a limit. Returns false, for the caller to pass on. */
  protected exceeded(socket: WebSocket, code: RefusalCode): false {
    this.close(socket, code)
    return false
  }

  // ---- internals

  #closeAllAsStale(stale: readonly [WebSocket, State][]): void {
    // Remove all stale sockets first, so that none of them is notified that the others have left.
    for (const [socket] of stale) {
      this.remove(socket, 'edge-changed')
    }

    for (const [socket, state] of stale) {
      this.#closeAndNotify(socket, state, { refusal: 'edge-changed' })
    }
  }

  #closeAndNotify(socket: WebSocket, state: State, closure: Closure): void {
    this.#options.beforeClose?.(state, closure)
    this.remove(socket, closure.refusal, closure.retryAfterMs)
    this.#options.onClose?.(socket, state, closure)
  }

  /** Rebuilds a socket's state after waking. Returns undefined if it was removed or is stale. */
  #restore(socket: WebSocket): State | undefined {
    const attachment = this.attachmentOf(socket)
    if (attachment === null) {
      return undefined
    }

    if (!this.#hasCheckedStaleness && this.#closeIfStale(socket)) {
      return undefined
    }

    const { restore } = this.#options
    const state = restore === undefined ? (attachment as State) : restore(attachment, socket)
    if (state !== undefined) {
      this.#open.set(socket, state)
    }

    return state
  }

  /**
   * A socket is stale if it was admitted under other settings, or has another attachment version.
   * In that case, this closes every socket that has not been restored, and returns true.
   */
  #closeIfStale(socket: WebSocket): boolean {
    const { fingerprint, version } = this.tagsOf(socket)

    // An application can route sockets directly to its own class, bypassing the edge. Those sockets
    // have no fingerprint, so they cannot be used to detect whether the other sockets are stale.
    const hasCurrentVersion = version === this.#options.version
    if (fingerprint === undefined && hasCurrentVersion) {
      return false
    }

    // The check is skipped from now on only if this socket is current. If it is stale, later
    // sockets must be checked too, because the loop below can miss some: the platform does not list
    // sockets that have a pending close event.
    this.#hasCheckedStaleness = fingerprint === this.#fingerprint && hasCurrentVersion

    if (this.#hasCheckedStaleness) {
      return false
    }

    for (const stale of new Set([socket, ...this.held()])) {
      if (this.#open.has(stale) || this.attachmentOf(stale) === null) {
        continue
      }

      this.detach(stale)
      this.sendClose(stale, 'edge-changed')
    }

    this.hasClosedStale = true
    return true
  }

  #getDetails(socket: WebSocket): SocketDetails {
    let details = this.#details.get(socket)
    if (details === undefined) {
      const tags = this.readTags(socket)
      details = {
        tags,
        peer: tags.peer ? fromBase64url(tags.peer) : undefined,
        paidUntilMs: new Map(),
      }

      this.#details.set(socket, details)
    }

    return details
  }
}
