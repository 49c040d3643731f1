// The updates of a Yjs document in SQLite. A room stores nothing until its first update.

import { UPDATE_ROW_BYTES_MAX } from '../../protocol/y-websocket/limits.ts'
import { Tables } from '../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { updates } from './schema.ts'

export class UpdateLog {
  readonly #storage: DurableObjectStorage
  readonly #tables: Tables
  updates = 0
  bytes = 0

  /** Calls `onUpdate` with each stored update, the oldest first. */
  constructor(storage: DurableObjectStorage, onUpdate: (update: Uint8Array) => void) {
    this.#storage = storage
    this.#tables = new Tables(storage, migrations)
    let update = new Uint8Array()
    for (const { start, total, part } of this.#tables
      .read()
      ?.select()
      .from(updates)
      .orderBy(updates.id)
      .all() ?? []) {
      if (start === 0) update = new Uint8Array(total)
      update.set(part, start)
      if (start + part.byteLength < total) continue
      this.updates++
      this.bytes += total
      onUpdate(update)
    }
  }

  append(update: Uint8Array): void {
    this.#storage.transactionSync(() => this.#insert(update))
  }

  replace(snapshot: Uint8Array): void {
    this.#storage.transactionSync(() => {
      this.#tables.read()?.delete(updates).run()
      this.updates = 0
      this.bytes = 0
      this.#insert(snapshot)
    })
  }

  #insert(update: Uint8Array): void {
    const db = this.#tables.write()
    for (let start = 0; start < update.length; start += UPDATE_ROW_BYTES_MAX) {
      const part = update.subarray(start, start + UPDATE_ROW_BYTES_MAX)
      db.insert(updates).values({ start, total: update.length, part }).run()
    }
    this.updates++
    this.bytes += update.length
  }
}
