// The base class of the Durable Objects that clients connect to. It handles WebSocket upgrades, and
// passes close events and the Worker's access checks on to the object's `Sockets`. A subclass
// provides `sockets`, decides in `accept` whether to take a new socket, and handles messages.

import type { RevokedUser, SocketHolder } from '../../protocol/core/access/grant.ts'
import type { Lease } from '../../protocol/core/access/lease.ts'
import { fromBase64url } from '../../protocol/core/base/encoding.ts'
import { EdgeObject } from './edge-object.ts'
import type { Refusal } from './feature.ts'
import type { RenewalOutcome } from './leased-sockets.ts'
import { ABNORMAL_CLOSURE, type SocketSettings, type Sockets } from './sockets.ts'
import { tracedFetch } from './tracing.ts'
import { Upgrade } from './upgrade.ts'

/**
 * The methods that leased-sockets.ts adds to `Sockets`. A lease is a socket's time-limited access,
 * which the client must renew. Objects for third-party clients have no leases.
 */
interface Leases {
  closeExpired(): void
  renew(id: string, lease: Lease): Promise<RenewalOutcome>
}

/** Only the Worker calls `fetch`, after it has admitted the client. */
export abstract class SocketObject<Settings extends SocketSettings> extends EdgeObject<Settings> {
  protected abstract readonly sockets: Pick<Sockets<unknown>, 'handleClose' | 'admissions'> &
    SocketHolder &
    Partial<Leases>
  /**
   * The name used in the object's trace spans. The name of the class itself does not survive
   * minification.
   */
  protected abstract readonly className: string

  /** Accepts the new socket, or returns a refusal. Subclasses can also return a custom response. */
  protected abstract accept(upgrade: Upgrade): AcceptResult | Promise<AcceptResult>

  /** Called when a new socket is refused for any reason. */
  protected onRefused(_refusal: Refusal): void {}

  /** Stays synchronous where possible, so that sockets are accepted in arrival order. */
  override fetch(request: Request): Response | Promise<Response> {
    return tracedFetch(this.ctx, this.env, this.className, request, () =>
      this.#handleUpgrade(request),
    )
  }

  /** Checks that the peer is not banned, and then lets the subclass accept or refuse the socket. */
  #handleUpgrade(request: Request): Response | Promise<Response> {
    this.sockets.closeExpired?.()

    const upgrade = new Upgrade(request)
    const peer = upgrade.caller.peer && fromBase64url(upgrade.caller.peer)

    // Clients of other libraries cannot read a refusal frame. Their sockets are accepted first,
    // and then closed if the client is banned.
    const banCheck = peer && upgrade.isWaypost ? this.sockets.admissions.admit(peer) : undefined

    return andThen(banCheck, (refusal) => {
      const accepting = refusal ?? this.accept(upgrade)
      return andThen(accepting, (result) => this.#respond(upgrade, result))
    })
  }

  #respond(upgrade: Upgrade, result: AcceptResult): Response {
    if (result instanceof Response) {
      return result
    }

    if (result !== undefined) {
      this.onRefused(result)
      upgrade.refuse(result)
    }

    return upgrade.response()
  }

  override webSocketClose(
    socket: WebSocket,
    code: number,
    reason: string,
    wasClean: boolean,
  ): void {
    this.sockets.closeExpired?.()
    this.sockets.handleClose(socket, code, reason, wasClean)
  }

  override webSocketError(socket: WebSocket): void {
    this.webSocketClose(socket, ABNORMAL_CLOSURE, '', false)
  }

  /**
   * Called by the Worker, after it has checked a client's access again. Resolves to false if the
   * object finds that the token has been revoked, which the Worker may not know yet.
   */
  async renewLease(id: string, lease: Lease): Promise<boolean> {
    const outcome = await this.sockets.renew?.(id, lease)
    return outcome !== 'revoked'
  }

  /** This method and the next are called by the feature that revokes users' tokens. */
  hasSocketsOf(userId: string): boolean {
    return this.sockets.hasSocketsOf(userId)
  }

  recheckSockets(user: RevokedUser): boolean | Promise<boolean> {
    return this.sockets.recheckSockets(user)
  }
}

/** A custom response, a refusal, or undefined if the socket was accepted. */
export type AcceptResult = Response | Refusal | undefined

/** Like `then`, but calls `next` synchronously if the value is not a promise. */
function andThen<In, Out>(
  value: In | Promise<In>,
  next: (value: In) => Out | Promise<Out>,
): Out | Promise<Out> {
  return value instanceof Promise ? value.then(next) : next(value)
}
