// The base class of the Durable Objects that clients connect to, except for rooms, which are built
// on partyserver. Every event of a socket enters here, so this is where ended leases are closed
// and failures are reported. A subclass provides `sockets`, decides in `accept` whether to take a
// new socket, and handles the messages of open sockets in `onMessage`.

import type { Lease } from '../../../protocol/core/access/lease.ts'
import type { RevokedUser } from '../../../protocol/core/access/revocation.ts'
import { fromBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { CLOSE_ABNORMAL } from '../../../protocol/core/wire/frame-registry.ts'
import { EdgeObject } from '../edge-object.ts'
import type { Refusal } from '../feature.ts'
import { SocketFailures } from '../report-failure.ts'
import { tracedFetch } from '../tracing.ts'
import type { RenewalOutcome } from './leased-sockets.ts'
import type { Tags } from './socket-store.ts'
import type { SocketBans, SocketSettings } from './sockets.ts'
import { refuseOtherRouter, Upgrade } from './upgrade.ts'

/** What this class needs of `LeasedSockets` or `CompatSockets`. */
interface ObjectSockets {
  readonly bans: SocketBans
  tagsOf(socket: WebSocket): Tags
  handleClose(socket: WebSocket, code: number, reason: string): void
  hasSocketsOf(userId: string): boolean
  recheckSockets(user: RevokedUser): boolean | Promise<boolean>

  // A lease is a socket's time-limited access. Third-party clients have none, and lack these two.
  closeExpired?(): void
  renew?(id: string, lease: Lease): Promise<RenewalOutcome>
}

/** A custom response, a refusal, or undefined if the socket was accepted. */
export type AcceptResult = Response | Refusal | undefined

/** Only the Worker calls `fetch`, after it has authenticated the client. */
export abstract class SocketObject<
  Settings extends SocketSettings & ServiceEnv,
> extends EdgeObject<Settings> {
  protected abstract readonly sockets: ObjectSockets
  /**
   * The name used in trace spans and in the verdict on the edge. The name of the class itself does
   * not survive minification.
   */
  protected abstract readonly className: string
  protected readonly failures = new SocketFailures(this.ctx, this.env, () => this.className)

  /** Called unless the peer is banned. Accepts its socket, or returns a refusal or a response. */
  protected abstract accept(upgrade: Upgrade): AcceptResult | Promise<AcceptResult>

  /** A hostile client can keep sending on a socket that we have closed, which then has no state. */
  protected abstract onMessage(
    socket: WebSocket,
    message: ArrayBuffer | string,
  ): Promise<void> | void

  protected onAlarm(): Promise<void> | void {}

  /** Stays synchronous where possible, so that sockets are accepted in arrival order. */
  override fetch(request: Request): Response | Promise<Response> {
    return (
      refuseOtherRouter(request) ??
      tracedFetch(this.ctx, this.env, this.className, request, () => this.#handleUpgrade(request))
    )
  }

  #handleUpgrade(request: Request): Response | Promise<Response> {
    this.sockets.closeExpired?.()

    const upgrade = new Upgrade(request)
    return andThen(this.#acceptUnlessBanned(upgrade), (result) => this.#respond(upgrade, result))
  }

  #acceptUnlessBanned(upgrade: Upgrade): AcceptResult | Promise<AcceptResult> {
    return andThen(this.#findBan(upgrade), (ban) => ban ?? this.accept(upgrade))
  }

  #findBan({ caller, isWaypost }: Upgrade): Refusal | undefined | Promise<Refusal | undefined> {
    // Third-party clients cannot read a refusal frame. `CompatSockets` therefore accepts their
    // sockets first, and then closes those that are banned.
    if (!isWaypost || !caller.peer) {
      return undefined
    }

    const peer = fromBase64url(caller.peer)
    return peer && this.sockets.bans.policy.checkPeer(peer)
  }

  #respond(upgrade: Upgrade, result: AcceptResult): Response {
    if (result instanceof Response) {
      return result
    }

    return result === undefined ? upgrade.response() : upgrade.refuse(result)
  }

  override webSocketMessage(
    socket: WebSocket,
    message: ArrayBuffer | string,
  ): Promise<void> | void {
    this.sockets.closeExpired?.()
    return this.failures.watch(this.sockets.tagsOf(socket), () => this.onMessage(socket, message))
  }

  override alarm(): Promise<void> | void {
    this.sockets.closeExpired?.()
    return this.onAlarm()
  }

  override webSocketClose(socket: WebSocket, code: number, reason: string): void {
    this.sockets.handleClose(socket, code, reason)
  }

  override webSocketError(socket: WebSocket): void {
    this.webSocketClose(socket, CLOSE_ABNORMAL, '')
  }

  /**
   * Called by the Worker, after it has checked a client's access again. Resolves to false if the
   * object finds that the token has been revoked, which the Worker may not know yet.
   */
  async renewLease(id: string, lease: Lease): Promise<boolean> {
    const outcome = await this.sockets.renew?.(id, lease)
    return outcome !== 'revoked'
  }

  /** Called when a peer that has connected here is banned. Resolves to false if it has failed. */
  refreshBans(): Promise<boolean> {
    return this.sockets.bans.policy.refresh()
  }

  /** Lets the feature that revokes tokens find out whether it must keep track of this object. */
  hasSocketsOf(userId: string): boolean {
    return this.sockets.hasSocketsOf(userId)
  }

  /**
   * Called when one of a user's tokens has been revoked. It makes the user's sockets prove their
   * access again, and returns true if the user has sockets here.
   */
  recheckSockets(user: RevokedUser): boolean | Promise<boolean> {
    return this.sockets.recheckSockets(user)
  }
}

/** Like `then`, but calls `next` synchronously if the value is not a promise. */
function andThen<In, Out>(
  value: In | Promise<In>,
  next: (value: In) => Out | Promise<Out>,
): Out | Promise<Out> {
  return value instanceof Promise ? value.then(next) : next(value)
}
