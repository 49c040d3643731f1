// The leases of an object's sockets on a closed edge. Asks clients to renew them, and closes sockets whose lease has ended.
//
// An alarm rings four times in ACCESS_LEASE_MS. A client is asked at the second and third alarm after its last renewal, and closed at the
// fourth. On an open edge there are no leases, and so no alarms and no rows.

import { ACCESS_LEASE_MS, type Lease } from '../../protocol/core/access/lease.ts'
import { RENEW_LEASE } from '../../protocol/core/wire/frame-registry.ts'
import type { Alarm } from './alarm.ts'
import { sendTo } from './websocket.ts'

export interface LeaseSettings {
  readonly ACCESS_LEASE_MS?: string | number
}

export interface LeasedSocket {
  readonly socket: WebSocket
  close(): void
}

interface StoredLease extends Lease {
  readonly atMs: number
}

const PREFIX = 'lease/'

export class Leases {
  readonly #ctx: DurableObjectState
  readonly #alarm: Alarm
  readonly #periodMs: number
  #loaded: Map<string, StoredLease> | undefined

  constructor(ctx: DurableObjectState, env: LeaseSettings, alarm: Alarm) {
    this.#ctx = ctx
    this.#alarm = alarm
    this.#periodMs = Math.floor(ACCESS_LEASE_MS.read('ACCESS_LEASE_MS', env.ACCESS_LEASE_MS) / 4)
  }

  /** False after the object woke, until a lease is used. */
  get isLoaded(): boolean {
    return this.#loaded !== undefined
  }

  get(id: string): Lease | undefined {
    return this.#all.get(id)
  }

  grant(id: string, lease: Lease | undefined): void {
    if (lease === undefined) return
    const stored = { ...lease, atMs: Date.now() }
    this.#all.set(id, stored)
    this.#ctx.storage.kv.put(PREFIX + id, stored)
    this.#setAlarm()
  }

  /** Ignores renewals of other peers, and early ones. Returns true if the user or the rights changed. */
  renew(id: string, lease: Lease): boolean {
    const before = this.#all.get(id)
    if (before?.peer !== lease.peer || Date.now() - before.atMs < this.#periodMs) return false
    this.grant(id, lease)
    return before.user !== lease.user || before.denied !== lease.denied
  }

  /** Call this at each alarm. `find` returns undefined if the socket of a lease has closed. */
  check(find: (id: string) => LeasedSocket | undefined): void {
    for (const [id, { atMs }] of this.#all) {
      const holder = find(id)
      const periods = (Date.now() - atMs) / this.#periodMs
      if (holder === undefined || periods >= 3) {
        holder?.close()
        this.#all.delete(id)
        this.#ctx.storage.kv.delete(PREFIX + id)
      } else if (periods >= 1) sendTo(holder.socket, RENEW_LEASE + id)
    }
    if (this.#all.size > 0) this.#setAlarm()
  }

  get #all(): Map<string, StoredLease> {
    this.#loaded ??= new Map(
      [...this.#ctx.storage.kv.list<StoredLease>({ prefix: PREFIX })].map(([key, lease]) => [
        key.slice(PREFIX.length),
        lease,
      ]),
    )
    return this.#loaded
  }

  /** Alarm times are fixed, so a new lease does not postpone a check. They differ between objects, to spread the renewals. */
  #setAlarm(): void {
    const nowMs = Date.now()
    const offsetMs = Number.parseInt(this.#ctx.id.toString().slice(0, 6), 16)
    this.#alarm.noLaterThan(nowMs + this.#periodMs - ((nowMs + offsetMs) % this.#periodMs))
  }
}
