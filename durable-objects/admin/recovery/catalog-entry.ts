// Keeps one object's entry in the *catalog* up to date. The catalog (catalog.ts) is the service
// from which a backup learns which objects have stored data.

import type { CatalogService, StoredObject } from '../../../protocol/admin/recovery/catalog.ts'
import { SerialQueue } from '../../../protocol/core/base/promises.ts'
import { type ServiceEnv, serviceClient } from '../../../protocol/core/edge/service-object.ts'
import { logFailure } from '../../core/log-failure.ts'
import { retryOnce } from '../../core/object-calls.ts'
import { listenToStorage, type StorageListener } from '../../core/storage-events.ts'
import { hasData, RECOVERY_PREFIX } from './reader.ts'

/** Set in an object's own storage once the catalog knows of the object. */
const REGISTERED_KEY = `${RECOVERY_PREFIX}listed`

/**
 * Registers an object in the catalog on its first write, and marks the entry as deleted when the
 * object's data is erased. If the catalog is unreachable, the object retries the registration on
 * its next write or restart.
 */
export class CatalogEntry implements StorageListener {
  readonly #calls = new SerialQueue()
  readonly #ctx: DurableObjectState
  readonly #callCatalog: (change: 'stored' | 'deleted') => Promise<void>
  #state: 'unregistered' | 'registering' | 'registered'
  /**
   * Counts how often the object's data was erased. A registration compares the count before and
   * after its call, to notice that the data was erased in between.
   */
  #deletions = 0

  constructor(ctx: DurableObjectState, env: ServiceEnv, object: StoredObject) {
    this.#ctx = ctx
    this.#callCatalog = (change) =>
      retryOnce(() => serviceClient<CatalogService>(env, 'catalog').recordObject(object, change))

    const { storage } = ctx
    this.#state = storage.kv.get(REGISTERED_KEY) === undefined ? 'unregistered' : 'registered'

    if (this.#state === 'unregistered' && hasData(storage)) {
      this.#register()
    }

    listenToStorage(storage, this)
  }

  /**
   * Registers a restored object again, because the catalog may have it marked as deleted. Resolves
   * to false if that fails.
   */
  async renew(): Promise<boolean> {
    if (!hasData(this.#ctx.storage)) {
      return true
    }

    if (this.#state !== 'registering') {
      this.#register()
    }

    await this.settled
    return this.#state === 'registered'
  }

  /** Resolves when the catalog has answered all calls so far. */
  get settled(): Promise<void> {
    return this.#calls.settled()
  }

  onWrite(): void {
    if (this.#state === 'unregistered') {
      this.#register()
    }
  }

  #register(): void {
    this.#state = 'registering'

    const deletions = this.#deletions
    const wasErasedMeanwhile = () => deletions !== this.#deletions

    this.#enqueue(async () => {
      try {
        await this.#callCatalog('stored')
        if (!wasErasedMeanwhile()) {
          this.#state = 'registered'
          this.#ctx.storage.kv.put(REGISTERED_KEY, true)
        }
      } catch (error) {
        logCatalogFailure(error)
        if (!wasErasedMeanwhile()) {
          this.#state = 'unregistered'
        }
      }
    })
  }

  onDeleteAll(): void {
    this.#deletions++

    if (this.#state !== 'unregistered') {
      // If this fails, the object stays in the catalog, and a backup finds it empty.
      this.#enqueue(() => this.#callCatalog('deleted').catch(logCatalogFailure))
    }

    this.#state = 'unregistered'
  }

  /** Calls are queued so that the catalog receives them in order. */
  #enqueue(call: () => Promise<void>): void {
    this.#ctx.waitUntil(this.#calls.run(call))
  }
}

function logCatalogFailure(error: unknown): void {
  logFailure('the backup catalog could not be updated', error)
}
