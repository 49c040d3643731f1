// Stores the records of a room's members that have no socket, one row each.
//
// Each member pays for its row from its allowance. A room must keep working when that is used
// up, or when storage fails. Its memory then still has the records, and only hibernation loses
// them.

import type { Payer } from '../../protocol/core/edge/allowance/payer.ts'
import type { Payments } from '../../protocol/core/edge/allowance/payments.ts'
import { type Member, unpackMember } from '../../protocol/rooms/server/member.ts'
import { logFailure } from '../core/log-failure.ts'
import { deleteEverything } from '../core/storage-events.ts'

const PREFIX = 'member/'

/**
 * A record is written, replaced if its member times out, and deleted by an alarm within minutes.
 */
const RECORD_COST = { rows: 4, bytes: 0 }

/** The hash is that of the settings under which the member was admitted. */
type Row = [settingsHash: string, record: Uint8Array]

export class MemberRows {
  readonly #ctx: DurableObjectState
  readonly #storage: DurableObjectStorage
  readonly #payments: Payments
  /** By address: the rows that exist, and those whose payment is under way. */
  readonly #stored = new Set<number>()
  readonly #paying = new Map<number, Row>()
  /** An alarm is a write too, so it waits here until there is a row. */
  #alarmAtMs: number | undefined

  constructor(ctx: DurableObjectState, payments: Payments) {
    this.#ctx = ctx
    this.#storage = ctx.storage
    this.#payments = payments
  }

  /** Deletes the rows that a deployment has made stale, as it does with sockets. */
  load(settingsHash: string): Member[] {
    const members: Member[] = []

    this.#attempt(() => {
      for (const [key, row] of [...this.#storage.kv.list<Row>({ prefix: PREFIX })]) {
        const member = row[0] === settingsHash ? unpackMember(row[1]) : undefined
        if (member === undefined) {
          this.#storage.kv.delete(key)
        } else {
          members.push(member)
          this.#stored.add(member.address)
        }
      }
    })

    return members
  }

  put(address: number, row: Row, payer: Payer): void {
    if (this.#stored.has(address)) {
      return this.#write(address, row)
    }

    if (!this.#paying.has(address)) {
      this.#ctx.waitUntil(this.#payAndWrite(address, payer))
    }

    this.#paying.set(address, row)
  }

  async #payAndWrite(address: number, payer: Payer): Promise<void> {
    const isPaid = await this.#payments.tryToPay(payer, RECORD_COST)
    const row = this.#paying.get(address)
    this.#paying.delete(address)

    // The member may have returned in the meantime.
    if (isPaid && row !== undefined) {
      this.#write(address, row)
    }
  }

  #write(address: number, row: Row): void {
    this.#attempt(() => {
      this.#storage.kv.put(PREFIX + address, row)
      this.#stored.add(address)
    })

    this.setAlarm(this.#alarmAtMs)
  }

  delete(address: number): void {
    this.#paying.delete(address)

    if (this.#stored.delete(address)) {
      this.#attempt(() => this.#storage.kv.delete(PREFIX + address))
    }
  }

  setAlarm(atMs: number | undefined): void {
    this.#alarmAtMs = atMs

    if (atMs !== undefined && this.#stored.size > 0) {
      this.#alarmAtMs = undefined
      this.#attempt(() => this.#storage.setAlarm(atMs).catch(report))
    }
  }

  /**
   * Frees the object's database if it has no rows, and no feature keeps something in it. If this
   * fails, the alarm fails too, and the platform repeats it.
   */
  async clearIfEmpty(): Promise<void> {
    if (this.#stored.size > 0) {
      return
    }

    const { kv } = this.#storage
    for (const [key] of [...kv.list({ prefix: PREFIX })]) {
      kv.delete(key)
    }

    if ([...kv.list({ limit: 1 })].length === 0) {
      await deleteEverything(this.#storage)
    }
  }

  #attempt(work: () => unknown): void {
    try {
      work()
    } catch (error) {
      report(error)
    }
  }
}

function report(error: unknown): void {
  logFailure('a room could not use its storage', error)
}
