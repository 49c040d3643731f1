// The entries of a document in SQLite. The first entry creates the table, so reading stores nothing.

import { equalBytes } from '../../protocol/core/wire/bytes.ts'
import { entryTag } from '../../protocol/documents/frames.ts'
import { LOG_BATCH_BYTES, LOG_ROW_BYTES } from '../../protocol/documents/limits.ts'

/** `total`: the bytes that count against the quota, up to this entry. */
type Head = { seq: number; total: number }

export class LogTable {
  readonly #sql: SqlStorage
  #head: Head = { seq: 0, total: 0 }

  constructor(sql: SqlStorage) {
    this.#sql = sql
    if (sql.exec("SELECT 1 FROM sqlite_master WHERE name = 'log'").toArray().length === 0) return
    this.#head =
      sql.exec<Head>('SELECT seq, total FROM log ORDER BY seq DESC LIMIT 1').toArray()[0] ?? this.#head
  }

  get length(): number {
    return this.#head.seq
  }

  /** Returns false if the entry does not fit. */
  append(entry: Uint8Array, bytesMax: number): boolean {
    const seq = this.length + 1
    const total = this.#head.total + entry.length + LOG_ROW_BYTES
    if (total > bytesMax) return false
    if (seq === 1)
      this.#sql.exec(
        'CREATE TABLE IF NOT EXISTS log (seq INTEGER PRIMARY KEY, total INTEGER NOT NULL, bytes BLOB NOT NULL)',
      )
    this.#sql.exec('INSERT INTO log VALUES (?, ?, ?)', seq, total, entry.slice().buffer)
    this.#head = { seq, total }
    return true
  }

  /** Returns undefined if the log has no entry with this seq and tag. Seq 0 is the start of every log. */
  pageAfter(seq: number, tag: Uint8Array): Uint8Array[] | undefined {
    if (seq > this.length || (seq > 0 && !equalBytes(entryTag(this.#entry(seq)), tag))) return undefined
    const entries: Uint8Array[] = []
    for (let next = seq + 1, bytes = 0; next <= this.length && bytes < LOG_BATCH_BYTES; next++) {
      const entry = this.#entry(next)
      entries.push(entry)
      bytes += entry.length + LOG_ROW_BYTES
    }
    return entries
  }

  #entry(seq: number): Uint8Array {
    return new Uint8Array(
      this.#sql.exec<{ bytes: ArrayBuffer }>('SELECT bytes FROM log WHERE seq = ?', seq).one().bytes,
    )
  }
}
