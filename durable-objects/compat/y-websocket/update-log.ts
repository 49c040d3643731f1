// The updates of a Yjs document in SQLite. A room stores nothing until its first update.

import { eq } from 'drizzle-orm'
import { mergeUpdates } from 'yjs'
import { MERGED_ROW_BYTES_MAX, UPDATE_ROW_BYTES_MAX } from '../../../protocol/compat/y-websocket/limits.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { updates } from './schema.ts'

export class UpdateLog {
  readonly #storage: DurableObjectStorage
  readonly #tables: Tables
  updates = 0
  /** The last row, unless it is the first update. That one may be a snapshot, which is weighed differently. */
  #last: { readonly id: number; readonly update: Uint8Array } | undefined

  /** Calls `onUpdate` with each stored update, the oldest first. */
  constructor(storage: DurableObjectStorage, onUpdate: (update: Uint8Array) => void) {
    this.#storage = storage
    this.#tables = new Tables(storage, migrations)
    let update = new Uint8Array()
    for (const { id, start, total, part } of this.#tables
      .read()
      ?.select()
      .from(updates)
      .orderBy(updates.id)
      .all() ?? []) {
      if (start === 0) update = new Uint8Array(total)
      update.set(part, start)
      if (start + part.byteLength < total) continue
      this.#noteAdded(id, update)
      onUpdate(update)
    }
  }

  /** Returns the rows that storing this update writes, including those that will delete it. */
  rowsFor(update: Uint8Array, isSnapshot: boolean): number {
    return !isSnapshot && this.#rowWithRoomFor(update)
      ? 1
      : 2 * Math.ceil(update.length / UPDATE_ROW_BYTES_MAX)
  }

  append(update: Uint8Array): void {
    const row = this.#rowWithRoomFor(update)
    if (row === undefined) return this.#storage.transactionSync(() => this.#insert(update))
    const part = mergeUpdates([row.update, update])
    this.#tables.write().update(updates).set({ total: part.length, part }).where(eq(updates.id, row.id)).run()
    this.#last = { id: row.id, update: part }
  }

  replace(snapshot: Uint8Array): void {
    this.#storage.transactionSync(() => {
      this.#tables.read()?.delete(updates).run()
      this.updates = 0
      this.#insert(snapshot)
    })
  }

  #rowWithRoomFor({ length }: Uint8Array) {
    return this.#last && this.#last.update.length + length <= MERGED_ROW_BYTES_MAX ? this.#last : undefined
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
    this.#noteAdded(id, update)
  }

  #noteAdded(id: number, update: Uint8Array): void {
    this.#last = this.updates++ > 0 && update.length < MERGED_ROW_BYTES_MAX ? { id, update } : undefined
  }
}
