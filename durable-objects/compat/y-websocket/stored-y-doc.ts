// A Yjs document that pays for and stores each change before it returns it. It loads at its first use, so awareness traffic wakes an
// object without reading the database.

import { applyUpdate, Doc, encodeStateAsUpdate, encodeStateVector, mergeUpdates, transact } from 'yjs'
import {
  DOCUMENT_WEIGHT_MAX,
  SNAPSHOT_WEIGHT_MAX,
  UPDATES_MAX,
} from '../../../protocol/compat/y-websocket/limits.ts'
import type { Amount } from '../../../protocol/core/edge/budget/machine.ts'
import { UpdateLog } from './update-log.ts'
import { weightOf } from './weight.ts'

interface Applied {
  /** The part of the updates that was new. */
  readonly change: Uint8Array | undefined
  /** A part was dropped, because it builds on edits that the document lacks. */
  readonly hasGap: boolean
}

interface Loaded {
  readonly doc: Doc
  readonly log: UpdateLog
  /** The estimated memory of the document. It grows with each change, and is measured again at compaction. */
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

  /** Stores all of the updates or none. Updates that change nothing are free. No other call may happen until this one has settled. */
  async apply(
    updates: readonly Uint8Array[],
    pay: (amount: Amount) => Promise<void>,
  ): Promise<Applied | 'malformed' | 'too-large'> {
    // Finds most malformed and oversized updates without the cost of a reload.
    const incoming = updates.reduce((sum, update) => sum + (weightOf(update) ?? Number.NaN), 0)
    if (Number.isNaN(incoming)) return 'malformed'
    if (incoming > DOCUMENT_WEIGHT_MAX) return 'too-large'
    let { doc, log, weight } = this.#load()
    // Yjs has no rollback. After any failure below, the next call loads the stored document.
    this.#loaded = undefined
    const applied = unlessThrown(() => integrate(doc, updates))
    if (applied === undefined) return 'malformed'
    const { change } = applied
    if (change !== undefined) {
      weight += weightOf(change) ?? 0
      const snapshot =
        weight > DOCUMENT_WEIGHT_MAX || log.updates >= UPDATES_MAX ? encodeStateAsUpdate(doc) : undefined
      if (snapshot !== undefined) weight = weightOf(snapshot, true) ?? Number.POSITIVE_INFINITY
      if (snapshot !== undefined && weight > SNAPSHOT_WEIGHT_MAX) return 'too-large'
      await pay({ rows: log.rowsFor(snapshot ?? change, snapshot !== undefined), bytes: change.length })
      if (snapshot === undefined) log.append(change)
      else log.replace(snapshot)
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
      for (const update of updates) applyUpdate(doc, update)
    },
    null,
    false,
  )
  doc.off('update', collect)
  const hasGap = doc.store.pendingStructs !== null || doc.store.pendingDs !== null
  // Yjs would keep these parts without a limit, and a bad one would fail another client's update.
  doc.store.pendingStructs = null
  doc.store.pendingDs = null
  return { change, hasGap }
}

function unlessThrown<Value>(run: () => Value): Value | undefined {
  try {
    return run()
  } catch {
    return undefined
  }
}
