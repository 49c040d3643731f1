// Stores the envelopes (encrypted messages) of one mailbox in SQLite.
//
// The mailbox also keeps *event counts* for operators, such as how many envelopes it has delivered.
// Cloudflare bills each row written, so those have no row of their own. Deleting envelopes empties
// one of their rows and leaves the counts in it, and the row with the highest `revision` has the
// current ones.
//
// `tables.write()` creates the tables if necessary, whereas `tables.read()` is undefined until they
// exist. So requests to a mailbox that was never opened store nothing.

import type { Metrics } from '../../protocol/core/edge/metrics.ts'
import type {
  EnvelopeEntry,
  EnvelopeStore,
  StoredEnvelope,
} from '../../protocol/mail/mailbox/types.ts'
import type { MailboxTables } from './tables.ts'

/**
 * Remembers which row holds each envelope. This in-memory index is updated only after a write has
 * succeeded.
 */
export class SqliteEnvelopeStore implements EnvelopeStore {
  readonly #tables: MailboxTables
  /** Row ids, by the `seq` of their envelope. */
  readonly #rowIds = new Map<number, number>()
  #emptyRows: number[] = []
  #lastRowId = 0
  /** The row with the current event counts. */
  #countsRow = { rowId: 0, revision: 0 }

  constructor(tables: MailboxTables) {
    this.#tables = tables
  }

  /**
   * Builds the index of rows, and returns the metadata of all envelopes, oldest first. Call this
   * before any other method.
   */
  load(): Iterable<EnvelopeEntry> {
    const entries: EnvelopeEntry[] = []
    this.#rowIds.clear()
    this.#emptyRows = []
    this.#lastRowId = 0
    this.#countsRow = { rowId: 0, revision: 0 }

    for (const row of this.#tables.read()?.listRows.all() ?? []) {
      const { rowId, revision, id } = row
      this.#lastRowId = Math.max(this.#lastRowId, rowId)

      if (revision > this.#countsRow.revision) {
        this.#countsRow = { rowId, revision }
      }

      const isEmptyRow = row.metadata === ''
      if (isEmptyRow) {
        this.#emptyRows.push(rowId)
      } else {
        const entry: EnvelopeEntry = { ...JSON.parse(row.metadata), id }
        this.#rowIds.set(entry.seq, rowId)
        entries.push(entry)
      }
    }

    return entries.sort((a, b) => a.seq - b.seq)
  }

  insert({ id, envelope, ...metadata }: StoredEnvelope): void {
    if (this.#rowIds.has(metadata.seq)) {
      throw new Error('an envelope with this seq is already stored')
    }

    const rowId = this.#emptyRows[0] ?? this.#lastRowId + 1
    this.#tables
      .write()
      .putEnvelope.run({ rowId, id, metadata: JSON.stringify(metadata), envelope })
    this.#lastRowId = Math.max(this.#lastRowId, rowId)
    this.#emptyRows.shift()
    this.#rowIds.set(metadata.seq, rowId)
  }

  remove(entries: readonly EnvelopeEntry[], eventCounts: Metrics): void {
    // The first row is emptied instead of deleted, so that the same write can store the counts.
    const [rowToEmpty, ...rowsToDelete] = new Set(
      entries.flatMap(({ seq }) => this.#rowIds.get(seq) ?? []),
    )
    if (rowToEmpty === undefined) {
      return
    }

    const countsRow = { rowId: rowToEmpty, revision: this.#countsRow.revision + 1 }
    const { emptyRow, deleteRow } = this.#tables.write()
    const write = () => {
      emptyRow.run({ ...countsRow, eventCounts: JSON.stringify(eventCounts) })
      for (const rowId of rowsToDelete) {
        deleteRow.run({ rowId })
      }
    }

    // A single statement needs no transaction, and the transaction's savepoint would double the
    // statement's cost.
    if (rowsToDelete.length === 0) {
      write()
    } else {
      this.#tables.transaction(write)
    }

    this.#countsRow = countsRow
    this.#emptyRows.push(rowToEmpty)

    for (const { seq } of entries) {
      this.#rowIds.delete(seq)
    }
  }

  /** Returns the event counts that the last `remove` has saved. */
  counts(): Metrics | undefined {
    const row = this.#tables.read()?.getEventCounts.get(this.#countsRow)
    return row && JSON.parse(row.eventCounts)
  }

  envelope({ seq }: EnvelopeEntry): Uint8Array | undefined {
    const rowId = this.#rowIds.get(seq)
    return rowId === undefined
      ? undefined
      : this.#tables.read()?.getEnvelope.get({ rowId })?.envelope
  }
}
