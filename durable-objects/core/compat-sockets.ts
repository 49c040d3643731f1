// Manages the sockets of third-party clients, such as PeerJS and y-websocket, for the objects in
// durable-objects/compat/. An object calls `accept` for each new socket, and `charge` or `readJson`
// for each incoming frame.
//
// These clients know nothing of Waypost's frames or pings, and cannot renew their access. They
// therefore have their own limits (protocol/core/edge/compat/limits.ts), and their access expires
// at a fixed time. There is no timer: an expired or silent socket is closed the next time the
// object uses it.

import type { Grant, RevokedUser } from '../../protocol/core/access/grant.ts'
import type { SocketCaller } from '../../protocol/core/access/socket-caller.ts'
import { type JsonFields, parseJsonFields } from '../../protocol/core/base/json.ts'
import { KIB } from '../../protocol/core/base/units.ts'
import { COPIES_RATE, FLOOD, type SocketLimits } from '../../protocol/core/edge/compat/limits.ts'
import { BucketTable } from '../../protocol/core/edge/rate-limit/bucket-table.ts'
import {
  CLOSE_CODE_BASE,
  REFUSAL,
  type RefusalCode,
} from '../../protocol/core/wire/frame-registry.ts'
import { type Closure, type SocketOptions, type SocketSettings, Sockets } from './sockets.ts'
import type { Upgrade } from './upgrade.ts'
import { answerClose } from './websocket.ts'

export interface CompatOptions<Saved> extends Pick<SocketOptions<unknown>, 'binding' | 'network'> {
  readonly limits: SocketLimits
  /** Called when a socket closes, but only if that socket has a saved value. */
  readonly onLeave?: (socket: WebSocket, saved: Saved, closure: Closure) => void
}

export interface CompatState<Saved> {
  /** What the object itself keeps about this socket, such as the client's id or its topics. */
  saved?: Saved
  /** The approximate time of the client's last frame. */
  activeAtMs: number
  /** Identifies the client's token, if it can be revoked. */
  readonly grant?: Grant | undefined
}

/**
 * Increment this whenever `CompatState`, or the value that any object saves in it, changes shape.
 */
export const COMPAT_VERSION = 3
/**
 * The time of a socket's last frame is stored in its attachment, which survives hibernation but is
 * slow to write. We update it only when it is older than this fraction of the idle timeout.
 */
const ACTIVITY_PRECISION = 0.2

const decoder = new TextDecoder()

export class CompatSockets<Saved> extends Sockets<CompatState<Saved>> {
  readonly #limits: SocketLimits
  /**
   * Rate limits on incoming frames and on their fan-out. Each has one bucket per IP address, or per
   * socket if the address is unknown.
   */
  readonly #floodBuckets: BucketTable
  readonly #fanOutBuckets: BucketTable
  readonly #randomBucketNames = new WeakMap<WebSocket, string>()

  constructor(ctx: DurableObjectState, env: SocketSettings, options: CompatOptions<Saved>) {
    const { limits, onLeave, ...address } = options
    const { objectUnreadMax: unreadMax, silenceMs } = limits
    const onClose = (socket: WebSocket, { saved }: CompatState<Saved>, closure: Closure) => {
      if (saved !== undefined) {
        onLeave?.(socket, saved, closure)
      }
    }

    super(ctx, env, { ...address, version: COMPAT_VERSION, unreadMax, silenceMs, onClose })
    this.#limits = limits
    this.#floodBuckets = new BucketTable(limits.socketsMax)
    this.#fanOutBuckets = new BucketTable(limits.socketsMax)
  }

  override tryAdmit(caller: SocketCaller): boolean {
    return super.tryAdmit(caller) && this.all.size < this.#limits.socketsMax
  }

  /**
   * Accepts the socket, calls `onOpen`, and returns undefined. If the object or the client's
   * address has too many sockets, it returns a response with status 503 instead.
   */
  accept(upgrade: Upgrade, onOpen?: (socket: WebSocket) => void): Response | undefined {
    if (!this.tryAdmit(upgrade.caller)) {
      this.closeDead(this.all.keys())

      if (!this.tryAdmit(upgrade.caller)) {
        return new Response(null, { status: 503 })
      }
    }

    this.add(upgrade, { activeAtMs: Date.now(), grant: upgrade.caller.grant })
    onOpen?.(upgrade.socket)

    void this.closeIfBanned(upgrade.socket)
    void this.closeIfRevoked(upgrade.socket)

    return undefined
  }

  /**
   * Called when one of a user's tokens has been revoked. These clients cannot present a new token,
   * so we check the token that each of the user's sockets connected with, and close the socket if
   * that token is no longer valid. Resolves to true if the user still has sockets here.
   */
  async recheckSockets({ userId }: RevokedUser): Promise<boolean> {
    this.grants.noteRevocation(userId)

    await Promise.all(this.findUserSockets(userId).map((socket) => this.closeIfRevoked(socket)))
    return this.hasSocketsOf(userId)
  }

  protected async closeIfRevoked(socket: WebSocket): Promise<void> {
    const grant = this.getGrant(socket)
    if (grant !== undefined) {
      await this.checkGrant(socket, grant)
    }
  }

  protected override getGrant(socket: WebSocket): Grant | undefined {
    return this.getState(socket)?.grant
  }

  getSaved(socket: WebSocket): Saved | undefined {
    return this.getState(socket)?.saved
  }

  /** Lists the open sockets that have a saved value, each with that value. */
  *listSaved(): Iterable<{ readonly socket: WebSocket; readonly saved: Saved }> {
    for (const [socket, { saved }] of this.all) {
      if (saved !== undefined) {
        yield { socket, saved }
      }
    }
  }

  saveValue(socket: WebSocket, saved: Saved): void {
    const state = this.getState(socket)
    if (state !== undefined) {
      state.saved = saved
    }

    this.save(socket)
  }

  /** Counts a frame against the socket's limits. Returns false if the frame must be dropped. */
  charge(socket: WebSocket, length: number): boolean {
    const nowMs = Date.now()
    const limits = this.#limits

    const state = this.#stateUnlessExpired(socket, nowMs)
    if (state === undefined) {
      return false
    }

    if (nowMs - state.activeAtMs > limits.silenceMs * ACTIVITY_PRECISION) {
      state.activeAtMs = nowMs
      this.save(socket)
    }

    // With `dropsExcess`, a client that exceeds its limits only loses frames. A far larger flood
    // must still close its socket.
    const flood = limits.dropsExcess ? this.#chargeFloodLimits(socket, length, nowMs) : undefined
    if (flood !== undefined) {
      this.close(socket, flood)
      return false
    }

    const excess = this.#chargeOwnLimits(socket, length, nowMs)
    if (excess !== undefined) {
      this.onLimitExceeded(socket, excess)
      return false
    }

    this.noteActive(socket)
    return true
  }

  /** Counts a frame against the limits of `FLOOD`, and returns the one that it exceeds. */
  #chargeFloodLimits(socket: WebSocket, length: number, nowMs: number): RefusalCode | undefined {
    if (length > FLOOD.frameLengthMax) {
      return 'too-large'
    }

    const bucket = this.#bucketName(socket)
    const cost = 1 + length / KIB
    const { ok } = this.#floodBuckets.take(bucket, FLOOD.rate, nowMs, { cost })
    return ok ? undefined : 'flooding'
  }

  /** Counts a frame against this object's `SocketLimits`, and returns the one that it exceeds. */
  #chargeOwnLimits(socket: WebSocket, length: number, nowMs: number): RefusalCode | undefined {
    const { frameLengthMax, bytes, frames } = this.#limits
    if (length > frameLengthMax) {
      return 'too-large'
    }

    const isWithinRates =
      this.spend(socket, bytes, length, nowMs) && this.spend(socket, frames, 1, nowMs)
    return isWithinRates ? undefined : 'rate-limited'
  }

  /** Counts and parses a frame. Returns undefined if the frame must be dropped. */
  readJson(socket: WebSocket, data: ArrayBuffer | string): JsonFields | undefined {
    const isText = typeof data === 'string'
    if (!this.charge(socket, isText ? data.length : data.byteLength)) {
      return undefined
    }

    const fields = parseJsonFields(isText ? data : decoder.decode(data))
    if (fields === undefined) {
      this.close(socket, 'malformed')
    }

    return fields
  }

  /**
   * Call this before forwarding one frame to many sockets. It charges the copies to the sender's
   * address, and returns false if the frame must be dropped.
   */
  chargeFanOut(from: WebSocket, copies: number, length: number): boolean {
    // Each copy costs one token per 4 KiB.
    const cost = copies * Math.ceil(length / (4 * KIB))
    const bucket = this.#bucketName(from)
    return this.#fanOutBuckets.take(bucket, COPIES_RATE, Date.now(), { cost }).ok
  }

  override tryChargeSend(socket: WebSocket, length: number): boolean {
    return this.isAlive(socket) && super.tryChargeSend(socket, length)
  }

  /** Closes those of the sockets whose access has expired, or that have been silent too long. */
  closeDead(sockets: Iterable<WebSocket>): void {
    const nowMs = Date.now()
    for (const socket of sockets) {
      this.isAlive(socket, nowMs)
    }
  }

  /**
   * Returns true if the socket is usable. If its access has expired, or it has been silent for too
   * long, this closes the socket and returns false.
   */
  isAlive(socket: WebSocket, nowMs = Date.now()): boolean {
    const state = this.#stateUnlessExpired(socket, nowMs)
    if (state === undefined) {
      return false
    }

    if (this.isSilent(socket, nowMs, state.activeAtMs)) {
      this.close(socket, 'vanished')
      return false
    }

    return true
  }

  /**
   * Closes a socket. A malformed frame is also recorded as an offence, which can lead to a ban.
   * Other reasons are not, because an attacker can trick an honest client into sending too fast or
   * reading too slowly.
   */
  override close(socket: WebSocket, code: RefusalCode): void {
    if (code === 'malformed') {
      this.noteDropped(socket, code)
    }

    super.close(socket, code)
  }

  protected override countSocketsFrom(address: string): number {
    return this.find('address', address).length
  }

  protected override sendClose(socket: WebSocket, code: RefusalCode): void {
    answerClose(socket, CLOSE_CODE_BASE + REFUSAL[code], code)
  }

  /** With `dropsExcess`, the offending frame is dropped and the socket stays open. */
  protected override onLimitExceeded(socket: WebSocket, code: RefusalCode): void {
    if (!this.#limits.dropsExcess) {
      this.close(socket, code)
    }
  }

  /** Returns the socket's state, or closes the socket if its access has expired. */
  #stateUnlessExpired(socket: WebSocket, nowMs: number): CompatState<Saved> | undefined {
    const state = this.getState(socket)
    if (state === undefined) {
      return undefined
    }

    // If the edge has no access control, the socket has no `untilMs` and never expires.
    const { untilMs = Infinity } = this.tagsOf(socket)
    if (nowMs < untilMs) {
      return state
    }

    this.close(socket, 'lease-ended')
    return undefined
  }

  /** Returns the client's address, or a random name for the socket if the address is unknown. */
  #bucketName(socket: WebSocket): string {
    const known = this.tagsOf(socket).address ?? this.#randomBucketNames.get(socket)
    if (known !== undefined) {
      return known
    }

    const randomName = crypto.randomUUID()
    this.#randomBucketNames.set(socket, randomName)
    return randomName
  }
}
