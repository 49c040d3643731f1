// Stores a Yjs document in SQLite as a list of updates. stored-y-doc.ts appends each change, and
// now and then replaces the whole list with one *snapshot*, an update that holds the entire
// document. Nothing is written until the first update arrives.

import { eq } from 'drizzle-orm'
import { mergeUpdates } from 'yjs'
import { KIB, MIB } from '../../../protocol/core/base/units.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { updates } from './schema.ts'

/** Cloudflare limits a SQLite row to 2 MB, so longer updates are split across several rows. */
const UPDATE_ROW_BYTES_MAX = MIB
/**
 * A change is merged into the last row if their combined size is within this limit. Merging costs
 * one row write, and adds no row that must be deleted later.
 */
const MERGED_ROW_BYTES_MAX = 4 * KIB

/**
 * Reassembles the updates from consecutive rows. Each row holds one `part` of an update, which
 * begins at the offset `start`. `total` is the length of the whole update.
 */
function* joinParts(rows: readonly (typeof updates.$inferSelect)[]) {
  let update = new Uint8Array()

  for (const { id, start, total, part } of rows) {
    if (start === 0) {
      update = new Uint8Array(total)
    }

    update.set(part, start)

    const isComplete = start + part.byteLength >= total
    if (isComplete) {
      yield { lastRowId: id, update }
    }
  }
}

export class UpdateLog {
  readonly #storage: DurableObjectStorage
  readonly #tables: Tables
  #updateCount = 0
  /**
   * The last row, which new changes can be merged into. Nothing is merged into the first update,
   * because stored-y-doc.ts treats that one as a snapshot when it estimates the document's memory.
   */
  #mergeableRow: { readonly id: number; readonly update: Uint8Array } | undefined

  private constructor(storage: DurableObjectStorage) {
    this.#storage = storage
    this.#tables = new Tables(storage, migrations)
  }

  /** Opens the log, and returns it with the stored updates, the oldest first. */
  static load(storage: DurableObjectStorage): { log: UpdateLog; stored: Uint8Array[] } {
    const log = new UpdateLog(storage)
    const stored: Uint8Array[] = []

    // `read` returns undefined until the first write has created the table.
    const rows = log.#tables.read()?.select().from(updates).orderBy(updates.id).all() ?? []
    for (const { lastRowId, update } of joinParts(rows)) {
      log.#recordAppended(lastRowId, update)
      stored.push(update)
    }

    return { log, stored }
  }

  /** The number of stored updates. Those that were merged into one row count as one. */
  get updateCount(): number {
    return this.#updateCount
  }

  /** Returns how many row writes `append` costs, including those that delete the update later. */
  writesToAppend(update: Uint8Array): number {
    const isMerged = this.#rowWithRoomFor(update) !== undefined
    return isMerged ? 1 : this.writesToInsert(update)
  }

  /**
   * Returns the number of row writes for storing an update in rows of its own, as `replace` does.
   */
  writesToInsert(update: Uint8Array): number {
    // Each row is written twice: once now, and once when it is deleted.
    return 2 * Math.ceil(update.length / UPDATE_ROW_BYTES_MAX)
  }

  append(update: Uint8Array): void {
    const row = this.#rowWithRoomFor(update)
    if (row === undefined) {
      return this.#storage.transactionSync(() => this.#insert(update))
    }

    const part = mergeUpdates([row.update, update])
    this.#tables
      .write()
      .update(updates)
      .set({ total: part.length, part })
      .where(eq(updates.id, row.id))
      .run()

    this.#mergeableRow = { id: row.id, update: part }
  }

  replace(snapshot: Uint8Array): void {
    this.#storage.transactionSync(() => {
      this.#tables.write().delete(updates).run()
      this.#updateCount = 0
      this.#insert(snapshot)
    })
  }

  #rowWithRoomFor({ length }: Uint8Array) {
    const row = this.#mergeableRow
    const hasRoom = row !== undefined && row.update.length + length <= MERGED_ROW_BYTES_MAX
    return hasRoom ? row : undefined
  }

  #insert(update: Uint8Array): void {
    const db = this.#tables.write()
    let id = 0

    for (let start = 0; start < update.length; start += UPDATE_ROW_BYTES_MAX) {
      const part = update.subarray(start, start + UPDATE_ROW_BYTES_MAX)
      id = db
        .insert(updates)
        .values({ start, total: update.length, part })
        .returning({ id: updates.id })
        .get().id
    }

    this.#recordAppended(id, update)
  }

  #recordAppended(id: number, update: Uint8Array): void {
    const isMergeable = this.#updateCount > 0 && update.length < MERGED_ROW_BYTES_MAX
    this.#mergeableRow = isMergeable ? { id, update } : undefined
    this.#updateCount++
  }
}
