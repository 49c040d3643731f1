// A Yjs document that charges each change to the storage budget and stores it before returning it.
// The document is loaded on first use, so awareness traffic can wake an object without causing
// database reads.

import { eq } from 'drizzle-orm'
import {
  applyUpdate,
  Doc,
  encodeStateAsUpdate,
  encodeStateVector,
  mergeUpdates,
  transact,
} from 'yjs'
import { DOCUMENT_WEIGHT_MAX } from '../../../protocol/compat/y-websocket/limits.ts'
import { KIB, MIB } from '../../../protocol/core/base/units.ts'
import { unlessThrown } from '../../../protocol/core/base/unless-thrown.ts'
import type { Amount } from '../../../protocol/core/edge/budget/machine.ts'
import { Tables } from '../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { updates } from './schema.ts'
import { weightOf } from './weight.ts'

/**
 * An update is refused if the compacted document's estimated memory would exceed this size. The
 * margin below `DOCUMENT_WEIGHT_MAX` keeps compaction rare.
 */
const SNAPSHOT_WEIGHT_MAX = 20 * MIB
/** Number of stored updates at which the document is compacted. */
const UPDATES_MAX = 500
/** Cloudflare limits a SQLite row to 2 MB, so longer updates are split across several rows. */
const UPDATE_ROW_BYTES_MAX = MIB
/**
 * A change is merged into the last row if their combined size is within this limit. Merging costs
 * one row write, and adds no row that must be deleted later.
 */
const MERGED_ROW_BYTES_MAX = 4 * KIB

/** Stores a document's updates in SQLite. Nothing is written until the first update arrives. */
class UpdateLog {
  readonly #storage: DurableObjectStorage
  readonly #tables: Tables
  updates = 0
  /**
   * The last row, which new changes can be merged into. Nothing is merged into the first update,
   * because that update may be a snapshot, whose memory use is estimated differently.
   */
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
      if (start === 0) {
        update = new Uint8Array(total)
      }

      update.set(part, start)

      if (start + part.byteLength < total) {
        continue
      }

      this.#noteAdded(id, update)
      onUpdate(update)
    }
  }

  /** Returns how many row writes this update costs, including those needed to delete it later. */
  rowsFor(update: Uint8Array, isSnapshot: boolean): number {
    return !isSnapshot && this.#rowWithRoomFor(update)
      ? 1
      : 2 * Math.ceil(update.length / UPDATE_ROW_BYTES_MAX)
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
    return this.#last && this.#last.update.length + length <= MERGED_ROW_BYTES_MAX
      ? this.#last
      : undefined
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
    this.#last =
      this.updates++ > 0 && update.length < MERGED_ROW_BYTES_MAX ? { id, update } : undefined
  }
}

interface Applied {
  /** The part of the updates that the document did not have yet. */
  readonly change: Uint8Array | undefined
  /** True if part of an update was dropped because it builds on edits that the document lacks. */
  readonly hasGap: boolean
}

interface Loaded {
  readonly doc: Doc
  readonly log: UpdateLog
  /**
   * The estimated memory of the document. It grows with each change, and is measured again at
   * compaction.
   */
  readonly weight: number
}

export class StoredYDoc {
  readonly #storage: DurableObjectStorage
  #loaded: Loaded | undefined

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage
  }

  get isEmpty(): boolean {
    return this.#load().log.updates === 0
  }

  stateVector(): Uint8Array {
    return encodeStateVector(this.#load().doc)
  }

  /** Returns undefined if the state vector is malformed. */
  difference(stateVector: Uint8Array): Uint8Array | undefined {
    const { doc } = this.#load()
    return unlessThrown(() => encodeStateAsUpdate(doc, stateVector))
  }

  /**
   * Stores all of the updates or none. Updates that change nothing are free. Do not call any other
   * method until the returned promise has settled.
   */
  async apply(
    updates: readonly Uint8Array[],
    pay: (amount: Amount) => Promise<void>,
  ): Promise<Applied | 'malformed' | 'too-large'> {
    // This check catches most malformed and oversized updates before they are applied, which avoids
    // reloading the document.
    const incoming = updates.reduce((sum, update) => sum + (weightOf(update) ?? Number.NaN), 0)
    if (Number.isNaN(incoming)) {
      return 'malformed'
    }

    if (incoming > DOCUMENT_WEIGHT_MAX) {
      return 'too-large'
    }

    let { doc, log, weight } = this.#load()

    // Yjs has no rollback. After any failure below, the next call loads the stored document.
    this.#loaded = undefined

    const applied = unlessThrown(() => integrate(doc, updates))
    if (applied === undefined) {
      return 'malformed'
    }

    const { change } = applied
    if (change !== undefined) {
      weight += weightOf(change) ?? 0

      const snapshot =
        weight > DOCUMENT_WEIGHT_MAX || log.updates >= UPDATES_MAX
          ? encodeStateAsUpdate(doc)
          : undefined
      if (snapshot !== undefined) {
        weight = weightOf(snapshot, true) ?? Number.POSITIVE_INFINITY
      }

      if (snapshot !== undefined && weight > SNAPSHOT_WEIGHT_MAX) {
        return 'too-large'
      }

      await pay({
        rows: log.rowsFor(snapshot ?? change, snapshot !== undefined),
        bytes: change.length,
      })

      if (snapshot === undefined) {
        log.append(change)
      } else {
        log.replace(snapshot)
      }
    }

    this.#loaded = { doc, log, weight }
    return applied
  }

  #load(): Loaded {
    if (this.#loaded === undefined) {
      const doc = new Doc()
      let weight = 0
      const log = new UpdateLog(this.#storage, (update) => {
        weight += weightOf(update, weight === 0) ?? 0
        applyUpdate(doc, update)
      })
      this.#loaded = { doc, log, weight }
    }

    return this.#loaded
  }
}

function integrate(doc: Doc, updates: readonly Uint8Array[]): Applied {
  let change: Uint8Array | undefined
  const collect = (next: Uint8Array) => {
    change = change === undefined ? next : mergeUpdates([change, next])
  }
  doc.on('update', collect)

  // One transaction merges consecutive keystrokes into one struct.
  transact(
    doc,
    () => {
      for (const update of updates) {
        applyUpdate(doc, update)
      }
    },
    null,
    false,
  )

  doc.off('update', collect)
  const hasGap = doc.store.pendingStructs !== null || doc.store.pendingDs !== null

  // Yjs would buffer these pending parts without limit, and an invalid one could later make another
  // client's update fail.
  doc.store.pendingStructs = null
  doc.store.pendingDs = null
  return { change, hasGap }
}
