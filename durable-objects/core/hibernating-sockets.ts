// Keeps track of the WebSockets of one Durable Object, across hibernation. This class accepts,
// finds and closes them. sockets.ts extends it with limits and bans.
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
// A deployment can change the settings that decide who is admitted, or the format of attachments.
// Sockets from before such a change are *stale*. A *fingerprint* identifies those settings.
//
// Invariant: all open sockets of an object were admitted under the same settings, and have the same
// attachment version. So after waking it is enough to check the first socket that is restored. If
// that socket is stale, all sockets are closed before the object sees any of them. The object and
// its clients recover from this as they would from a crash.

import { admissionFingerprint } from '../../protocol/core/admission/fingerprint.ts'
import type { RefusalCode } from '../../protocol/core/wire/frame-registry.ts'
import { decodeTags, encodeTags, type Tags } from './socket-tags.ts'
import type { Upgrade } from './upgrade.ts'
import { answerClose, closeWith } from './websocket.ts'

export interface HibernationOptions<State> {
  /**
   * The version of the attachment format. Increment it when the format changes, so that sockets
   * from before the deployment are closed.
   */
  readonly version: number
  /** Rebuilds a socket's state from its attachment. By default, the attachment is the state. */
  restore?(attachment: unknown, socket: WebSocket): State | undefined
  /**
   * Called before a socket is removed, while frames can still be sent to it. It may call `remove`
   * itself.
   */
  beforeClose?(state: State, closure: Closure): void
  /** Called after a socket has been removed. */
  onClose?(socket: WebSocket, state: State, closure: Closure): void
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

/** The open sockets of one object, each with a value of type `State`. */
export class HibernatingSockets<State> {
  protected readonly ctx: DurableObjectState
  readonly #env: object
  readonly #options: HibernationOptions<State>
  readonly #open = new Map<WebSocket, State>()
  readonly #tags = new WeakMap<WebSocket, Tags>()
  /**
   * Identifies the settings under which the open sockets were admitted. It is initially derived
   * from this object's settings, and is replaced by the Worker's fingerprint if the two differ.
   */
  #fingerprint: string
  /** True once a restored socket has shown that the sockets are not stale. */
  #areKnownToBeFresh = false
  #isRestored = false
  #hasClosedStale = false

  constructor(ctx: DurableObjectState, env: object, options: HibernationOptions<State>) {
    this.ctx = ctx
    this.#env = env
    this.#options = options
    this.#fingerprint = admissionFingerprint(env)
  }

  // ---- finding sockets

  /** Returns the socket's state, or undefined if the socket has been removed. */
  getState(socket: WebSocket): State | undefined {
    return this.#open.get(socket) ?? this.#restore(socket)
  }

  /** Returns all open sockets. After waking, the first call restores every one of them. */
  get all(): ReadonlyMap<WebSocket, State> {
    this.restoreAll()
    return this.#open
  }

  restoreAll(): void {
    if (this.#isRestored) {
      return
    }

    for (const socket of this.listPlatformSockets()) {
      this.getState(socket)
    }

    this.#isRestored = true
  }

  /** True if every socket has been restored since the object woke. */
  get isRestored(): boolean {
    return this.#isRestored
  }

  /** True if stale sockets were closed on waking. The close callbacks are not called for those. */
  get hasClosedStale(): boolean {
    return this.#hasClosedStale
  }

  /**
   * False if the sockets were admitted by a Worker whose settings differ from this object's. In
   * that case, the object must not renew the clients' passes, which prove their peer ids.
   */
  get wereAdmittedUnderOwnSettings(): boolean {
    return this.#fingerprint === admissionFingerprint(this.#env)
  }

  /** Returns the open sockets that have this tag. */
  find(name: string, value: string | number): WebSocket[] {
    return this.listPlatformSockets(name, value).filter((socket) => this.isOpen(socket))
  }

  tagsOf(socket: WebSocket): Tags {
    let tags = this.#tags.get(socket)
    if (tags === undefined) {
      tags = this.readTags(socket)
      this.#tags.set(socket, tags)
    }

    return tags
  }

  protected isOpen(socket: WebSocket): boolean {
    return this.getState(socket) !== undefined
  }

  /** Like `isOpen`, but false for a socket that has not been restored since the object woke. */
  protected isTracked(socket: WebSocket): boolean {
    return this.#open.has(socket)
  }

  /** Returns one of the open sockets, without restoring the rest. */
  protected findAny(): WebSocket | undefined {
    return this.listPlatformSockets().find((socket) => this.isOpen(socket))
  }

  // ---- accepting sockets

  /**
   * Call this before `add`, with the fingerprint under which the Worker admitted the new client.
   *
   * During a deployment the Worker and an object can have different settings, and neither knows
   * which are newer. Clients that were admitted under different settings must not communicate, so
   * the new client's settings take precedence and the other sockets are closed.
   */
  protected adoptFingerprint(fingerprint = this.#fingerprint): void {
    // Restoring the sockets also closes those from before a deployment.
    const others = this.all

    if (fingerprint !== this.#fingerprint) {
      this.#closeAllAsStale([...others])
      this.#fingerprint = fingerprint
    }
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
      grant: undefined, // The details of the client's token are not stored as a tag.
      fingerprint: this.#fingerprint,
      version,
      openedAtMs: Date.now(),
      ...tags,
    }

    this.ctx.acceptWebSocket(socket, encodeTags(allTags))
    this.writeAttachment(socket, attachment)
    this.track(socket, state)
  }

  /** Writes the attachment, unless the socket has been removed. */
  save(socket: WebSocket, attachment: unknown = this.#open.get(socket)): void {
    if (this.#open.has(socket)) {
      this.writeAttachment(socket, attachment)
    }
  }

  // ---- closing sockets

  /** Closes a socket, sends the reason to the client, and notifies the object. */
  close(socket: WebSocket, code: RefusalCode, retryAfterMs = 0): void {
    const state = this.getState(socket)
    if (state !== undefined) {
      this.#closeAndNotify(socket, state, { refusal: code, retryAfterMs })
    }
  }

  /**
   * Removes a socket without notifying the object. If `code` is given, the socket is also closed.
   */
  remove(socket: WebSocket, code?: RefusalCode, retryAfterMs?: number): void {
    if (!this.#open.delete(socket)) {
      return
    }

    this.clearAttachment(socket)

    if (code !== undefined) {
      this.sendClose(socket, code, retryAfterMs)
    }
  }

  /** Call this when the client has closed the socket, or the connection has broken. */
  handleClose(socket: WebSocket, code: number, reason: string, wasClean = false): void {
    // If this event woke the object, workerd 1.20261208.1 leaves the socket out of `getWebSockets`,
    // so we restore the socket here.
    const state = this.getState(socket)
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
   * yet answered the close frame. With `name`, only those whose tag has this value are returned.
   */
  protected listPlatformSockets(name?: string, value?: string | number): WebSocket[] {
    return this.ctx.getWebSockets(name && `${name}:${value}`)
  }

  protected readTags(socket: WebSocket): Tags {
    return decodeTags(this.ctx.getTags(socket))
  }

  protected readAttachment(socket: WebSocket): unknown {
    return socket.deserializeAttachment()
  }

  /** Turns an attachment back into the socket's state, after hibernation. */
  protected restoreState(attachment: unknown, socket: WebSocket): State | undefined {
    const { restore } = this.#options
    return restore === undefined ? (attachment as State) : restore(attachment, socket)
  }

  protected writeAttachment(socket: WebSocket, attachment: unknown): void {
    socket.serializeAttachment(attachment)
  }

  protected clearAttachment(socket: WebSocket): void {
    socket.serializeAttachment(null)
  }

  protected sendClose(socket: WebSocket, code: RefusalCode, retryAfterMs?: number): void {
    closeWith(socket, code, retryAfterMs)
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
    const attachment = this.readAttachment(socket)
    if (attachment === null) {
      return undefined
    }

    if (!this.#areKnownToBeFresh) {
      const freshness = this.#checkFreshness(socket)
      this.#areKnownToBeFresh = freshness === 'fresh'

      // Later sockets are still checked, because `#closeUnrestored` can miss some: the platform
      // does not list sockets that have a pending close event.
      if (freshness === 'stale') {
        this.#closeUnrestored(socket)
        return undefined
      }
    }

    const state = this.restoreState(attachment, socket)
    if (state !== undefined) {
      this.#open.set(socket, state)
    }

    return state
  }

  /** A socket is stale if it was admitted under other settings, or has another version. */
  #checkFreshness(socket: WebSocket): 'fresh' | 'stale' | 'unknown' {
    const { fingerprint, version } = this.tagsOf(socket)
    if (version !== this.#options.version) {
      return 'stale'
    }

    // An application can route sockets directly to its own class, bypassing the edge. Those sockets
    // have no fingerprint, so they say nothing about the others.
    if (fingerprint === undefined) {
      return 'unknown'
    }

    return fingerprint === this.#fingerprint ? 'fresh' : 'stale'
  }

  /** Closes a stale socket, and with it every other socket that has not been restored. */
  #closeUnrestored(staleSocket: WebSocket): void {
    for (const socket of new Set([staleSocket, ...this.listPlatformSockets()])) {
      if (this.#open.has(socket) || this.readAttachment(socket) === null) {
        continue
      }

      this.clearAttachment(socket)
      this.sendClose(socket, 'edge-changed')
    }

    this.#hasClosedStale = true
  }
}
