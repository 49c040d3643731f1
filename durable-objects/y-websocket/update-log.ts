// The updates of a Yjs document in SQLite. A room stores nothing until its first update.

import { UPDATE_ROW_BYTES_MAX } from '../../protocol/y-websocket/limits.ts'

/** A part of an update. `start` is its offset, and `total` is the length of the update. */
type Row = { start: number; total: number; part: ArrayBuffer }

export class UpdateLog {
  readonly #storage: DurableObjectStorage
  updates = 0
  bytes = 0

  /** Calls `onUpdate` with each stored update, the oldest first. */
  constructor(storage: DurableObjectStorage, onUpdate: (update: Uint8Array) => void) {
    this.#storage = storage
    if (storage.sql.exec("SELECT 1 FROM sqlite_master WHERE name = 'updates'").toArray().length === 0) return
    let update = new Uint8Array()
    for (const { start, total, part } of storage.sql.exec<Row>('SELECT * FROM updates ORDER BY id')) {
      if (start === 0) update = new Uint8Array(total)
      update.set(new Uint8Array(part), start)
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
      if (this.updates > 0) this.#storage.sql.exec('DELETE FROM updates')
      this.updates = 0
      this.bytes = 0
      this.#insert(snapshot)
    })
  }

  #insert(update: Uint8Array): void {
    const { sql } = this.#storage
    if (this.updates === 0)
      sql.exec(
        'CREATE TABLE IF NOT EXISTS updates (id INTEGER PRIMARY KEY, start INTEGER, total INTEGER, part BLOB)',
      )
    for (let start = 0; start < update.length; start += UPDATE_ROW_BYTES_MAX) {
      const part = update.subarray(start, start + UPDATE_ROW_BYTES_MAX)
      sql.exec('INSERT INTO updates (start, total, part) VALUES (?, ?, ?)', start, update.length, part)
    }
    this.updates++
    this.bytes += update.length
  }
}
