// Holds the *rows* of a stored document: the decrypted entries of the edge's log, oldest first. The
// first may be a *checkpoint*, a snapshot that replaces the beginning of the log.
//
// `restore` and `replace` return the rows that they leave out, without deleting them from storage.
// stored-copy.ts does that, because it must also keep any content that only those rows have.

import { encodeCbor } from '../../protocol/core/base/cbor.ts'
import { NO_BYTES } from '../../protocol/core/base/units.ts'
import { Coverage } from './coverage.ts'
import { followChain, type LogRow, rowName } from './log-rows.ts'

/** Stores an encoded row under its name. An undefined value deletes it. */
type WriteRow = (name: string, value: Uint8Array | undefined) => void

export class StoredLog {
  readonly #write: WriteRow
  #rows: LogRow[] = []
  #coverage: Coverage | undefined

  constructor(write: WriteRow) {
    this.#write = write
  }

  get rows(): readonly LogRow[] {
    return this.#rows
  }

  /** The ids of the rows' insertions and deletions, computed on first use. */
  get coverage(): Coverage {
    this.#coverage ??= this.#rows.reduce(
      (all, { update }) => all.add(Coverage.fromUpdate(update)),
      new Coverage(),
    )

    return this.#coverage
  }

  /**
   * Takes up the stored rows that form a chain, in which each names the hash of the one before it.
   * Returns the others, which follow a damaged row or belong to a log that the edge has lost.
   */
  restore(storedRows: readonly LogRow[]): LogRow[] {
    this.#rows = followChain(storedRows)

    const chain = new Set(this.#rows)
    return storedRows.filter((row) => !chain.has(row))
  }

  append(rows: readonly LogRow[]): void {
    for (const row of rows) {
      this.#rows.push(row)
      this.#coverage?.add(Coverage.fromUpdate(row.update))
      this.saveRow(row)
    }
  }

  /** Keeps only these rows, after the checkpoint if there is one. Changes nothing in storage. */
  replace(checkpoint: LogRow | undefined, keptRows: LogRow[]): LogRow[] {
    const kept = new Set(keptRows)
    const replacedRows = this.#rows.filter((row) => !kept.has(row))
    this.#rows = checkpoint ? [checkpoint, ...keptRows] : keptRows
    this.#coverage = undefined

    return replacedRows
  }

  /** Removes these updates from their rows. The rows stay, because the hash chain needs them. */
  emptyUpdates(updates: readonly Uint8Array[]): void {
    this.#rows = this.#rows.map((row) => {
      if (!updates.includes(row.update)) {
        return row
      }

      const emptied = { ...row, update: NO_BYTES }
      this.saveRow(emptied)
      return emptied
    })
    this.#coverage = undefined
  }

  saveRow(row: LogRow): void {
    this.#write(rowName(row), encodeCbor([row], 'row'))
  }

  deleteRow(row: LogRow): void {
    this.#write(rowName(row), undefined)
  }
}
