// When a client stops reading, the frames that we send to it pile up in the object's memory. This
// class limits those unread bytes per socket, per IP address and per object. sockets.ts calls `add`
// before it sends a frame.
//
// Summing the buffers of all sockets for each frame would be slow, so we keep an upper bound and
// recount only now and then. Closing a socket does not free its buffer (workerd 1.20261208.1), so
// closed sockets count too. See decision 3.

import { KIB, MIB } from '../../protocol/core/base/units.ts'

/**
 * A socket counts as a slow reader when its unread bytes exceed this limit, not counting its
 * largest frame.
 */
const UNREAD_MAX = MIB
/**
 * While an object's total unread bytes exceed this threshold, each socket is limited to
 * `UNREAD_MAX_CROWDED`.
 */
const CROWDED_THRESHOLD_BYTES = 8 * MIB
const UNREAD_MAX_CROWDED = 32 * KIB
/**
 * How long an object may stay above `objectUnreadMax` before it restarts. A restart is the only way
 * to free the buffers.
 */
const UNREAD_RESTART_MS = 5_000
/**
 * An address that holds this share of `objectUnreadMax` gets no more frames or sockets, so that it
 * cannot force a restart by itself.
 */
const UNREAD_ADDRESS_SHARE = 0.25
/** Number of sent bytes after which an object recounts the unread bytes of all its sockets. */
const RECOUNT_EVERY_BYTES = 2 * MIB

/** One socket that may have unread bytes. */
interface Backlog {
  /**
   * The reference is weak because `bufferedAmount` never drops after a connection breaks, so only
   * garbage collection shows that the buffer has been freed.
   */
  readonly socket: WeakRef<WebSocket>
  readonly address: AddressBacklogs
  largestFrame: number
}

/** The sockets of one IP address. Those whose address is unknown share an entry without a name. */
interface AddressBacklogs {
  readonly name: string | undefined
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
  readonly #objectMax: number
  readonly #addressMax: number
  readonly #addresses = new Map<string | undefined, AddressBacklogs>()
  readonly #backlogs = new WeakMap<WebSocket, Backlog>()
  #sentSinceRecount = 0
  #recountedAtMs = 0
  #currentSocketMax = UNREAD_MAX
  /** Set while the unread bytes of all sockets exceed `#objectMax`. */
  #overLimitSinceMs: number | undefined

  constructor(ctx: DurableObjectState, objectMax: number) {
    this.#ctx = ctx
    this.#objectMax = objectMax
    this.#addressMax = objectMax * UNREAD_ADDRESS_SHARE
  }

  /**
   * Counts a frame that is about to be sent. Returns false if the frame must not be sent because
   * too many bytes are already unread.
   */
  add(socket: WebSocket, address: string | undefined, length: number, nowMs: number): boolean {
    // While the object is over its limit, recount whenever time has passed, to notice a recovery.
    const mayHaveDrained = this.#overLimitSinceMs !== undefined && nowMs !== this.#recountedAtMs
    if (this.#sentSinceRecount > RECOUNT_EVERY_BYTES || mayHaveDrained) {
      this.#recountAll(nowMs)
    }

    if (this.#overLimitSinceMs !== undefined || this.isAtAddressLimit(address)) {
      return false
    }

    const backlog = this.#backlogs.get(socket) ?? this.#startTracking(socket, address)
    if (socket.bufferedAmount > this.#currentSocketMax + backlog.largestFrame) {
      return false
    }

    backlog.largestFrame = Math.max(backlog.largestFrame, length)
    backlog.address.upperBound += length
    this.#sentSinceRecount += length + FRAME_OVERHEAD

    return true
  }

  /**
   * Returns true if an address holds more than its share of unread bytes. Its sockets are recounted
   * only if the cheap upper bound exceeds that share.
   */
  isAtAddressLimit(name: string | undefined): boolean {
    const address = name === undefined ? undefined : this.#addresses.get(name)
    if (address === undefined || address.upperBound <= this.#addressMax) {
      return false
    }

    return this.#recountAddress(address) > this.#addressMax
  }

  #startTracking(socket: WebSocket, name: string | undefined): Backlog {
    const address = this.#addresses.get(name) ?? { name, backlogs: new Set(), upperBound: 0 }
    const backlog = { socket: new WeakRef(socket), address, largestFrame: 0 }
    address.backlogs.add(backlog)
    this.#addresses.set(name, address)
    this.#backlogs.set(socket, backlog)

    return backlog
  }

  /**
   * Recounts all unread bytes, and chooses the limit per socket to suit the total. If the total has
   * been above the object's limit for too long, this restarts the object.
   */
  #recountAll(nowMs: number): void {
    let sum = 0
    for (const address of this.#addresses.values()) {
      sum += this.#recountAddress(address)
    }

    this.#sentSinceRecount = 0
    this.#recountedAtMs = nowMs
    this.#currentSocketMax = sum > CROWDED_THRESHOLD_BYTES ? UNREAD_MAX_CROWDED : UNREAD_MAX

    if (sum <= this.#objectMax) {
      this.#overLimitSinceMs = undefined
      return
    }

    this.#overLimitSinceMs ??= nowMs
    if (nowMs - this.#overLimitSinceMs > UNREAD_RESTART_MS) {
      this.#ctx.abort('too many unread bytes')
    }
  }

  /** Returns the address's unread bytes, and stops tracking its sockets that have none. */
  #recountAddress(address: AddressBacklogs): number {
    address.upperBound = 0

    for (const backlog of address.backlogs) {
      const socket = backlog.socket.deref()
      if (socket !== undefined && socket.bufferedAmount > 0) {
        address.upperBound += socket.bufferedAmount
      } else {
        address.backlogs.delete(backlog)
        if (socket !== undefined) {
          this.#backlogs.delete(socket)
        }
      }
    }

    if (address.backlogs.size === 0) {
      this.#addresses.delete(address.name)
    }

    return address.upperBound
  }
}
