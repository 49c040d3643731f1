// The part of the backup feature that runs inside each object that stores data. The Worker sends it
// requests to read, restore, rewind or erase the object's storage. After its storage has been
// replaced, an object restarts to discard its stale memory.
//
// A backup is read and written in pages (protocol/admin/recovery/pages.ts). The *catalog* lists the
// objects that have data. `RESTORE_KEY` holds the id of the last operation that replaced the
// storage, or that is about to rewind it.

import { BACKED_UP_STORES, storeName } from '../../../protocol/admin/recovery/catalog.ts'
import type {
  Outcome,
  PageWrite,
  RecoveryAnswers,
  RecoveryRequest,
  StorageState,
} from '../../../protocol/admin/recovery/pages.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import type { ObjectFeature, ObjectPart } from '../../core/feature.ts'
import { deleteEverything, RESTORE_KEY } from '../../core/storage-events.ts'
import { BackupCatalog } from './catalog.ts'
import { CatalogEntry } from './catalog-entry.ts'
import { hasData, readPage } from './reader.ts'
import { writePage } from './writer.ts'

/** Caches the binding name of each Durable Object class. */
const bindings = new WeakMap<object, string | undefined>()

export const recovery: ObjectFeature = {
  name: 'recovery',
  services: { catalog: BackupCatalog },
  /** An object is backed up only if it has a name, and its store is in `BACKED_UP_STORES`. */
  createPart(ctx, env, objectClass) {
    const { name } = ctx.id
    if (name === undefined) {
      return undefined
    }

    if (!bindings.has(objectClass)) {
      bindings.set(objectClass, findBinding(ctx.id, name, env as object))
    }

    const binding = bindings.get(objectClass)
    if (binding === undefined || !BACKED_UP_STORES.includes(storeName({ binding, name }))) {
      return undefined
    }

    return new Recovery(ctx, new CatalogEntry(ctx, env as ServiceEnv, { binding, name }))
  },
}

/**
 * Finds an object's binding from its id. The class name cannot be used, because deploys minify it.
 */
function findBinding(id: DurableObjectId, name: string, env: object): string | undefined {
  const isNamespace = (value: unknown): value is DurableObjectNamespace =>
    Object.prototype.toString.call(value) === '[object DurableObjectNamespace]'

  for (const [binding, value] of Object.entries(env)) {
    if (isNamespace(value) && value.idFromName(name).equals(id)) {
      return binding
    }
  }

  return undefined
}

class Recovery implements ObjectPart {
  readonly #ctx: DurableObjectState
  /** Keeps this object listed in the catalog while it has data. */
  readonly #entry: CatalogEntry
  /**
   * Each page carries a version, which shows whether the object was written to between two pages.
   * The version is based on a count of writes that restarts at zero with the object, so it also
   * includes this random id.
   */
  #instanceId: string | undefined

  constructor(ctx: DurableObjectState, entry: CatalogEntry) {
    this.#ctx = ctx
    this.#entry = entry
  }

  async onWorkerRequest(request: RecoveryRequest): Promise<RecoveryAnswers[keyof RecoveryAnswers]> {
    const { storage } = this.#ctx
    switch (request.kind) {
      case 'read': {
        this.#instanceId ??= crypto.randomUUID()
        const alarmAtMs = await storage.getAlarm()

        // SQLite counts every write since the object started, including those to key-value storage.
        const { writes } = storage.sql.exec('SELECT total_changes() AS writes').one()
        return readPage(storage, request.cursor, alarmAtMs, `${this.#instanceId}.${writes}`)
      }

      case 'write':
        return this.#write(request)

      // The Worker stores a marker before a rewind. If it is gone afterwards, the rewind worked.
      case 'mark':
        storage.kv.put(RESTORE_KEY, request.operationId)
        return

      case 'rewind':
        return this.#rewind(request.toMs)

      case 'erase':
        return this.#erase()

      case 'readState':
        return this.#readState()
    }
  }

  /**
   * A restart aborts the request that caused it, so the Worker calls this afterwards to learn the
   * outcome. It also registers the object in the catalog again.
   */
  async #readState(): Promise<StorageState> {
    const { storage } = this.#ctx
    const isRegistered = await this.#entry.renew()
    if (!isRegistered) {
      throw new Error('the catalog does not answer')
    }

    return { lastOperationId: storage.kv.get<string>(RESTORE_KEY), isEmpty: !hasData(storage) }
  }

  async #erase(): Promise<undefined> {
    // Our earlier calls to the catalog finish first, while other events can still run.
    await this.#entry.settled

    return this.#restartAfter(async () => {
      // The entry notices the deletion, and tells the catalog. The restart must not cut that off.
      await deleteEverything(this.#ctx.storage)
      await this.#entry.settled
    })
  }

  /** Returns a page's outcome. After the last page of a restore, the object restarts instead. */
  #write(write: PageWrite): Outcome | Promise<undefined> {
    const { storage } = this.#ctx

    // The client resends the last page if our response was lost, and the repeated page must not
    // overwrite data written since the restore.
    if (storage.kv.get(RESTORE_KEY) === write.operationId) {
      return 'restored'
    }

    try {
      const { outcome, alarmAtMs } = writePage(storage, write)
      const hasReplacedStorage = outcome === 'restored'
      if (!hasReplacedStorage) {
        return outcome
      }

      return this.#restartAfter(() =>
        alarmAtMs ? storage.setAlarm(alarmAtMs) : storage.deleteAlarm(),
      )
    } catch (error) {
      // A bad page makes SQLite throw plain errors, which we cannot tell from any others.
      throw toRefusal(error)
    }
  }

  /** Restarts the object with the storage that it had at an earlier time. */
  async #rewind(toMs: number): Promise<undefined> {
    const { storage } = this.#ctx
    try {
      await storage.onNextSessionRestoreBookmark(await storage.getBookmarkForTime(toMs))
    } catch (error) {
      throw toRefusal(error)
    }

    return this.#restartAfter(async () => {})
  }

  /**
   * Runs `work` and then restarts the object. No other event can run in between. The restart aborts
   * the current request, so its caller never gets the result.
   */
  #restartAfter(work: () => Promise<unknown>): Promise<undefined> {
    return this.#ctx.blockConcurrencyWhile(async () => {
      await work()
      await this.#ctx.storage.sync()
      this.#ctx.abort('a restore restarts this object')

      return undefined
    })
  }
}

/** The Worker passes the message of a RangeError on to the administrator. */
function toRefusal(cause: unknown): RangeError {
  return new RangeError((cause as Error).message, { cause })
}
