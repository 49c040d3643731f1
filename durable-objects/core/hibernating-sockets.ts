// Accepts, finds and closes the WebSockets of one Durable Object, across hibernation.
//
// A socket's *tags* identify its client and never change. Its *attachment* holds the object's state
// for that socket. Both survive hibernation. A socket without an attachment has been removed, and
// the frames that a hostile client keeps sending on it are discarded.
//
// After waking, each socket's state is restored when it is first looked up, so that waking a large
// room for one frame stays cheap. That lookup may find that a deployment has made the sockets
// *stale* (stale-check.ts). All of them are then dropped before the object has seen any, and the
// object and its clients recover as they would from a crash.

import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { PlatformStore, type SocketStore } from './socket-store.ts'
import { encodeTags, type Tags } from './socket-tags.ts'
import { StaleCheck } from './stale-check.ts'
import type { Upgrade } from './upgrade.ts'
import { answerClose, closeWith } from './websocket.ts'

export interface HibernationOptions<State> {
  /** The version of the attachment format. Incrementing it makes the existing sockets stale. */
  readonly version: number
  /** Defaults to Cloudflare's hibernation API. */
  readonly store?: SocketStore | undefined
  /** Rebuilds a socket's state from its attachment. By default, the attachment is the state. */
  restore?(attachment: unknown, socket: WebSocket): State | undefined
  /** Closes a socket and tells its client why. By default, it sends Waypost's refusal frame. */
  sendClose?(socket: WebSocket, refusal: RefusalCode, retryAfterMs?: number): void
  /**
   * Called before a socket is removed, so the object can still send frames on it or call `remove`.
   * The exception is `adoptFingerprint`, which has already removed all sockets when it calls this.
   */
  beforeClose?(state: State, closure: Closure): void
  /** Called after a socket has been removed. */
  onClose?(socket: WebSocket, state: State, closure: Closure): void
}

interface ClosedByObject {
  readonly refusal: RefusalCode
  readonly retryAfterMs: number
  readonly code?: undefined
}

interface ClosedByClient {
  readonly refusal?: undefined
  /** The WebSocket close code, which may also say that the connection broke. */
  readonly code: number
  readonly wasClean: boolean
}

/** How a socket was closed. */
export type Closure = ClosedByObject | ClosedByClient

/** The open sockets of one object, each with a value of type `State`. */
export class HibernatingSockets<State> {
  readonly #ctx: DurableObjectState
  readonly #options: HibernationOptions<State>
  readonly #store: SocketStore
  readonly #staleCheck: StaleCheck
  readonly #open = new Map<WebSocket, State>()
  readonly #tags = new WeakMap<WebSocket, Tags>()
  #hasRestoredAll = false
  #droppedSocketsOnWake = false

  constructor(ctx: DurableObjectState, env: object, options: HibernationOptions<State>) {
    this.#ctx = ctx
    this.#options = options
    this.#store = options.store ?? new PlatformStore(ctx)
    this.#staleCheck = new StaleCheck(env, options.version)
  }

  // ---- finding sockets, and restoring them as needed

  /** Returns the socket's state, or undefined if it has been removed or turns out to be stale. */
  getState(socket: WebSocket): State | undefined {
    return this.#open.get(socket) ?? this.#restore(socket)
  }

  isOpen(socket: WebSocket): boolean {
    return this.getState(socket) !== undefined
  }

  get all(): ReadonlyMap<WebSocket, State> {
    this.restoreAll()
    return this.#open
  }

  /** Returns the open sockets whose tag `name` has this value. */
  find(name: string, value: string | number): WebSocket[] {
    return this.#store.listTagged(name, value).filter((socket) => this.isOpen(socket))
  }

  /** Like `find`, but includes removed sockets whose clients have not disconnected yet. */
  findConnected(name: string, value: string | number): WebSocket[] {
    return this.#store.listTagged(name, value)
  }

  /** Returns one of the open sockets, without restoring the rest. */
  findAny(): WebSocket | undefined {
    return this.#store.list().find((socket) => this.isOpen(socket))
  }

  tagsOf(socket: WebSocket): Tags {
    let tags = this.#tags.get(socket)
    if (tags === undefined) {
      tags = this.#store.readTags(socket)
      this.#tags.set(socket, tags)
    }

    return tags
  }

  // ---- accepting sockets

  /**
   * Call this before `add`. A *fingerprint* is the hash of the settings under which the Worker has
   * admitted a client. If the new client has one that differs from that of the open sockets, this
   * closes them all.
   *
   * During a deployment the Worker and an object can have different settings, and neither knows
   * which are newer. Clients that were admitted under different settings must not communicate, so
   * the new client's settings take precedence.
   */
  adoptFingerprint(fingerprint: string | undefined): void {
    this.restoreAll()

    if (fingerprint !== undefined && fingerprint !== this.#staleCheck.fingerprint) {
      this.#closeAllAndNotify('edge-changed')
      this.#staleCheck.adopt(fingerprint)
    }
  }

  get fingerprint(): string {
    return this.#staleCheck.fingerprint
  }

  /** False if the sockets were admitted by a Worker whose settings differ from this object's. */
  get wereAdmittedUnderOwnSettings(): boolean {
    return this.#staleCheck.matchesOwnSettings
  }

  /** Accepts a socket. The platform allows ten tags, and `extraTags` may use three of them. */
  add(upgrade: Upgrade, state: State, extraTags: Tags = {}, attachment: unknown = state): void {
    const { address, peer, payer, untilMs } = upgrade.caller
    const tags = {
      address,
      peer,
      payer,
      untilMs,
      fingerprint: this.#staleCheck.fingerprint,
      version: this.#options.version,
      openedAtMs: Date.now(),
      ...extraTags,
    }

    this.#ctx.acceptWebSocket(upgrade.socket, encodeTags(tags))
    this.track(upgrade.socket, state, attachment)
  }

  /** Like `add`, for a socket that has already been accepted. */
  track(socket: WebSocket, state: State, attachment: unknown = state): void {
    this.#store.writeAttachment(socket, attachment)
    this.#open.set(socket, state)
  }

  /** Writes the attachment, unless the socket has been removed. */
  save(socket: WebSocket, attachment: unknown = this.#open.get(socket)): void {
    if (this.#open.has(socket)) {
      this.#store.writeAttachment(socket, attachment)
    }
  }

  // ---- closing sockets

  /** Closes a socket, sends the reason to the client, and notifies the object. */
  close(socket: WebSocket, refusal: RefusalCode, retryAfterMs = 0): void {
    const state = this.getState(socket)
    if (state === undefined) {
      return
    }

    const closure = { refusal, retryAfterMs }
    this.#options.beforeClose?.(state, closure)
    this.remove(socket, refusal, retryAfterMs)
    this.#options.onClose?.(socket, state, closure)
  }

  /** Call this when the client has closed the socket, or the connection has broken. */
  handleClose(socket: WebSocket, code: number, reason: string, wasClean = false): void {
    // If this event woke the object, workerd 1.20261208.1 leaves the socket out of `getWebSockets`,
    // so we restore the socket here.
    const state = this.getState(socket)
    if (state !== undefined) {
      const closure = { code, wasClean }
      this.#options.beforeClose?.(state, closure)
      this.remove(socket)
      this.#options.onClose?.(socket, state, closure)
    }

    answerClose(socket, code, reason)
  }

  /** Removes a socket without notifying the object. With a `refusal`, it also closes the socket. */
  remove(socket: WebSocket, refusal?: RefusalCode, retryAfterMs?: number): void {
    if (!this.#open.delete(socket)) {
      return
    }

    this.#store.clearAttachment(socket)

    if (refusal !== undefined) {
      this.#sendClose(socket, refusal, retryAfterMs)
    }
  }

  /**
   * Removes all sockets before it notifies the object, so that no client hears the others leave.
   */
  #closeAllAndNotify(refusal: RefusalCode): void {
    const closing = [...this.#open]
    for (const [socket] of closing) {
      this.remove(socket, refusal)
    }

    const closure = { refusal, retryAfterMs: 0 }
    for (const [socket, state] of closing) {
      this.#options.beforeClose?.(state, closure)
      this.#options.onClose?.(socket, state, closure)
    }
  }

  #sendClose(socket: WebSocket, refusal: RefusalCode, retryAfterMs?: number): void {
    const { sendClose = closeWith } = this.#options
    sendClose(socket, refusal, retryAfterMs)
  }

  // ---- restoring sockets after hibernation

  restoreAll(): void {
    if (this.#hasRestoredAll) {
      return
    }

    for (const socket of this.#store.list()) {
      if (!this.#open.has(socket)) {
        this.#restore(socket)
      }
    }

    this.#hasRestoredAll = true
  }

  /** True once `restoreAll` has run. */
  get isRestored(): boolean {
    return this.#hasRestoredAll
  }

  /** True if stale sockets have been dropped since the object woke. */
  get droppedSocketsOnWake(): boolean {
    return this.#droppedSocketsOnWake
  }

  #restore(socket: WebSocket): State | undefined {
    const attachment = this.#store.readAttachment(socket)
    if (attachment === null) {
      return undefined
    }

    // Once one socket has proved fresh, the check no longer reads the tags of the others.
    if (this.#staleCheck.isStale(() => this.tagsOf(socket))) {
      this.#dropUnrestored(socket)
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
   * Closes all sockets that have no state yet. The object never saw them, so it is not notified.
   */
  #dropUnrestored(staleSocket: WebSocket): void {
    // The platform does not list a socket that has a pending close event, as this one may have.
    const sockets = new Set([staleSocket, ...this.#store.list()])

    for (const socket of sockets) {
      const isUnrestored = !this.#open.has(socket) && this.#store.readAttachment(socket) !== null
      if (isUnrestored) {
        this.#store.clearAttachment(socket)
        this.#sendClose(socket, 'edge-changed')
      }
    }

    this.#droppedSocketsOnWake = true
  }
}
