// Notifies a feature, such as backups, when an object has begun to store data or has deleted all of
// it. `Tables.write()` does this automatically. An object that keeps persistent data in key-value
// storage calls `markStored`.

import { recordFormat } from './storage-format.ts'

export interface StorageListener {
  onWrite(): void
  onDeleteAll(): void
}

const listeners = new WeakMap<DurableObjectStorage, StorageListener>()

export function listenToStorage(storage: DurableObjectStorage, listener: StorageListener): void {
  listeners.set(storage, listener)
}

/** Call this on every write. It records the format and registers the object for backups, once. */
export function markStored(storage: DurableObjectStorage): void {
  recordFormat(storage)
  listeners.get(storage)?.onWrite()
}

/** Use this instead of `storage.deleteAll()`. */
export function deleteEverything(storage: DurableObjectStorage): Promise<void> {
  listeners.get(storage)?.onDeleteAll()
  return storage.deleteAll()
}

/** Holds the id of an object's last restore. Backups leave out keys with this prefix. */
export const RESTORE_KEY = '_recovery_restore'

const blankChecks = new WeakMap<DurableObjectStorage, () => boolean>()

/**
 * An object is *blank* while it holds only what a mere visit has written, so a restore may replace
 * it. An object that can be in this state passes a function that recognizes it.
 */
export function setBlankCheck(storage: DurableObjectStorage, check: () => boolean): void {
  blankChecks.set(storage, check)
}

export function isBlank(storage: DurableObjectStorage): boolean {
  return blankChecks.get(storage)?.() ?? false
}
