// The service that tells a backup which Durable Objects have stored data, because Cloudflare offers
// a Worker no way to enumerate them. An object is identified by its name and the binding of its
// class. A deleted object stays listed for as long as Cloudflare can restore it.
//
// One catalog is enough for the whole deployment, because an object calls it only on its first
// write and when it is deleted.

import { and, gte, isNotNull, lt, sql } from 'drizzle-orm'
import { SerialQueue } from '../../../../protocol/core/base/promises.ts'
import { type ServiceEnv, serviceClient } from '../../../../protocol/core/edge/service-object.ts'
import {
  CATALOG_LIST_MAX,
  type CatalogService,
  REWIND_WINDOW_MS,
  type StoredObject,
} from '../../../../protocol/features/admin/recovery/catalog.ts'
import { logFailure } from '../../../core/log-failure.ts'
import { retryOnce } from '../../../core/object-calls.ts'
import { listenToStorage, type StorageListener } from '../../../core/storage-events.ts'
import { Tables } from '../../../core/tables.ts'
import { migrations } from './migrations/index.ts'
import { hasData, RECOVERY_PREFIX } from './pages.ts'
import { objects } from './schema.ts'

/** This character sorts after all others, so it serves as an upper bound for object names. */
const LAST_CHARACTER = '\u{10ffff}'

export class BackupCatalog implements CatalogService {
  readonly #tables: Tables

  constructor(ctx: DurableObjectState) {
    this.#tables = new Tables(ctx.storage, migrations)
  }

  /** Records that an object has data, or that its data was deleted just now. */
  recordObject(object: StoredObject, change: 'stored' | 'deleted'): void {
    const deletion = { deletedAtMs: change === 'deleted' ? Date.now() : null }
    const insert = this.#tables
      .write()
      .insert(objects)
      .values({ ...object, ...deletion })
    insert.onConflictDoUpdate({ target: [objects.name, objects.binding], set: deletion }).run()
  }

  /**
   * Returns the next page of objects, ordered by name and binding. An object's name begins with its
   * network. Asking for the first page also removes the objects that can no longer be restored.
   */
  list(network: string | undefined, after: StoredObject | undefined): StoredObject[] {
    const db = this.#tables.read()
    if (db === undefined) {
      return [] // No object has been recorded yet.
    }

    const { name, binding } = objects

    // '0' directly follows '/' in ASCII, so this range covers every name with the prefix.
    const rangeStart = network === undefined ? '' : `${network}/`
    const rangeEnd = network === undefined ? LAST_CHARACTER : `${network}0`

    if (after === undefined) {
      this.#pruneExpired(rangeStart, rangeEnd)
    }

    // The page starts after the given object, or at the beginning of the range.
    const isNext = sql`(${name}, ${binding}) > (${after?.name ?? rangeStart}, ${after?.binding ?? ''})`
    const page = db
      .select({ name, binding })
      .from(objects)
      .where(and(isNext, lt(name, rangeEnd)))

    return page.orderBy(name, binding).limit(CATALOG_LIST_MAX).all()
  }

  #pruneExpired(rangeStart: string, rangeEnd: string): void {
    const { name, deletedAtMs } = objects
    const isInRange = and(gte(name, rangeStart), lt(name, rangeEnd))
    const isExpired = and(isNotNull(deletedAtMs), lt(deletedAtMs, Date.now() - REWIND_WINDOW_MS))

    this.#tables.write().delete(objects).where(and(isInRange, isExpired)).run()
  }
}

// ---- one object's entry -------------------------------------------------------------------------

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
