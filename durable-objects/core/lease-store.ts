// Keeps each socket's *lease*, its time-limited access, beside the object's own attachment. The
// lease thus survives hibernation without a write to storage, and the object never sees it there.

import type { Lease } from '../../protocol/core/access/lease.ts'
import { PlatformStore } from './socket-store.ts'

export interface ActiveLease extends Lease {
  readonly untilMs: number
  /** True if one of the user's tokens has been revoked since this lease began. */
  readonly isInDoubt?: boolean
}

type StoredPair = [attachment: unknown, lease: ActiveLease | undefined]

export class LeaseStore extends PlatformStore {
  /** An entry of undefined means that the socket is known to have no lease. */
  readonly #leases = new WeakMap<WebSocket, ActiveLease | undefined>()

  leaseOf(socket: WebSocket): ActiveLease | undefined {
    if (!this.#leases.has(socket)) {
      this.#load(socket)
    }

    return this.#leases.get(socket)
  }

  /** Sets the lease of a new socket, which is stored together with its first attachment. */
  setFirstLease(socket: WebSocket, lease: ActiveLease | undefined): void {
    this.#leases.set(socket, lease)
  }

  replaceLease(socket: WebSocket, lease: ActiveLease): void {
    const attachment = this.readAttachment(socket)
    this.#leases.set(socket, lease)
    socket.serializeAttachment([attachment, lease] satisfies StoredPair)
  }

  override readAttachment(socket: WebSocket): unknown {
    return this.#load(socket)
  }

  override writeAttachment(socket: WebSocket, attachment: unknown): void {
    socket.serializeAttachment([attachment, this.leaseOf(socket)] satisfies StoredPair)
  }

  /** Reads what is stored with the socket, remembers the lease, and returns the attachment. */
  #load(socket: WebSocket): unknown {
    // A removed socket has null, and a socket from an earlier deployment may have any format.
    const stored: unknown = socket.deserializeAttachment()
    if (!Array.isArray(stored)) {
      return stored
    }

    const [attachment, lease] = stored as StoredPair
    this.#leases.set(socket, lease)
    return attachment
  }
}
