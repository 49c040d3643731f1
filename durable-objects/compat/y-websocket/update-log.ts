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

export class UpdateLog {
  readonly #storage: DurableObjectStorage
  readonly #tables: Tables
  #updateCount = 0
  /**
   * The last row, which new changes can be merged into. Nothing is merged into the first update,
   * because that update may be a snapshot, whose memory use is estimated differently.
   */
  #mergeableRow: { readonly id: number; readonly update: Uint8Array } | undefined

  /** Calls `onUpdate` with each stored update, the oldest first. */
  constructor(storage: DurableObjectStorage, onUpdate: (update: Uint8Array) => void) {
    this.#storage = storage
    this.#tables = new Tables(storage, migrations)

    const rows = this.#tables.read()?.select().from(updates).orderBy(updates.id).all() ?? []

    // A long update is split across consecutive rows.
    let update = new Uint8Array()
    for (const { id, start, total, part } of rows) {
      if (start === 0) {
        update = new Uint8Array(total)
      }

      update.set(part, start)

      const hasMoreParts = start + part.byteLength < total
      if (hasMoreParts) {
        continue
      }

      this.#recordAppended(id, update)
      onUpdate(update)
    }
  }

  /** The number of stored updates. Those that were merged into one row count as one. */
  get updateCount(): number {
    return this.#updateCount
  }

  /** Returns how many row writes `append` costs, including those that delete the update later. */
  rowsToAppend(update: Uint8Array): number {
    const isMerged = this.#rowWithRoomFor(update) !== undefined
    return isMerged ? 1 : this.rowsToInsert(update)
  }

  /** Returns the cost of storing an update in rows of its own, as `replace` does. */
  rowsToInsert(update: Uint8Array): number {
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
      this.#tables.read()?.delete(updates).run()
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
