// The Yjs document behind the y-websocket object in server.ts. `apply` merges updates into it,
// charges the resulting change to the storage budget, and stores that change before returning it.
// The document is loaded on first use, so cursor traffic can wake an object without causing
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
import { unlessThrown } from '../../../../protocol/core/base/formats/parsing.ts'
import { KIB, MIB } from '../../../../protocol/core/base/units.ts'
import type { Amount } from '../../../../protocol/core/edge/budget/machine.ts'
import { DOCUMENT_WEIGHT_MAX } from '../../../../protocol/features/compat/y-websocket/limits.ts'
import { Tables } from '../../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { updates } from './schema.ts'
import { estimateSnapshotWeight, estimateWeight } from './weight.ts'

/**
 * An update is refused if the compacted document's estimated memory would exceed this size. The
 * margin below `DOCUMENT_WEIGHT_MAX` keeps compaction rare.
 */
const SNAPSHOT_WEIGHT_MAX = 20 * MIB
/** Number of stored updates at which the document is compacted. */
const UPDATES_MAX = 500

interface Applied {
  /** The part of the updates that the document did not have yet. */
  readonly change: Uint8Array | undefined
  /** True if part of an update was dropped because it builds on edits that the document lacks. */
  readonly hasGap: boolean
}

interface LoadedDoc {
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
  #loaded: LoadedDoc | undefined

  constructor(storage: DurableObjectStorage) {
    this.#storage = storage
  }

  get isEmpty(): boolean {
    return this.#load().log.updateCount === 0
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
   * Stores all of the updates or none. Updates that change nothing are free, and the others are
   * charged with `pay`, which rejects if the budget is spent. Do not call any other method until
   * the returned promise has settled.
   */
  async apply(
    updates: readonly Uint8Array[],
    pay: (amount: Amount) => Promise<void>,
  ): Promise<Applied | 'malformed' | 'too-large'> {
    const problem = findProblem(updates)
    if (problem !== undefined) {
      return problem
    }

    let { doc, log, weight } = this.#load()

    // Yjs cannot roll back an update. We therefore clear `#loaded` now and set it again only on
    // success, so that after any failure below, the next call reloads the stored document.
    this.#loaded = undefined

    // Yjs has no error class for a malformed update, so any exception counts as one.
    const applied = unlessThrown(() => integrate(doc, updates))
    if (applied === undefined) {
      return 'malformed'
    }

    const { change } = applied
    if (change === undefined) {
      this.#loaded = { doc, log, weight }
      return applied
    }

    // Yjs has encoded the change itself, so it is not malformed, and has a weight.
    weight += estimateWeight(change) ?? 0

    // Compaction replaces the log with one snapshot, which no longer has the deleted content. Only
    // then do we know whether the document is really too large.
    const shouldCompact = weight > DOCUMENT_WEIGHT_MAX || log.updateCount >= UPDATES_MAX
    if (shouldCompact) {
      const snapshot = encodeStateAsUpdate(doc)
      weight = estimateSnapshotWeight(snapshot) ?? Number.POSITIVE_INFINITY
      if (weight > SNAPSHOT_WEIGHT_MAX) {
        return 'too-large'
      }

      // Only the change's bytes are new. The rest of the snapshot has been paid for before.
      await pay({ rows: log.writesToInsert(snapshot), bytes: change.length })
      log.replace(snapshot)
    } else {
      await pay({ rows: log.writesToAppend(change), bytes: change.length })
      log.append(change)
    }

    this.#loaded = { doc, log, weight }
    return applied
  }

  #load(): LoadedDoc {
    if (this.#loaded === undefined) {
      const doc = new Doc()
      const { log, stored } = UpdateLog.load(this.#storage)
      let weight = 0

      for (const [index, update] of stored.entries()) {
        // The first update is a snapshot, or the edit that began the document. Either way, it has
        // no earlier content to split, and so weighs less. Only well-formed updates are ever
        // stored.
        const estimate = index === 0 ? estimateSnapshotWeight : estimateWeight
        weight += estimate(update) ?? 0
        applyUpdate(doc, update)
      }

      this.#loaded = { doc, log, weight }
    }

    return this.#loaded
  }
}

/** Catches most bad updates before they are applied, which avoids reloading the document. */
function findProblem(updates: readonly Uint8Array[]): 'malformed' | 'too-large' | undefined {
  let totalWeight = 0
  for (const update of updates) {
    const weight = estimateWeight(update)
    if (weight === undefined) {
      return 'malformed'
    }

    totalWeight += weight
  }

  return totalWeight > DOCUMENT_WEIGHT_MAX ? 'too-large' : undefined
}

/** Applies the updates to the document, and returns what they changed. */
function integrate(doc: Doc, updates: readonly Uint8Array[]): Applied {
  let change: Uint8Array | undefined
  const collect = (next: Uint8Array) => {
    change = change === undefined ? next : mergeUpdates([change, next])
  }
  doc.on('update', collect)

  // One transaction merges consecutive keystrokes into one struct.
  const applyAll = () => {
    for (const update of updates) {
      applyUpdate(doc, update)
    }
  }
  const isLocal = false
  transact(doc, applyAll, null, isLocal)

  doc.off('update', collect)
  const hasGap = doc.store.pendingStructs !== null || doc.store.pendingDs !== null

  // Yjs would buffer these pending parts without limit, and an invalid one could later make another
  // client's update fail.
  doc.store.pendingStructs = null
  doc.store.pendingDs = null
  return { change, hasGap }
}

// ---- storage ------------------------------------------------------------------------------------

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

/**
 * Stores the document in SQLite as a list of updates, which is now and then replaced with one
 * snapshot. Nothing is written until the first update arrives.
 */
class UpdateLog {
  readonly #storage: DurableObjectStorage
  readonly #tables: Tables
  #updateCount = 0
  /**
   * The last row, which new changes can be merged into. Nothing is merged into the first update,
   * because `StoredYDoc` treats that one as a snapshot when it estimates the document's memory.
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
