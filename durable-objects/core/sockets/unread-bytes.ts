// When a client stops reading, the frames that we send to it pile up in the object's memory. This
// class limits those unread bytes per socket, per client and per object. A client is identified by
// its *quota key*, which is usually its IP address. sockets.ts calls `tryReserve` before each send.
//
// Summing the buffers of all sockets for each frame would be slow, so we keep an upper bound and
// recount only now and then. Closing a socket does not free its buffer (workerd 1.20261208.1), so
// closed sockets count too.

import { KIB, MIB } from '../../../protocol/core/base/units.ts'

/**
 * A socket counts as a slow reader when its unread bytes exceed this limit, not counting its
 * largest frame.
 */
const SOCKET_BYTES_MAX = MIB
/**
 * While an object's total unread bytes exceed this threshold, each socket is limited to
 * `CROWDED_SOCKET_BYTES_MAX`.
 */
const CROWDED_THRESHOLD_BYTES = 8 * MIB
const CROWDED_SOCKET_BYTES_MAX = 32 * KIB
/**
 * How long an object may stay above its byte limit before it restarts. A restart is the only way
 * to free the buffers.
 */
const RESTART_AFTER_MS = 5_000
/**
 * A client that holds this share of the object's limit gets no more frames or sockets, so that it
 * cannot force a restart by itself.
 */
const CLIENT_SHARE = 0.25
/** Number of sent bytes after which an object recounts the unread bytes of all its sockets. */
const RECOUNT_EVERY_BYTES = 2 * MIB

/** One socket that may have unread bytes. */
interface Backlog {
  /**
   * The reference is weak because `bufferedAmount` never drops after a connection breaks, so only
   * garbage collection shows that the buffer has been freed.
   */
  readonly socket: WeakRef<WebSocket>
  readonly usage: ClientUsage
  largestFrame: number
}

/** The sockets of one client. Those that have no quota key share one entry. */
interface ClientUsage {
  readonly quotaKey: string | undefined
  /**
   * The sockets that may have unread bytes, because a frame was sent to them after their buffer was
   * last seen empty.
   */
  readonly backlogs: Set<Backlog>
  /** An upper bound: the unread bytes at the last recount, plus everything sent since. */
  upperBound: number
}

/**
 * Added to each frame's size, so that small frames also trigger recounts. A recount stops tracking
 * the sockets whose buffers are empty.
 */
const FRAME_OVERHEAD = 256

export class UnreadBytes {
  readonly #ctx: DurableObjectState
  readonly #objectBytesMax: number
  readonly #clientBytesMax: number
  readonly #clients = new Map<string | undefined, ClientUsage>()
  readonly #backlogs = new WeakMap<WebSocket, Backlog>()
  #sentSinceRecount = 0
  #recountedAtMs = 0
  #socketBytesMax = SOCKET_BYTES_MAX
  /** Set while the unread bytes of all sockets exceed `#objectBytesMax`. */
  #overLimitSinceMs: number | undefined

  constructor(ctx: DurableObjectState, objectBytesMax: number) {
    this.#ctx = ctx
    this.#objectBytesMax = objectBytesMax
    this.#clientBytesMax = objectBytesMax * CLIENT_SHARE
  }

  /**
   * Counts a frame that is about to be sent, or returns false if too many bytes are already unread.
   * If the object has been over its limit for too long, this restarts the object.
   */
  tryReserve(
    socket: WebSocket,
    quotaKey: string | undefined,
    length: number,
    nowMs: number,
  ): boolean {
    // While the object is over its limit, recount whenever time has passed, to notice a recovery.
    const mayHaveDrained = this.#overLimitSinceMs !== undefined && nowMs !== this.#recountedAtMs
    if (this.#sentSinceRecount > RECOUNT_EVERY_BYTES || mayHaveDrained) {
      this.#recountAll(nowMs)
    }

    if (this.#overLimitSinceMs !== undefined || this.isOverQuota(quotaKey)) {
      return false
    }

    const backlog = this.#backlogs.get(socket) ?? this.#startTracking(socket, quotaKey)
    if (socket.bufferedAmount > this.#socketBytesMax + backlog.largestFrame) {
      return false
    }

    backlog.largestFrame = Math.max(backlog.largestFrame, length)
    backlog.usage.upperBound += length
    this.#sentSinceRecount += length + FRAME_OVERHEAD

    return true
  }

  /**
   * Returns true if a client holds more than its share of unread bytes. Its sockets are recounted
   * only if the cheap upper bound exceeds that share.
   */
  isOverQuota(quotaKey: string | undefined): boolean {
    // Sockets without a key may belong to different clients, so they have no common quota.
    if (quotaKey === undefined) {
      return false
    }

    const usage = this.#clients.get(quotaKey)
    if (usage === undefined || usage.upperBound <= this.#clientBytesMax) {
      return false
    }

    return this.#recountClient(usage) > this.#clientBytesMax
  }

  #startTracking(socket: WebSocket, quotaKey: string | undefined): Backlog {
    const usage = this.#clients.get(quotaKey) ?? { quotaKey, backlogs: new Set(), upperBound: 0 }
    const backlog = { socket: new WeakRef(socket), usage, largestFrame: 0 }
    usage.backlogs.add(backlog)
    this.#clients.set(quotaKey, usage)
    this.#backlogs.set(socket, backlog)

    return backlog
  }

  /**
   * Recounts all unread bytes, and chooses the limit per socket to suit the total. If the total has
   * been above the object's limit for too long, this restarts the object.
   */
  #recountAll(nowMs: number): void {
    let sum = 0
    for (const usage of this.#clients.values()) {
      sum += this.#recountClient(usage)
    }

    this.#sentSinceRecount = 0
    this.#recountedAtMs = nowMs
    this.#socketBytesMax =
      sum > CROWDED_THRESHOLD_BYTES ? CROWDED_SOCKET_BYTES_MAX : SOCKET_BYTES_MAX

    if (sum <= this.#objectBytesMax) {
      this.#overLimitSinceMs = undefined
      return
    }

    this.#overLimitSinceMs ??= nowMs
    if (nowMs - this.#overLimitSinceMs > RESTART_AFTER_MS) {
      this.#ctx.abort('too many unread bytes')
    }
  }

  /** Returns the client's unread bytes, and stops tracking its sockets that have none. */
  #recountClient(usage: ClientUsage): number {
    usage.upperBound = 0

    for (const backlog of usage.backlogs) {
      const socket = backlog.socket.deref()
      if (socket !== undefined && socket.bufferedAmount > 0) {
        usage.upperBound += socket.bufferedAmount
      } else {
        usage.backlogs.delete(backlog)
        if (socket !== undefined) {
          this.#backlogs.delete(socket)
        }
      }
    }

    if (usage.backlogs.size === 0) {
      this.#clients.delete(usage.quotaKey)
    }

    return usage.upperBound
  }
}
