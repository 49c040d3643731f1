// Holds rows that are not worth a billed write of their own, such as the reports of clients that
// have used up their allowance. They have the columns of the table `sources`, but are all stored
// together, in the metrics service's state row (state-row.ts).
//
// Callers decide when to save that row. Each save stores all rows that are buffered at the time.

import type { sources } from './schema.ts'
import type { StateRow } from './state-row.ts'

/**
 * The state row holds 2 MB, and a character can take two bytes. If the JSON of the buffered rows
 * exceeds this length, the oldest are dropped.
 */
const JSON_LENGTH_MAX = 900_000

export type SourceRow = typeof sources.$inferSelect

export interface RowId {
  readonly kind: string
  readonly network: string
  readonly name: string
}

export class BufferedRows {
  /** Oldest first. */
  readonly #rows: Map<string, SourceRow>

  constructor(stateRow: StateRow) {
    const saved = stateRow.restore(
      { sources: new Map<string, SourceRow>() },
      { beforeSave: () => this.#dropOldest() },
    )
    this.#rows = saved.sources
  }

  get(id: RowId): SourceRow | undefined {
    return this.#rows.get(toKey(id))
  }

  /** Adds a row as the newest, replacing any with the same id. */
  set(row: SourceRow): void {
    this.delete(row)
    this.#rows.set(toKey(row), row)
  }

  /** Returns true if there was such a row. */
  delete(id: RowId): boolean {
    return this.#rows.delete(toKey(id))
  }

  list(kind: string): SourceRow[] {
    return [...this.#rows.values()].filter((row) => row.kind === kind)
  }

  /** Keeps as many of the newest rows as fit. */
  #dropOldest(): void {
    let length = 0
    for (const [key, row] of [...this.#rows].reverse()) {
      length += key.length + JSON.stringify(row).length
      if (length > JSON_LENGTH_MAX) {
        this.#rows.delete(key)
      }
    }
  }
}

function toKey({ kind, network, name }: RowId): string {
  return `${kind}/${network}/${name}`
}
