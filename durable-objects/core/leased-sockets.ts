// Extends `Sockets` for Waypost's own clients, which send keep-alive pings and renew their leases.
// A *lease* says what a socket's user may do, and until when. Sockets have leases only if the edge
// has access control; an edge without it is called *open*. We tell each client when to renew, the
// client asks the Worker, and the Worker checks its access again and has `renew` called here. A
// lease's *grant* identifies the token behind it, if that token can be revoked.
//
// Leases need no alarms and no storage writes, because each is kept in its socket's attachment,
// which survives hibernation. A socket whose lease has ended is closed at the object's next event,
// before the client can send or receive anything.
//
// A user's devices share a key, so after a revocation we cannot tell which of the user's sockets it
// concerns. All of them are then *in doubt*: their leases end within seconds, unless they are
// renewed with a token that is still valid.

import { type Grant, RENEWAL_GRACE_MS, type RevokedUser } from '../../protocol/core/access/grant.ts'
import { type Lease, renewalMarginMs } from '../../protocol/core/access/lease.ts'
import { RENEW_LEASE_PREFIX } from '../../protocol/core/wire/frame-registry.ts'
import type { Tags } from './socket-tags.ts'
import { type SocketOptions, type SocketSettings, Sockets } from './sockets.ts'
import type { Upgrade } from './upgrade.ts'
import { answerKeepAlives, sendTo } from './websocket.ts'

export interface LeaseOptions<State> extends SocketOptions<State> {
  /** Called when a renewal has changed the socket's claims or its rights. */
  onAccessChanged?(state: State, lease: Lease): void
  /** Called once a user's revoked sockets have been closed, even if there were none. */
  onRevoked?(user: RevokedUser): void
}

/** `revoked` means that the lease was in doubt, and the new token has turned out to be revoked. */
export type RenewalOutcome = 'renewed' | 'not-renewed' | 'revoked'

interface ActiveLease extends Lease {
  readonly untilMs: number
  readonly isInDoubt?: boolean
}

/** A socket whose lease is due for renewal. */
interface Renewal {
  readonly socket: WebSocket
  readonly current: ActiveLease
}

function startLease(lease: Lease): ActiveLease {
  return { ...lease, untilMs: Date.now() + lease.lifetimeMs }
}

/** Returns the time from which a lease may be renewed. A lease in doubt may be renewed at once. */
function renewAtMs(lease: ActiveLease): number {
  return lease.isInDoubt ? 0 : lease.untilMs - renewalMarginMs(lease)
}

export class LeasedSockets<State> extends Sockets<State> {
  readonly #options: LeaseOptions<State>
  readonly #leases = new WeakMap<WebSocket, ActiveLease>()
  /**
   * The pending check of each new socket's grant. It need not be persisted, because an object
   * cannot hibernate while a check is under way.
   */
  readonly #firstChecks = new WeakMap<WebSocket, Promise<void>>()
  /**
   * A lower bound for the next lease expiry. It is 0 after waking, when the expiry times are not
   * yet known.
   */
  #nextExpiryMs = 0

  constructor(ctx: DurableObjectState, env: SocketSettings, options: LeaseOptions<State>) {
    super(ctx, env, options)
    this.#options = options
    answerKeepAlives(ctx)
  }

  override add(upgrade: Upgrade, state: State, tags: Tags = {}, attachment: unknown = state): void {
    const { lease, socket } = upgrade
    if (lease !== undefined) {
      this.#setLease(socket, startLease(lease))
    }

    const leaseId = lease && (tags.leaseId ?? crypto.randomUUID())
    super.add(upgrade, state, { ...tags, leaseId }, attachment)
    this.#announceRenewal(socket)

    if (lease?.grant !== undefined) {
      this.#firstChecks.set(socket, this.#checkNewSocket(socket, lease.peer, lease.grant))
    }
  }

  async #checkNewSocket(socket: WebSocket, peer: string, grant: Grant): Promise<void> {
    const status = await this.checkGrant(socket, grant)
    this.#firstChecks.delete(socket)

    if (status === 'revoked') {
      this.#options.onRevoked?.({ userId: grant.userId, peerIds: [peer] })
    }
  }

  /**
   * A new socket is accepted before its grant has been checked. While that check is pending, this
   * returns its promise. By the time it resolves, the socket is closed unless the grant is valid.
   */
  getPendingCheck(socket: WebSocket): Promise<void> | undefined {
    return this.#firstChecks.get(socket)
  }

  /** Returns the socket's lease, or undefined on an open edge. */
  leaseOf(socket: WebSocket): ActiveLease | undefined {
    return this.#leases.get(socket)
  }

  /** Renews the lease with this id, if it is due. The client learns the outcome over its socket. */
  async renew(id: string, lease: Lease): Promise<RenewalOutcome> {
    const renewal = this.#admitRenewal(id, lease)
    if (renewal === undefined) {
      return 'not-renewed'
    }

    // After a revocation, the new token must be checked too. If that check fails for any reason,
    // the lease is left to expire.
    if (renewal.current.isInDoubt && lease.grant !== undefined) {
      const status = await this.grants.fetchStatus(lease.grant)
      if (status !== 'valid') {
        return status === 'revoked' ? 'revoked' : 'not-renewed'
      }
    }

    return this.#completeRenewal(renewal, lease)
  }

  /**
   * Returns undefined unless the lease belongs to the same peer and user, and is due. A socket that
   * tries to change its user is closed.
   */
  #admitRenewal(id: string, lease: Lease): Renewal | undefined {
    this.closeExpired()

    const [socket] = this.find('leaseId', id)
    const current = socket && this.#leases.get(socket)
    if (socket === undefined || current?.peer !== lease.peer) {
      return undefined
    }

    // A renewal must not change the socket's user. Otherwise someone with a stolen device could
    // renew with their own account, keep what the socket was given as the original user, and be out
    // of reach of that user's revocations.
    if (lease.grant?.userId !== current.grant?.userId) {
      this.close(socket, 'token-expired')
      return undefined
    }

    // The renewal has come too early, so we tell the client again when it is due.
    if (Date.now() < renewAtMs(current)) {
      this.#announceRenewal(socket)
      return undefined
    }

    return { socket, current }
  }

  #completeRenewal({ socket, current }: Renewal, lease: Lease): RenewalOutcome {
    // A socket has no state once it has closed, which it may have while we were checking the grant.
    const state = this.getState(socket)
    if (state === undefined) {
      return 'not-renewed'
    }

    this.#replaceLease(socket, startLease(lease))
    this.#announceRenewal(socket)

    const hasAccessChanged = current.user !== lease.user || current.denied !== lease.denied
    if (hasAccessChanged) {
      this.#options.onAccessChanged?.(state, lease)
    }

    return 'renewed'
  }

  /**
   * Called when one of a user's tokens has been revoked. It shortens the leases of that user's
   * sockets and asks their clients to renew at once. Returns true if the user has sockets here.
   */
  recheckSockets(user: RevokedUser): boolean {
    this.closeExpired()
    this.grants.noteRevocation(user.userId)

    const sockets = this.findUserSockets(user.userId)
    for (const socket of sockets) {
      const lease = this.#leases.get(socket) as ActiveLease
      const untilMs = Math.min(lease.untilMs, Date.now() + RENEWAL_GRACE_MS)
      this.#replaceLease(socket, { ...lease, untilMs, isInDoubt: true })
      this.#announceRenewal(socket)
    }

    if (sockets.length === 0) {
      this.#options.onRevoked?.(user)
      return false
    }

    // Leases are normally checked at the next event, but an idle room may have none. This timer
    // closes the sockets that were not renewed, so that the other members learn of it and end their
    // direct links with the revoked device.
    setTimeout(() => {
      this.closeExpired()
      this.#options.onRevoked?.(user)
    }, RENEWAL_GRACE_MS)

    return true
  }

  isInDoubt(socket: WebSocket): boolean {
    return this.#leases.get(socket)?.isInDoubt === true
  }

  /**
   * Call this right before a change that a revoked device must not make. It waits for the first
   * check of the socket's grant, and resolves to true if the socket is open and not in doubt. A
   * socket in doubt is closed, and an honest client then reconnects and repeats its request.
   */
  async confirmAccess(socket: WebSocket): Promise<boolean> {
    await this.#firstChecks.get(socket)

    if (this.isInDoubt(socket)) {
      this.close(socket, 'token-expired')
    }

    return this.isOpen(socket)
  }

  /**
   * Call this first in every event that reads from a socket or writes to one. It closes the sockets
   * whose leases have ended, and returns immediately if there are none.
   */
  closeExpired(): void {
    const nowMs = Date.now()
    if (nowMs < this.#nextExpiryMs) {
      return
    }

    this.#nextExpiryMs = Infinity

    // Either all sockets have leases or none has, so a large room on an open edge needs to restore
    // only one socket here.
    const anySocket = this.findAny()
    if (anySocket === undefined || !this.#leases.has(anySocket)) {
      return
    }

    for (const socket of this.all.keys()) {
      const { untilMs = 0, isInDoubt } = this.#leases.get(socket) ?? {}
      if (untilMs <= nowMs) {
        this.close(socket, isInDoubt ? 'token-expired' : 'lease-ended')
      } else {
        this.#nextExpiryMs = Math.min(this.#nextExpiryMs, untilMs)
      }
    }
  }

  protected override getGrant(socket: WebSocket): Grant | undefined {
    return this.#leases.get(socket)?.grant
  }

  /** The lease is stored beside the object's own attachment, so that it survives hibernation. */
  protected override writeAttachment(socket: WebSocket, attachment: unknown): void {
    super.writeAttachment(socket, [attachment, this.#leases.get(socket)])
  }

  protected override restoreState(stored: unknown, socket: WebSocket): State | undefined {
    const { attachment, lease } = unwrapAttachment(stored)
    if (lease !== undefined) {
      this.#leases.set(socket, lease)
    }

    return super.restoreState(attachment, socket)
  }

  #setLease(socket: WebSocket, lease: ActiveLease): void {
    this.#leases.set(socket, lease)
    this.#nextExpiryMs = Math.min(this.#nextExpiryMs, lease.untilMs)
  }

  #replaceLease(socket: WebSocket, lease: ActiveLease): void {
    const { attachment } = unwrapAttachment(this.readAttachment(socket))
    this.#setLease(socket, lease)
    this.writeAttachment(socket, attachment)
  }

  /** Tells the client its lease's id, and when to renew that lease. */
  #announceRenewal(socket: WebSocket): void {
    const lease = this.#leases.get(socket)
    if (lease === undefined) {
      return
    }

    const delayMs = Math.max(0, Math.ceil(renewAtMs(lease) - Date.now()))
    sendTo(socket, `${RENEW_LEASE_PREFIX}${this.tagsOf(socket).leaseId} ${delayMs}`)
  }
}

/** Separates the two values that `LeasedSockets.writeAttachment` has stored. */
function unwrapAttachment(stored: unknown): { attachment: unknown; lease?: ActiveLease } {
  if (!Array.isArray(stored)) {
    return { attachment: stored }
  }

  const [attachment, lease] = stored
  return { attachment, lease }
}
