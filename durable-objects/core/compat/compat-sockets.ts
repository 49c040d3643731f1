// Manages the sockets of third-party clients, such as PeerJS and y-webrtc, for the objects in
// durable-objects/features/compat/. An object calls `acceptOrRefuse` for each new socket, and
// `charge` or `readJson` for each incoming frame. It can keep its own *data* with each socket.
//
// These clients know nothing of Waypost's frames or pings, and cannot renew their access, which
// therefore expires at a fixed time. A socket is *dead* once that time has passed, or if it has
// been silent for too long. There is no timer: a dead socket is closed when the object next uses
// it.

import type { RevokedUser, TokenInfo } from '../../../protocol/core/access/revocation.ts'
import {
  OBJECT_FULL_STATUS,
  type SocketCaller,
} from '../../../protocol/core/access/socket-caller.ts'
import { type JsonFields, parseJsonFields } from '../../../protocol/core/base/formats/parsing.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import {
  COPIES_RATE,
  FLOOD,
  OBJECT_UNREAD_BYTES_MAX,
  type SocketLimits,
} from '../../../protocol/core/edge/compat/limits.ts'
import { BucketTable } from '../../../protocol/core/edge/rate-limit/bucket-table.ts'
import {
  CLOSE_CODE_BASE,
  REFUSAL,
  type RefusalCode,
} from '../../../protocol/core/wire/frame-registry.ts'
import { REFUSAL_BY_TOKEN_STATUS, RevocationChecks } from '../sockets/revocation-checks.ts'
import type { SocketStore, Tags } from '../sockets/socket-store.ts'
import { type Closure, type SocketBans, type SocketSettings, Sockets } from '../sockets/sockets.ts'
import type { Upgrade } from '../sockets/upgrade.ts'
import { answerClose, sendTo } from '../sockets/websocket.ts'

export interface CompatOptions<Data> {
  /** The binding of the object's class, through which a revocation reaches it. */
  readonly binding: string
  /** By default, the network is taken from the prefix of the object's name. */
  readonly network?: string
  readonly limits: SocketLimits
  /** Defaults to Cloudflare's hibernation API. */
  readonly store?: SocketStore
  /** Called when a socket that has data closes. */
  readonly onLeave?: (socket: WebSocket, data: Data, closure: Closure) => void
}

/** What is stored with each socket. It survives hibernation. */
export interface CompatState<Data> {
  /** The object's own data, such as the client's id or its topics. */
  saved?: Data
  /** The approximate time of the client's last frame. */
  activeAtMs: number
  /** Identifies the client's token, if it can be revoked. */
  readonly tokenInfo?: TokenInfo | undefined
}

/** Increment this whenever `CompatState`, or the data of any object, changes shape. */
export const COMPAT_VERSION = 3
/**
 * Storing a socket's state is slow, so we update `activeAtMs` only when it is older than this
 * fraction of the idle timeout.
 */
const ACTIVITY_PRECISION = 0.2

/** Each copy of a frame costs one token for this many bytes. */
const COPY_BYTES_PER_TOKEN = 4 * KIB

const decoder = new TextDecoder()

export class CompatSockets<Data> {
  readonly bans: SocketBans
  readonly #sockets: Sockets<CompatState<Data>>
  readonly #limits: SocketLimits
  readonly #revocations: RevocationChecks
  /** The sockets of one IP address share a bucket in each of these tables. */
  readonly #floodBuckets: BucketTable
  readonly #fanOutBuckets: BucketTable
  /** A socket whose address is unknown has buckets of its own, under a random name. */
  readonly #randomNames = new WeakMap<WebSocket, string>()

  constructor(ctx: DurableObjectState, env: SocketSettings, options: CompatOptions<Data>) {
    const { binding, network, limits, store, onLeave } = options

    this.#sockets = new Sockets<CompatState<Data>>(ctx, env, {
      version: COMPAT_VERSION,
      network,
      store,
      unreadMax: OBJECT_UNREAD_BYTES_MAX,
      silenceMs: limits.silenceMs,
      keepsSlowReaders: limits.dropsExcess,
      countsOnlyOpenSockets: true,
      sendClose: (socket, code) => answerClose(socket, CLOSE_CODE_BASE + REFUSAL[code], code),
      onClose(socket, { saved: data }, closure) {
        if (data !== undefined) {
          onLeave?.(socket, data, closure)
        }
      },
    })

    this.bans = this.#sockets.bans
    this.#limits = limits
    this.#revocations = new RevocationChecks(ctx, env, binding, this.#sockets.network)
    this.#floodBuckets = new BucketTable(limits.socketsMax)
    this.#fanOutBuckets = new BucketTable(limits.socketsMax)
  }

  get all(): ReadonlyMap<WebSocket, CompatState<Data>> {
    return this.#sockets.all
  }

  tagsOf(socket: WebSocket): Tags {
    return this.#sockets.tagsOf(socket)
  }

  // ---- new sockets

  /** Accepts the socket and calls `onOpen`, or returns the response that refuses it. */
  acceptOrRefuse(upgrade: Upgrade, onOpen?: (socket: WebSocket) => void): Response | undefined {
    const { socket, caller } = upgrade
    this.closeIfSettingsChanged(caller)

    if (!this.#tryMakeRoomFor(caller)) {
      return new Response(null, { status: OBJECT_FULL_STATUS })
    }

    this.#sockets.add(upgrade, { activeAtMs: Date.now(), tokenInfo: caller.tokenInfo })
    onOpen?.(socket)
    this.#checkNewSocket(socket)

    return undefined
  }

  /** Starts to manage a new socket that another library has accepted. */
  adopt(socket: WebSocket, { tokenInfo }: SocketCaller): void {
    this.#sockets.track(socket, { activeAtMs: Date.now(), tokenInfo })
    this.#checkNewSocket(socket)
  }

  /**
   * A deployment can change the settings that decide whom the edge admits. If this caller was
   * admitted under other settings than the open sockets, we close those sockets.
   */
  closeIfSettingsChanged(caller: SocketCaller): void {
    this.#sockets.adoptSettings(caller.settingsHash)
  }

  hasRoomFor(caller: SocketCaller): boolean {
    return this.#sockets.hasRoomFor(caller) && this.all.size < this.#limits.socketsMax
  }

  /** Returns true if there is room for the caller, if necessary after closing the dead sockets. */
  #tryMakeRoomFor(caller: SocketCaller): boolean {
    if (this.hasRoomFor(caller)) {
      return true
    }

    this.closeDead(this.all.keys())
    return this.hasRoomFor(caller)
  }

  #checkNewSocket(socket: WebSocket): void {
    void this.bans.closeIfBanned(socket)
    void this.#closeIfRevoked(socket)
  }

  // ---- the object's data

  getData(socket: WebSocket): Data | undefined {
    return this.#sockets.getState(socket)?.saved
  }

  setData(socket: WebSocket, data: Data): void {
    const state = this.#sockets.getState(socket)
    if (state !== undefined) {
      state.saved = data
      this.#sockets.save(socket)
    }
  }

  /** Lists the open sockets that have data. */
  *listData(): Iterable<{ readonly socket: WebSocket; readonly data: Data }> {
    for (const [socket, { saved: data }] of this.all) {
      if (data !== undefined) {
        yield { socket, data }
      }
    }
  }

  // ---- receiving

  /** Counts and parses a frame. Returns undefined if the frame must be dropped. */
  readJson(socket: WebSocket, frame: ArrayBuffer | string): JsonFields | undefined {
    const isText = typeof frame === 'string'
    if (!this.charge(socket, isText ? frame.length : frame.byteLength)) {
      return undefined
    }

    const fields = parseJsonFields(isText ? frame : decoder.decode(frame))
    if (fields === undefined) {
      this.close(socket, 'malformed')
    }

    return fields
  }

  /** Counts a frame against the socket's limits. Returns false if the frame must be dropped. */
  charge(socket: WebSocket, length: number): boolean {
    const nowMs = Date.now()
    const state = this.#sockets.getState(socket)
    if (state === undefined) {
      return false
    }

    if (this.#hasExpired(socket, nowMs)) {
      this.close(socket, 'lease-ended')
      return false
    }

    if (nowMs - state.activeAtMs > this.#limits.silenceMs * ACTIVITY_PRECISION) {
      state.activeAtMs = nowMs
      this.#sockets.save(socket)
    }

    const isAllowed = this.#limits.dropsExcess
      ? this.#chargeLeniently(socket, length, nowMs)
      : this.#chargeStrictly(socket, length, nowMs)
    if (isAllowed) {
      this.bans.noteActive(socket)
    }

    return isAllowed
  }

  /** A client that exceeds its socket's limits is closed. */
  #chargeStrictly(socket: WebSocket, length: number, nowMs: number): boolean {
    const refusal = this.#chargeSocketLimits(socket, length, nowMs)
    if (refusal !== undefined) {
      this.close(socket, refusal)
      return false
    }

    return true
  }

  /** A client that exceeds its socket's limits loses the frame. Only a flood gets it closed. */
  #chargeLeniently(socket: WebSocket, length: number, nowMs: number): boolean {
    const floodRefusal = this.#chargeFlood(socket, length, nowMs)
    if (floodRefusal !== undefined) {
      this.close(socket, floodRefusal)
      return false
    }

    return this.#chargeSocketLimits(socket, length, nowMs) === undefined
  }

  /** Counts an incoming frame, and returns a refusal if it is part of a flood. */
  #chargeFlood(socket: WebSocket, length: number, nowMs: number): RefusalCode | undefined {
    if (length > FLOOD.frameLengthMax) {
      return 'too-large'
    }

    const cost = 1 + length / KIB
    const { ok } = this.#floodBuckets.take(this.#bucketName(socket), FLOOD.rate, nowMs, { cost })
    return ok ? undefined : 'flooding'
  }

  #bucketName(socket: WebSocket): string {
    const known = this.#sockets.tagsOf(socket).address ?? this.#randomNames.get(socket)
    if (known !== undefined) {
      return known
    }

    const randomName = crypto.randomUUID()
    this.#randomNames.set(socket, randomName)
    return randomName
  }

  #chargeSocketLimits(socket: WebSocket, length: number, nowMs: number): RefusalCode | undefined {
    const { frameLengthMax, bytes, frames } = this.#limits
    if (length > frameLengthMax) {
      return 'too-large'
    }

    const isWithinRates =
      this.#sockets.spend(socket, bytes, length, nowMs) &&
      this.#sockets.spend(socket, frames, 1, nowMs)
    return isWithinRates ? undefined : 'rate-limited'
  }

  // ---- sending

  /** Sends a frame, or returns false if the socket is closed or too many bytes are unread. */
  send(socket: WebSocket, frame: Uint8Array | string): boolean {
    return this.tryChargeSend(socket, frame.length) && sendTo(socket, frame)
  }

  /** Counts a frame that is about to be sent. Returns false if it must not be sent. */
  tryChargeSend(socket: WebSocket, length: number): boolean {
    return this.checkAlive(socket) && this.#sockets.tryChargeSend(socket, length)
  }

  /** Call this before forwarding one frame to many sockets. Returns false if it must be dropped. */
  chargeFanOut(from: WebSocket, copies: number, length: number): boolean {
    const cost = copies * Math.ceil(length / COPY_BYTES_PER_TOKEN)
    return this.#fanOutBuckets.take(this.#bucketName(from), COPIES_RATE, Date.now(), { cost }).ok
  }

  // ---- closing

  /**
   * Closes a socket. A malformed frame is also recorded as an offence, which can lead to a ban.
   * Other reasons are not, because an attacker can trick an honest client into sending too fast or
   * reading too slowly.
   */
  close(socket: WebSocket, refusal: RefusalCode): void {
    if (refusal === 'malformed') {
      this.bans.noteDropped(socket, refusal)
    }

    this.#sockets.close(socket, refusal)
  }

  /** Ends a socket with the close code that its client has sent. */
  handleClose(socket: WebSocket, code: number, reason: string): void {
    this.#sockets.handleClose(socket, code, reason)
  }

  /** Forgets a socket without closing it. */
  remove(socket: WebSocket): void {
    this.#sockets.remove(socket)
  }

  /** Closes the socket if it is dead, and returns whether it is still open. */
  checkAlive(socket: WebSocket): boolean {
    this.#closeIfDead(socket, Date.now())
    return this.#sockets.isOpen(socket)
  }

  closeDead(sockets: Iterable<WebSocket>): void {
    const nowMs = Date.now()
    for (const socket of sockets) {
      this.#closeIfDead(socket, nowMs)
    }
  }

  #closeIfDead(socket: WebSocket, nowMs: number): void {
    const state = this.#sockets.getState(socket)
    if (state === undefined) {
      return
    }

    if (this.#hasExpired(socket, nowMs)) {
      this.close(socket, 'lease-ended')
    } else if (this.#sockets.isSilent(socket, nowMs, state.activeAtMs)) {
      this.close(socket, 'vanished')
    }
  }

  /** If the edge has no access control, a socket has no `untilMs` and never expires. */
  #hasExpired(socket: WebSocket, nowMs: number): boolean {
    const { untilMs = Infinity } = this.#sockets.tagsOf(socket)
    return nowMs >= untilMs
  }

  // ---- revocation

  /**
   * Called when one of a user's tokens has been revoked. These clients cannot present a new token,
   * so we check the token that each of the user's sockets connected with, and close the socket if
   * that token is no longer valid. Resolves to true if the user still has sockets here.
   */
  async recheckSockets({ userId }: RevokedUser): Promise<boolean> {
    this.#revocations.noteRevocation(userId)

    await Promise.all(this.#findSocketsOf(userId).map((socket) => this.#closeIfRevoked(socket)))
    return this.hasSocketsOf(userId)
  }

  hasSocketsOf(userId: string): boolean {
    return this.#findSocketsOf(userId).length > 0
  }

  #findSocketsOf(userId: string): WebSocket[] {
    return [...this.all]
      .filter(([, { tokenInfo }]) => tokenInfo?.userId === userId)
      .map(([socket]) => socket)
  }

  async #closeIfRevoked(socket: WebSocket): Promise<void> {
    const tokenInfo = this.#sockets.getState(socket)?.tokenInfo
    if (tokenInfo === undefined) {
      return
    }

    const status = await this.#revocations.fetchStatus(tokenInfo)
    if (status !== 'valid') {
      this.close(socket, REFUSAL_BY_TOKEN_STATUS[status])
    }
  }
}
