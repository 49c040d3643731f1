// The part of the backup feature that runs inside each object that stores data. The Worker sends it
// requests to read, restore, rewind or erase the object's storage. After its storage has been
// replaced, an object restarts to discard its stale memory.
//
// A request that the object cannot make sense of throws a RangeError, TypeError or SyntaxError. The
// Worker reports those to the administrator as refusals, and any other error as its own fault.

import type { ServiceEnv } from '../../../../protocol/core/edge/service-object.ts'
import {
  BACKED_UP_STORES,
  storeName,
} from '../../../../protocol/features/admin/recovery/catalog.ts'
import type {
  PageOutcome,
  PageWrite,
  RecoveryAnswers,
  RecoveryRequest,
  StorageState,
} from '../../../../protocol/features/admin/recovery/pages.ts'
import type { ObjectFeature, ObjectPart } from '../../../core/feature.ts'
import { deleteEverything, RESTORE_KEY } from '../../../core/storage-events.ts'
import { BackupCatalog, CatalogEntry } from './catalog.ts'
import { hasData, readPage, writePage } from './pages.ts'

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
  readonly #catalogEntry: CatalogEntry
  /** A random id that tells this run of the object from those before a restart. */
  #instanceId: string | undefined

  constructor(ctx: DurableObjectState, catalogEntry: CatalogEntry) {
    this.#ctx = ctx
    this.#catalogEntry = catalogEntry
  }

  async onWorkerRequest(request: RecoveryRequest): Promise<RecoveryAnswers[keyof RecoveryAnswers]> {
    const { storage } = this.#ctx
    switch (request.kind) {
      case 'read': {
        this.#instanceId ??= crypto.randomUUID()
        const alarmAtMs = await storage.getAlarm()

        // A page's version shows whether the object was written to since the previous page. SQLite
        // counts all writes, including those to key-value storage, but from zero after a restart.
        const { writes } = storage.sql.exec('SELECT total_changes() AS writes').one()
        const version = `${this.#instanceId}.${writes}`

        return readPage(storage, request.cursor, alarmAtMs, version)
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
    const isRegistered = await this.#catalogEntry.renew()
    if (!isRegistered) {
      throw new Error('the catalog does not answer')
    }

    return { lastOperationId: storage.kv.get<string>(RESTORE_KEY), isEmpty: !hasData(storage) }
  }

  async #erase(): Promise<undefined> {
    // `#restartAfter` blocks all other events, so we first let pending calls to the catalog finish.
    await this.#catalogEntry.settled

    return this.#restartAfter(async () => {
      // The entry notices the deletion, and tells the catalog. The restart must not cut that off.
      await deleteEverything(this.#ctx.storage)
      await this.#catalogEntry.settled
    })
  }

  /** Returns a page's outcome. After the last page of a restore, the object restarts instead. */
  #write(write: PageWrite): PageOutcome | Promise<undefined> {
    const { storage } = this.#ctx

    // A finished restore leaves its id under `RESTORE_KEY`. The client resends the last page if our
    // response was lost, and that page must not overwrite data written since the restore.
    if (storage.kv.get(RESTORE_KEY) === write.operationId) {
      return 'restored'
    }

    const result = writePage(storage, write)
    if (result.outcome !== 'restored') {
      return result.outcome
    }

    const { alarmAtMs } = result
    return this.#restartAfter(() =>
      alarmAtMs ? storage.setAlarm(alarmAtMs) : storage.deleteAlarm(),
    )
  }

  /** Restarts the object with the storage that it had at an earlier time. */
  async #rewind(toMs: number): Promise<undefined> {
    const { storage } = this.#ctx
    const bookmark = await storage.getBookmarkForTime(toMs).catch((cause: Error) => {
      // Unless the platform has failed, it has no copy of this object from that time.
      throw isPlatformFault(cause) ? cause : new RangeError(cause.message, { cause })
    })

    await storage.onNextSessionRestoreBookmark(bookmark)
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

/**
 * Returns true if the platform has failed, rather than rejected our arguments. It marks temporary
 * failures with one of two flags, and hides the details of all others behind "internal error".
 */
function isPlatformFault(error: Error & { retryable?: boolean; overloaded?: boolean }): boolean {
  return error.retryable || error.overloaded || error.message.startsWith('internal error')
}
