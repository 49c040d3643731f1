// A Yjs document that stores each change before it returns it. It loads at its first use, so
// awareness traffic wakes an object without reading the database.

import { applyUpdate, Doc, encodeStateAsUpdate, encodeStateVector, mergeUpdates, parseUpdateMeta } from 'yjs'
import { isUpdateLogFull, YJS_SNAPSHOT_BYTES_MAX } from '../../protocol/y-websocket/limits.ts'
import { UpdateLog } from './update-log.ts'

interface Applied {
  /** The part of the update that was new. */
  readonly change: Uint8Array | undefined
  /** A part was dropped, because it builds on edits that the document lacks. */
  readonly hasGap: boolean
}

export class StoredYDoc {
  readonly #storage: DurableObjectStorage
  #loaded: { readonly doc: Doc; readonly log: UpdateLog } | undefined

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

  apply(update: Uint8Array): Applied | 'malformed' | 'too-large' {
    // Finds most malformed updates without the cost of a reload.
    if (unlessThrown(() => parseUpdateMeta(update)) === undefined) return 'malformed'
    const { doc, log } = this.#load()
    // Yjs has no rollback. After any failure below, the next call loads the stored document.
    this.#loaded = undefined
    const applied = unlessThrown(() => integrate(doc, update))
    if (applied === undefined) return 'malformed'
    const { change } = applied
    if (change !== undefined && isUpdateLogFull(log.updates + 1, log.bytes + change.length)) {
      const snapshot = encodeStateAsUpdate(doc)
      if (snapshot.length > YJS_SNAPSHOT_BYTES_MAX) return 'too-large'
      log.replace(snapshot)
    } else if (change !== undefined) log.append(change)
    this.#loaded = { doc, log }
    return applied
  }

  #load() {
    if (this.#loaded === undefined) {
      const doc = new Doc()
      this.#loaded = { doc, log: new UpdateLog(this.#storage, (update) => applyUpdate(doc, update)) }
    }
    return this.#loaded
  }
}

function integrate(doc: Doc, update: Uint8Array): Applied {
  const changes: Uint8Array[] = []
  const collect = (change: Uint8Array) => changes.push(change)
  doc.on('update', collect)
  applyUpdate(doc, update)
  doc.off('update', collect)
  const hasGap = doc.store.pendingStructs !== null || doc.store.pendingDs !== null
  // Yjs would keep these parts without a limit, and a bad one would fail another client's update.
  doc.store.pendingStructs = null
  doc.store.pendingDs = null
  return { change: changes.length > 1 ? mergeUpdates(changes) : changes[0], hasGap }
}

function unlessThrown<Value>(run: () => Value): Value | undefined {
  try {
    return run()
  } catch {
    return undefined
  }
}
